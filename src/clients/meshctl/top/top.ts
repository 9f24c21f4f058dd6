import { setTimeout as sleep } from 'node:timers/promises'
import { isTransient } from '../../api-client/client-error.ts'
import { parseGoDuration } from '#model/formats/units.ts'
import type { ClusterStats } from '#model/stats/stats-api.ts'
import { invalidValue, toCommandError, usageError } from '../session/command-error.ts'
import type { CliIo, Session } from '../session/session.ts'
import { sortKeys, type TopFlags } from './flags.ts'
import { Screen } from './screen.ts'
import { formatTop, type TopLayout, type TopView } from './table.ts'

const views: readonly TopView[] = ['services', 'tasks', 'nodes', 'routes']
/**
 * Most lines of warnings above the live table. Further nodes that do not respond are only counted,
 * so that the table keeps its room.
 */
const maxWarningLines = 3
const compactBelowColumns = 120

/** What `top` watches, and how it starts. */
interface TopRun {
  readonly io: CliIo
  readonly read: (view: TopView) => Promise<ClusterStats>
  readonly layout: TopLayout
  readonly intervalMs: number
}

/** `top`: a live table on a terminal. Otherwise it prints once, or at each `--interval`. */
export async function showTop(
  session: Session,
  service: string | undefined,
  flags: TopFlags,
): Promise<void> {
  const clusterView = (['nodes', 'routes'] as const).find((view) => flags[view] === true)
  if (service !== undefined && clusterView) throw usageError(`--${clusterView} takes no name`)
  const { io } = session
  const { sort, format = 'table' } = flags
  const hasTasks = flags.tasks === true || service !== undefined
  const run: TopRun = {
    io,
    read: (view) =>
      session.client.call('GET /mesh/stats', { query: { service, tasks: view === 'tasks' } }),
    layout: {
      view: clusterView ?? (hasTasks ? 'tasks' : 'services'),
      sort,
      format,
    },
    intervalMs: parseInterval(flags.interval ?? '2s'),
  }

  io.exitOnClosedOutput()
  const first = await run.read(run.layout.view)
  const isTable = format === 'table' || format.startsWith('table ')
  const canRender = io.isTerminal && io.env['TERM'] !== 'dumb'
  if (flags.stream && isTable && canRender) return showLive(run, first)
  print(run, first)
  if (flags.stream && flags.interval !== undefined) await printRepeatedly(run, isTable)
}

function parseInterval(text: string): number {
  const ms = parseGoDuration(text) ?? 0
  if (ms >= 1000 && ms <= 3_600_000) return ms
  throw invalidValue('--interval', text, 'give a duration from 1s to 1h, such as 5s')
}

const warningsOf = ({ Missing }: ClusterStats): string[] =>
  Missing.map(({ Name, Error: reason }) => `warning: node ${Name} ${reason}`)

function print({ io, layout }: TopRun, stats: ClusterStats): void {
  for (const warning of warningsOf(stats)) io.err(`${warning}\n`)
  io.out(formatTop(io, stats, layout))
}

async function printRepeatedly(run: TopRun, isTable: boolean): Promise<void> {
  const { io, layout, intervalMs } = run
  const interrupt = io.watchInterrupt()
  for (await io.sleep(intervalMs); !interrupt.aborted; await io.sleep(intervalMs)) {
    try {
      const stats = await run.read(layout.view)
      if (isTable) io.out('\n')
      print(run, stats)
    } catch (error) {
      if (!isTransient(error)) throw error
      io.err(`warning: ${toCommandError(error).message}\n`)
    }
  }
}

/** Shows the table until the user quits. While the manager is unavailable, it keeps trying. */
async function showLive(run: TopRun, first: ClusterStats): Promise<void> {
  using table = new LiveTable(run, first)
  table.update(first)
  while (await table.waitForUpdate()) {
    const { view } = table
    await Promise.race([
      table.closed,
      run.read(view).then(
        (stats) => table.update(stats),
        (error: unknown) => {
          if (!isTransient(error)) throw error
          table.showFailure(toCommandError(error).message)
        },
      ),
    ])
  }
}

