import { oneLine } from '#mesh/base/mesh-error.ts'
import { taskStates } from '#model/docker.ts'
import type { ApiTask } from '#model/responses/objects.ts'
import { escapeControls } from './control-characters.ts'
import { truncate } from './format.ts'
import type { CliIo } from '../session/session.ts'
import { routineWaitOf, repetitionKey, type ServiceProgress, errorKeyOf } from './progress.ts'
import { taskName } from './task-listing.ts'

/** Displays the progress of a service while it converges. */
export interface ProgressView {
  /**
   * Displays the result of one poll.
   *
   * @param notes - Lines about the whole service, such as the step of its canary.
   */
  show(
    progress: ServiceProgress,
    nodes: ReadonlyMap<string, string>,
    notes?: readonly string[],
  ): void
  /** Prints a permanent line, such as why tasks are pending. */
  printLine(line: string): void
  end(): void
}

/** Returns progress bars on a terminal, and plain lines otherwise. */
export function createProgressView(io: CliIo): ProgressView {
  return io.isTerminal ? new BarsView(io) : new LinesView(io)
}

/**
 * The progress view for logs and CI. It prints one line whenever a task changes state, but each
 * error and each state of a crash loop only once.
 */
class LinesView implements ProgressView {
  readonly #io: CliIo
  readonly #seen = new Map<string, string>()
  readonly #printed = new Set<string>()
  #notes: readonly string[] = []

  constructor(io: CliIo) {
    this.#io = io
  }

  show(
    { tasks }: ServiceProgress,
    nodes: ReadonlyMap<string, string>,
    notes: readonly string[] = [],
  ): void {
    for (const task of tasks) {
      const line = stateLine(task, nodes)
      if (this.#seen.get(task.ID) === line) continue
      this.#seen.set(task.ID, line)
      const { Err = '' } = task.Status
      const hasError = Err !== '' && line.endsWith(Err)
      const key = hasError ? errorKeyOf(task) : repetitionKey(line)
      const mayRecur = hasError || task.Restarts !== undefined
      if (!mayRecur || !this.#printed.has(key)) this.printLine(line)
      this.#printed.add(key)
    }
    for (const note of notes) if (!this.#notes.includes(note)) this.printLine(note)
    this.#notes = notes
  }

  printLine(line: string): void {
    this.#io.out(`${oneLine(line)}\n`)
  }

  end(): void {
    this.#seen.clear()
  }
}

const maxBars = 20
const barWidth = 30

/** Lines at the bottom of a terminal that are redrawn in place. */
export class LiveLines {
  readonly #io: CliIo
  #lineCount = 0
  #lastText = ''

  constructor(io: CliIo) {
    this.#io = io
  }

  render(lines: readonly string[]): void {
    const width = Math.max(20, this.#io.columns - 1)
    const text = lines.map((line) => `${truncate(escapeControls(line), width)}\x1b[K\n`).join('')
    if (text === this.#lastText) return
    this.#io.out(`${this.#cursorToTop()}\x1b[J${text}`, 'raw')
    this.#lineCount = lines.length
    this.#lastText = text
  }

  /** Prints a permanent line above the lines that are redrawn. */
  printLine(line: string): void {
    this.#io.out(
      `${this.#cursorToTop()}\x1b[J${escapeControls(oneLine(line))}\n${this.#lastText}`,
      'raw',
    )
  }

  end(): void {
    this.#lineCount = 0
    this.#lastText = ''
  }

  #cursorToTop(): string {
    return this.#lineCount === 0 ? '' : `\x1b[${this.#lineCount}A\r`
  }
}

/** The progress view for a terminal, with one bar per task. */
class BarsView extends LiveLines implements ProgressView {
  show(
    progress: ServiceProgress,
    nodes: ReadonlyMap<string, string>,
    notes: readonly string[] = [],
  ): void {
    const { running, desired, tasks } = progress
    const visible = tasks.slice(0, maxBars)
    const width = Math.max(0, ...visible.map((task) => taskName(task).length))
    this.render([
      `overall progress: ${running} out of ${desired} tasks`,
      ...visible.map((task) => barLine(task, width, nodes)),
      ...notes,
    ])
  }
}

const stages: readonly string[] = taskStates.slice(0, taskStates.indexOf('complete') + 1)

function barLine(task: ApiTask, width: number, nodes: ReadonlyMap<string, string>): string {
  const { State, Err = '' } = task.Status
  const name = taskName(task).padEnd(width)
  const stage = Math.min(stages.indexOf(State), stages.indexOf('running'))
  if (stage < 0 || Err !== '') return `${name}  ${State.padEnd(10)} ${routineWaitOf(task) ?? Err}`
  const filled = Math.round((stage / stages.indexOf('running')) * barWidth)
  const bar = `${'='.repeat(Math.max(0, filled - 1))}${filled > 0 ? '>' : ''}`.padEnd(barWidth)
  return `${name}  ${State.padEnd(10)} [${bar}] ${nodeNameOf(task, nodes)}`.trimEnd()
}

function stateLine(task: ApiTask, nodes: ReadonlyMap<string, string>): string {
  const { State, Err = '' } = task.Status
  const node = nodeNameOf(task, nodes)
  const on = node === '' ? '' : ` on ${node}`
  // The caller explains why a service's task has no node, and warns of the error of a running task.
  const isSaidLater = task.JobIteration === undefined && (node === '' || State === 'running')
  const note = routineWaitOf(task) ?? (isSaidLater ? '' : Err)
  return `${taskName(task)}: ${State}${on}${note && `: ${note}`}`
}

const nodeNameOf = ({ NodeID = '' }: ApiTask, nodes: ReadonlyMap<string, string>): string =>
  nodes.get(NodeID) ?? NodeID
