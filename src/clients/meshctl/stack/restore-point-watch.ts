// Asks for the restore point of a deploy, and tells the operator what becomes of it. The leader does the rest.
import { listOf } from '#model/formats/words.ts'
import { deployNumberOf } from '#model/deploy-mark.ts'
import { isJob } from '#model/jobs/job.ts'
import type { RestorePointReport } from '#model/responses/restore-points.ts'
import type { ServiceStep } from '../../compose/stack/plan.ts'
import {
  describeOmitted,
  describeSetAside,
  nullWithoutRestorePoint,
  offerDataRollback,
  readRestorePoint,
} from '../../api-client/restore-point.ts'
import { nullIfTransient } from '../rollout/wait.ts'
import type { Session } from '../session/session.ts'
import type { StackWaitView } from './rollout-view.ts'

/** The fields of a spec whose change leaves its tasks as they are. */
const inPlaceFields =
  /^(?:Labels\.(?!mesh\.container\.)|Replicas|Ports|Placement|(?:Update|Rollback)Config|RestartPolicy)/

/** Whether the default applies to the failure of a service's update. */
const mayUndo = ({ spec, written }: ServiceStep): boolean =>
  !isJob(spec.Mode) &&
  !written.deploy?.update_config?.failure_action &&
  spec.UpdateConfig?.FailureAction !== 'continue'

/**
 * Whether the leader can order the updates of a deploy: each stops first and may be undone, and only a site waits
 * for the others.
 */
function isJoint(steps: readonly ServiceStep[], undone: readonly ServiceStep[]): boolean {
  const changed = steps.filter(({ action }) => action !== 'keep')
  const names = new Set(changed.map(({ spec }) => spec.Name))
  const waiting = changed.filter((it) => it.dependencies.some(({ service }) => names.has(service)))
  return (
    waiting.length <= 1 &&
    changed.every((it) => undone.includes(it) && it.spec.UpdateConfig?.Order !== 'start-first')
  )
}

/** The restore point of one deploy. It does nothing if the stack has no data. */
export class RestorePointWatch {
  readonly #session: Session
  readonly #stack: string
  readonly #view: Pick<StackWaitView, 'printLine' | 'warn'>
  readonly #isQuiet: boolean
  readonly #printed = new Set<string>()
  #point: RestorePointReport | null = null
  #isJoint = false

  constructor(session: Session, stack: string, view: StackWaitView, isQuiet: boolean) {
    this.#session = session
    this.#stack = stack
    this.#view = view
    this.#isQuiet = isQuiet
  }

  /** Whether the stack returns to its former version, so that no further service may get the new version. */
  get isUndone(): boolean {
    return this.#point?.SetAside !== undefined || this.#point?.Phase === 'aborted'
  }

  /** Whether the leader starts the new task of `service` only after the update of `dependency`. */
  isOrdered(service: string, dependency: string): boolean {
    const first = (this.#isJoint && this.#point?.Dependencies) || []
    return first.includes(dependency) && !first.includes(service)
  }

  /** Begins the restore point. It must precede the first write of a service. */
  async begin(
    steps: readonly ServiceStep[],
    isSwarmCompatible: boolean,
    fence?: string,
  ): Promise<void> {
    const replaced = steps.filter(({ changes }) =>
      changes.some(({ field }) => !inPlaceFields.test(field)),
    )
    if (replaced[0] === undefined) return

    const undone = isSwarmCompatible ? [] : replaced.filter(mayUndo)
    this.#isJoint = isJoint(steps, undone)
    const body = {
      Deploy: deployNumberOf(replaced[0].spec),
      ChangesImage: replaced.some(({ changes }) => changes.some(({ field }) => field === 'Image')),
      Replaced: replaced.map(({ spec }) => spec.Name),
      Undo: undone.map(({ spec }) => spec.Name),
      IsJoint: this.#isJoint,
    }
    const begun = this.#session.client.call('POST /mesh/restore-points/{}', this.#stack, {
      query: { fence },
      body,
    })
    this.#show(await begun.catch(nullWithoutRestorePoint))
  }

  /** Reads the restore point again, and prints what is new. */
  async poll(): Promise<void> {
    if (this.#point === null) return
    const point = await readRestorePoint(this.#session, this.#stack).catch(nullIfTransient)
    if (point?.ID === this.#point.ID) this.#show(point)
  }

  /** Says after a failed deploy what has become of the data, or how it returns. */
  async explainFailure(): Promise<void> {
    await this.poll()
    const { io } = this.#session
    const point = this.#point
    if (point?.Phase === 'restored') {
      return io.err(
        `The deploy was undone, data included. No client had reached it; ${describeSetAside(point)}\n`,
      )
    }

    if (point?.Phase === 'aborted') {
      return io.err('The new version has not started, and the data is as it was. Deploy again.\n')
    }

    const offer = offerDataRollback(point, `stack rollback --data ${this.#stack}`)
    const why = point?.UndoObstacle ? `, because ${point.UndoObstacle}` : ''
    if (offer !== null) io.err(`warning: the data was not rolled back${why}; ${offer}\n`)
  }

  #show(point: RestorePointReport | null): void {
    this.#point = point
    if (point === null) return
    // The text has the age of a backup, which changes with each poll.
    const Omitted = point.Omitted.filter(({ Name }) => this.#isNew(`omitted ${Name}`))
    for (const text of describeOmitted({ ...point, Omitted })) this.#view.warn(text)

    const volumes = listOf(point.Volumes.map(({ Name }) => Name))
    const isKept = point.Phase === 'ready' && !this.#printed.has('copying')
    const lines: Partial<Record<RestorePointReport['Phase'], string>> = {
      copying: `making a restore point of ${volumes}`,
      ready: isKept
        ? 'the restore point from before the failed deploy stays'
        : 'the restore point is made',
      aborted: 'the restore point was not finished in time; returning to the former version',
    }
    const isRolledBack = point.SetAside !== undefined
    const line = isRolledBack
      ? 'the new version has failed; returning to the restore point'
      : lines[point.Phase]
    const isNew = this.#isNew(isRolledBack ? 'undone' : point.Phase)
    if (line !== undefined && isNew && !this.#isQuiet) this.#view.printLine(line)
  }

  #isNew(key: string): boolean {
    return !this.#printed.has(key) && Boolean(this.#printed.add(key))
  }
}
