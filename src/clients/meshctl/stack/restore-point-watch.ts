// Asks for the restore point of a deploy, and tells the operator what becomes of it. The leader does the rest.
import { deployNumberOf } from '#model/deploy-mark.ts'
import { describeObstacle } from '#model/diagnosis/restore-point-rules.ts'
import { listOf } from '#model/formats/words.ts'
import type { RestorePointReport } from '#model/responses/restore-points.ts'
import type { RiskId } from '#model/risk-kinds.ts'
import { replacesTasks } from '../../compose/stack/early-stops.ts'
import type { ServiceStep } from '../../compose/stack/plan.ts'
import { describeOmitted, nullWithoutRestorePoint } from '../../api-client/restore-point.ts'
import { acceptFlagsOf } from '../access/risk-texts.ts'
import { nullIfTransient, type WaitOptions } from '../rollout/wait.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { Session } from '../session/session.ts'
import type { StackWaitView } from './rollout-view.ts'

/** Whether a step starts new tasks of a service that exists, or runs a job. */
const runsNewCode = (step: ServiceStep): boolean =>
  replacesTasks(step) || (step.isAwaited && step.action !== 'keep')

/** What a manager of 1.3 requires during an upgrade. It then makes a restore point, and undoes nothing by itself. */
const termsForOldManager = { ChangesImage: true, Replaced: [], Undo: [], IsJoint: false }

const namesOf = (data: readonly { Name: string }[]): string => listOf(data.map((it) => it.Name))

/** The restore point of one deploy. It does nothing if the stack has no data. */
export class RestorePointWatch {
  readonly #session: Session
  readonly #stack: string
  readonly #view: Pick<StackWaitView, 'printLine' | 'warn'>
  readonly #options: WaitOptions
  readonly #printed = new Set<string>()
  /** Null if the deploy has none. */
  point: RestorePointReport | null = null

  constructor(session: Session, stack: string, view: StackWaitView, options: WaitOptions) {
    this.#session = session
    this.#stack = stack
    this.#view = view
    this.#options = options
  }

  /** Whether it could not be made, so that the stack returns to its former version. */
  get isAborted(): boolean {
    return this.point?.Phase === 'aborted'
  }

  get #risk(): RiskId {
    return `data:restore-point:${this.#stack}`
  }

  /** Begins the restore point. It must precede the first write of a service. */
  async begin(steps: readonly ServiceStep[], fence: string): Promise<void> {
    const first = steps.find(runsNewCode)
    if (first === undefined) return

    const body = {
      ...termsForOldManager,
      Deploy: deployNumberOf(first.spec),
      IsOptional: this.#options.acceptedRisks?.includes(this.#risk),
    }
    const begun = this.#session.client.call('POST /mesh/restore-points/{}', this.#stack, {
      query: { fence },
      body,
    })
    this.#show(await begun.catch(nullWithoutRestorePoint))
  }

  /** Reads the restore point again, and prints what is new. */
  async poll(): Promise<void> {
    if (this.point === null) return
    const point = await this.#session.client
      .call('GET /mesh/restore-points/{}', this.#stack, { query: { current: true } })
      .catch(nullWithoutRestorePoint)
      .catch(nullIfTransient)
    if (point?.ID === this.point.ID) this.#show(point)
  }

  /** Returns the error of a deploy whose restore point could not be made. */
  abortError(): CommandError {
    const { Obstacle } = this.point ?? {}
    return new CommandError(exitCodes.rolledBack, {
      what: 'the restore point could not be made, so the new version has not started',
      why: Obstacle ? describeObstacle(Obstacle) : '',
      hint: `deploy again; \`${acceptFlagsOf([this.#risk])}\` goes on without a restore point, and the label mesh.backup.exclude leaves a volume out for good`,
    })
  }

  #show(point: RestorePointReport | null): void {
    this.point = point
    if (point === null) return
    const unexpected = point.Omitted.filter((it) => !it.IsExcluded && !it.IsNeverCopied)
    // The text has the age of a backup, which changes with each poll.
    const Omitted = unexpected.filter(({ Name }) => this.#isNew(`omitted ${Name}`))
    for (const text of describeOmitted({ ...point, Omitted })) this.#view.warn(text)

    const lacking = point.Omitted.length > 0 ? `, without ${namesOf(point.Omitted)}` : ''
    const lines: Partial<Record<RestorePointReport['Phase'], string>> = {
      copying: `making a restore point of ${namesOf(point.Volumes)}`,
      ready: `the restore point is made${lacking}`,
    }
    const line = lines[point.Phase]
    if (line !== undefined && this.#isNew(point.Phase) && !this.#options.isQuiet) {
      this.#view.printLine(line)
    }
  }

  #isNew(key: string): boolean {
    return !this.#printed.has(key) && Boolean(this.#printed.add(key))
  }
}