/** The table on the screen, and its keys. */
class LiveTable implements Disposable {
  readonly #run: TopRun
  readonly #screen: Screen
  #layout: TopLayout
  #stats: ClusterStats
  #failure: string | null = null
  #firstRow = 0
  #isClosed = false
  /** Aborted to end the wait for the next update. */
  #wake = new AbortController()
  #onClosed = (): void => {}

  constructor(run: TopRun, stats: ClusterStats) {
    this.#run = run
    this.#layout = run.layout
    this.#stats = stats
    this.#screen = new Screen({
      onKey: (name) => this.#onKey(name),
      onResize: () => this.#render(),
      onQuit: () => this.#close(),
    })
  }

  get view(): TopView {
    return this.#layout.view
  }

  /**
   * A promise that resolves when the user quits. Each read makes a new promise, and only the latest
   * resolves.
   */
  get closed(): Promise<void> {
    return new Promise((resolve) => (this.#onClosed = resolve))
  }

  /** Waits until the next refresh is due. Resolves with false if the user has quit. */
  async waitForUpdate(): Promise<boolean> {
    await sleep(this.#run.intervalMs, undefined, { signal: this.#wake.signal }).catch(() => {})
    this.#wake = new AbortController()
    return !this.#isClosed
  }

  update(stats: ClusterStats): void {
    this.#stats = stats
    this.#failure = null
    this.#render()
  }

  showFailure(message: string): void {
    this.#failure = `warning: these figures are old: ${message}`
    this.#render()
  }

  [Symbol.dispose](): void {
    this.#screen[Symbol.dispose]()
  }

  #close(): void {
    this.#isClosed = true
    this.#wake.abort()
    this.#onClosed()
  }

  #onKey(name: string): void {
    if (name === 'q') return this.#close()
    const page = Math.max(1, this.#screen.rows - 3)
    const scrolls: Record<string, number> = { up: -1, down: 1, pageup: -page, pagedown: page }
    const sort = sortKeys.find((key) => key.charAt(0) === name)
    this.#firstRow += scrolls[name] ?? 0
    if (sort !== undefined) this.#setLayout({ sort })
    // A custom format names the columns of one view.
    if (name === 'v' && this.#layout.format === 'table') {
      this.#setLayout({ view: views[views.indexOf(this.view) + 1] ?? 'services' })
      this.#wake.abort()
    }
    this.#render()
  }

  #setLayout(change: Partial<TopLayout>): void {
    this.#layout = { ...this.#layout, ...change }
    this.#firstRow = 0
  }

  #render(): void {
    const { view, sort } = this.#layout
    const layout = { ...this.#layout, isCompact: this.#screen.columns < compactBelowColumns }
    const [header = '', ...rows] = formatTop(this.#run.io, this.#stats, layout)
      .trimEnd()
      .split('\n')

    const warnings = this.#failure === null ? warningsOf(this.#stats) : [this.#failure]
    if (warnings.length > maxWarningLines) {
      const others = warnings.splice(maxWarningLines - 1).length
      warnings.push(`warning: the figures of ${others} more nodes are missing`)
    }

    const maxRows = Math.max(1, this.#screen.rows - warnings.length - 2)
    this.#firstRow = Math.max(0, Math.min(this.#firstRow, rows.length - maxRows))
    const visible = rows.slice(this.#firstRow, this.#firstRow + maxRows)
    const range =
      visible.length < rows.length ? `${this.#firstRow + 1}-${this.#firstRow + maxRows} of ` : ''
    const title = `${view}: ${range}${rows.length}, by ${sort}   [c m o r p e n] sort  [v] view  [q] quit`
    this.#screen.render([title, ...warnings, header, ...visible], warnings.length + 1)
  }
}
