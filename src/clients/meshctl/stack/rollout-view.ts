// What `stack deploy` and `stack rollback` print while they wait: one line for each service.
import { oneLine } from '#mesh/base/mesh-error.ts'
import { LiveLines } from '../output/progress-view.ts'
import { repetitionKey } from '../output/progress.ts'
import { errorsOf } from '../rollout/convergence.ts'
import { isUnplaced, type ServiceWait } from '../rollout/service-wait.ts'
import type { WaitOptions } from '../rollout/wait.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import type { CliIo } from '../session/session.ts'
import { describeLastState, hasUnusualError, servesNewVersion, statusOf } from './service-state.ts'

const maxLiveLines = 20

/** One service of the stack. */
export interface RolloutRow {
  readonly name: string
  /** Null until its turn has come. */
  readonly wait: ServiceWait | null
  /** The release has failed before its turn. */
  readonly isSkipped: boolean
  /** The services that it waits for before its turn. */
  readonly awaited: readonly string[]
}

/** Redraws the lines of the services on a terminal, and otherwise prints each line that is new. */
export class StackWaitView {
  readonly #io: CliIo
  readonly #isQuiet: boolean
  readonly #live: LiveLines | null
  readonly #printedKeys = new Set<string>()
  readonly #lastTextByName = new Map<string, string>()
  /** The services of which the view has said that their new version serves. */
  readonly #servingNames = new Set<string>()
  /** For each wait, the `pendingStateOf` that the scheduler was last asked about. */
  readonly #explained = new Map<ServiceWait, string>()

  constructor(io: CliIo, { isQuiet }: WaitOptions) {
    this.#io = io
    this.#isQuiet = isQuiet
    this.#live = io.isTerminal && !isQuiet ? new LiveLines(io) : null
  }

  /** Shows the result of one poll. `isOver` says that all services have settled. */
  async show(rows: readonly RolloutRow[], isOver: boolean): Promise<void> {
    if (this.#live !== null) this.#live.render(liveLinesOf(rows))
    else if (!this.#isQuiet) for (const row of rows) this.#printIfNew(row, isOver)
    if (!this.#isQuiet) for (const row of rows) this.#printIfServing(row)
    await this.#explainNext(rows)
  }

  /** Says once that visitors get the new version, because the deploy still waits for `monitor` then. */
  #printIfServing({ name, wait }: RolloutRow): void {
    if (!wait?.state || wait.failure !== null || this.#servingNames.has(name)) return
    if (!servesNewVersion(wait.state, this.#io.nowMs() - wait.startedMs)) return
    this.#servingNames.add(name)
    this.printLine(`${name}: the new version has begun to serve`)
  }

  #printIfNew(row: RolloutRow, isOver: boolean): void {
    const { name, wait } = row
    const text = `${name}: ${linesOf(row).join('; ')}`

    // A crash loop passes through the same states again and again. Only the outcome is repeated.
    const stateKey = wait?.canaryLines.length === 0 ? statusOf(wait).key : undefined
    const key = stateKey ? `${name}: ${stateKey}` : repetitionKey(text)
    const isPrinted = isOver ? text === this.#lastTextByName.get(name) : this.#printedKeys.has(key)
    if (isPrinted) return

    this.#io.out(`${text}\n`)
    this.#printedKeys.add(key)
    this.#lastTextByName.set(name, text)
  }

  /**
   * Prints why the tasks of one service are pending. The scheduler is asked only when the state of
   * those tasks has changed, and at most once in a poll, because a stack may have hundreds of services.
   */
  async #explainNext(rows: readonly RolloutRow[]): Promise<void> {
    for (const { name, wait } of rows) {
      if (wait === null || wait.failure !== null || !wait.hasPendingTasks) continue
      const state = pendingStateOf(wait)
      if (state === '' || state === this.#explained.get(wait)) continue
      this.#explained.set(wait, state)

      // The explanation only adds to the service's own line, so a missing answer must not end the deploy.
      const [heading, ...reasons] = await wait.explainPending().catch(() => [])
      if (heading !== undefined && !this.#isQuiet) {
        for (const line of [`${name}: ${heading}`, ...reasons]) this.printLine(oneLine(line))
      }
      return
    }
  }

  /** Prints a permanent line. */
  printLine(line: string): void {
    if (this.#live === null) this.#io.out(`${line}\n`)
    else this.#live.printLine(line)
  }

  /** Prints a warning without breaking the lines that are redrawn. */
  warn(text: string): void {
    if (this.#live === null) this.#io.err(`warning: ${text}\n`)
    else this.#live.printLine(`warning: ${text}`)
  }

  end(): void {
    this.#live?.end()
  }

  /**
   * Returns the error for the timeout of one service.
   *
   * @param timeoutMs - Absent if the leader has given the service up.
   */
  timeoutError(name: string, wait: ServiceWait, timeoutMs?: number): CommandError {
    const isExplained = this.#explained.get(wait) === pendingStateOf(wait)
    return new CommandError(exitCodes.notConverged, {
      what: `service ${name} did not converge ${timeoutMs === undefined ? 'in time' : `within ${timeoutMs / 1000} s`}`,
      why: wait.canaryLines[0] ?? describeLastState(wait.state),
      hint: (isExplained && wait.explanation.Hint) || `meshctl service ps --no-trunc ${name}`,
    })
  }
}

/**
 * Returns a text that changes with the reason why tasks are pending: the scheduler's errors for the tasks
 * without a node, or the lack of any task, as for a global job that fits no node. Otherwise it is empty.
 */
function pendingStateOf({ convergence }: ServiceWait): string {
  const tasks = convergence?.progress.tasks
  if (tasks?.length === 0) return 'no task'
  return errorsOf(tasks?.filter((it) => isUnplaced(it) && hasUnusualError(it))).join('\n')
}

/** Lays out the lines for a terminal. A large stack shows only the services that are not done. */
function liveLinesOf(rows: readonly RolloutRow[]): string[] {
  const width = Math.max(...rows.map(({ name }) => name.length))
  const visible = rows.length > maxLiveLines ? rows.filter((row) => !isDone(row)) : rows
  return visible
    .slice(0, maxLiveLines)
    .flatMap((row) =>
      linesOf(row).map((line, at) => `${(at === 0 ? row.name : '').padEnd(width)}  ${line}`),
    )
}

/** Whether the tasks of a service are done, and its line says nothing else. */
const isDone = ({ wait }: RolloutRow): boolean =>
  wait?.convergence?.isDone === true && (wait.failure === null || wait.failure.kind === 'tasks')

function linesOf({ wait, isSkipped, awaited }: RolloutRow): readonly string[] {
  if (isSkipped) return ['skipped, because the deploy has failed']
  if (wait === null) {
    return [awaited.length === 0 ? 'waiting for its turn' : `waiting for ${awaited.join(', ')}`]
  }
  const isOnTrial = wait.canaryLines.length > 0 && wait.failure === null
  return isOnTrial ? wait.canaryLines : [statusOf(wait).text]
}
