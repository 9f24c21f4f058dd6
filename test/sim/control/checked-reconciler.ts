import { isDeepStrictEqual } from 'node:util'
import { SeededRandom } from '#mesh/base/random.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { getBody, typedBody } from '#model/catalog-object.ts'
import {
  Reconciler,
  type ReconcileInput,
  type ReconcileResult,
} from '#manager/orchestrator/reconcile.ts'
import { reconcile } from '#test/support/full-pass.ts'

/** Compares every incremental pass with a full pass on the same input and the same random numbers. */
export class CheckedReconciler extends Reconciler {
  readonly #report: (detail: string) => void

  constructor(report: (detail: string) => void) {
    super()
    this.#report = report
  }

  override pass(input: ReconcileInput): ReconcileResult {
    const seed = input.random.below(2 ** 32)
    const actual = super.pass({ ...input, random: new SeededRandom(seed) })
    const expected = reconcile({ ...input, random: new SeededRandom(seed) })
    const [found, wanted] = [actual, expected].map(({ changes, state }) => ({
      changes:
        actual.changes.length === 0 ? changes : withoutRewording(input.view.catalog, changes),
      state,
    }))
    if (!isDeepStrictEqual(found, wanted)) {
      this.#report(`${JSON.stringify(found)} differs from the full pass ${JSON.stringify(wanted)}`)
    }
    if ((actual.requeueAtMs ?? Infinity) > (expected.requeueAtMs ?? Infinity)) {
      this.#report(`the next pass is at ${actual.requeueAtMs}, not at ${expected.requeueAtMs}`)
    }
    return actual
  }
}

/** An assignment can change why another task is pending. The message follows one pass later. */
const withoutRewording = (catalog: CatalogReader, changes: readonly Change[]): Change[] =>
  changes.filter((change) => {
    if (change.kind !== 'update' || change.object.kind !== 'task') return true
    const before = getBody(catalog, 'task', change.object.id)
    const after = typedBody('task', change.object)
    const Status = { ...before?.Status, Err: after.Status.Err }
    return after.Status.State !== 'pending' || !isDeepStrictEqual({ ...before, Status }, after)
  })
