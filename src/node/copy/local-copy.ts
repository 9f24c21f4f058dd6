import { mkdir } from 'node:fs/promises'
import type { Clock } from '#mesh/base/clock.ts'
import { planFinalCopy, takeBaseline } from './changed-files.ts'
import type { TreeParts } from './exclusions.ts'
import { requireRsync, runPass } from './rsync.ts'

/** A copy on one machine whose first pass is done. */
export interface PreCopy extends Disposable {
  /**
   * Makes the copy exact. Nothing may write to the source until it resolves. It does not flush the copy.
   *
   * @throws MeshError `volume/copy-failed`, or the reason of `signal`.
   */
  finish(signal: AbortSignal): Promise<void>
}

/**
 * Copies the folder `from` to the folder `to` while tasks write to it, with owners, links, holes and
 * attributes, also those of the top directory.
 *
 * @param to - Must be absent or empty: a file that is already there may be taken for a copy.
 * @throws MeshError `volume/copy-failed`, also without rsync; or the reason of `signal`.
 */
export async function preCopy(
  from: string,
  to: string,
  { clock, signal }: { readonly clock: Clock; readonly signal: AbortSignal },
  excluded: TreeParts = [],
): Promise<PreCopy> {
  await requireRsync()
  await mkdir(to, { recursive: true })
  using scope = new DisposableStack()
  const baseline = scope.use(await takeBaseline(from, clock, signal, excluded))
  await runPass('pre-copy', { folder: from }, to, { signal, excluded })
  return Object.assign(scope.move(), {
    async finish(finalSignal: AbortSignal) {
      const options = { signal: finalSignal, excluded }
      await using final = await planFinalCopy(from, baseline, options)
      for (const [pass, listPath] of final.passes) {
        await runPass(pass, { folder: from, listPath }, to, options)
      }
    },
  })
}
