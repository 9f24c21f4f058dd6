// Tells the operator what becomes of the restore point of a deploy.
import { describeObstacle } from '#model/diagnosis/restore-point-rules.ts'
import { listOf } from '#model/formats/words.ts'
import type { RestorePointReport } from '#model/responses/restore-points.ts'
import type { RiskId } from '#model/risk-kinds.ts'
import { describeOmitted } from '../../api-client/restore-point.ts'
import { acceptFlagsOf } from '../access/risk-texts.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { StackWaitView } from './rollout-view.ts'

/** The risk that lets a deploy go on without a restore point. */
export const restorePointRisk = (stack: string): RiskId => `data:restore-point:${stack}`

const namesOf = (data: readonly { Name: string }[]): string => listOf(data.map((it) => it.Name))

/** Prints each phase of a restore point, and each piece of data that it lacks, once. */
export class RestorePointLines {
  readonly #view: Pick<StackWaitView, 'printLine' | 'warn'>
  readonly #isQuiet: boolean
  readonly #printed = new Set<string>()

  constructor(view: StackWaitView, isQuiet: boolean) {
    this.#view = view
    this.#isQuiet = isQuiet
  }

  show(point: RestorePointReport): void {
    const unexpected = point.Omitted.filter((it) => !it.IsExcluded && !it.IsNeverCopied)
    // The text has the age of a backup, which changes with each poll.
    const Omitted = unexpected.filter(({ Name }) => this.#isNew(`omitted ${Name}`))
    for (const text of describeOmitted({ ...point, Omitted })) this.#view.warn(text)

    // A small copy can be ready by the first poll.
    const lacking = point.Omitted.length > 0 ? `, without ${namesOf(point.Omitted)}` : ''
    const lines = [
      point.Volumes.length > 0 ? `making a restore point of ${namesOf(point.Volumes)}` : [],
      point.Phase === 'ready' ? `the restore point is made${lacking}` : [],
    ].flat()
    for (const [at, line] of lines.entries()) {
      if (this.#isNew(`line ${at}`) && !this.#isQuiet) this.#view.printLine(line)
    }
  }

  #isNew(key: string): boolean {
    return !this.#printed.has(key) && Boolean(this.#printed.add(key))
  }
}

/** Returns the error of a deploy whose restore point could not be made. */
export const abortError = (stack: string, point: RestorePointReport | undefined): CommandError =>
  new CommandError(exitCodes.rolledBack, {
    what: 'the restore point could not be made, so the new version has not started',
    why: point?.Obstacle ? describeObstacle(point.Obstacle) : '',
    hint: `deploy again; \`${acceptFlagsOf([restorePointRisk(stack)])}\` goes on without a restore point. With the label mesh.backup.exclude, no deploy pauses or copies a volume, and no backup has its files; add mesh.backup.dump, so that a database is still backed up`,
  })
