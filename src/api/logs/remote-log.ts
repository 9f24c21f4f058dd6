import type { IncomingMessage } from 'node:http'
import { backoffMs } from '#mesh/base/backoff.ts'
import { sleep, withTimeout } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { LogQuery } from '#model/container-status.ts'
import { readErrorMessage, requestFromNode, type NodePath } from '../server/api-dialer.ts'
import type { ApiDeps } from '../server/deps.ts'
import { formatLogQuery } from './log-query.ts'
import { createNote, LogCursor, type TaskLine } from './log-source.ts'
import { decodeLines, formatTaskLog } from './node-logs.ts'

/** The logs that a `RemoteLog` reads. */
export interface RemoteLogOptions {
  readonly node: NodeId
  /** The node's name, for messages. */
  readonly name: string
  readonly tasks: readonly string[]
  readonly query: LogQuery
  readonly signal: AbortSignal
}

type Deps = Pick<ApiDeps, 'dialStream' | 'clock' | 'view'>

/**
 * Time without data after which the other node counts as lost. It is three of that node's heartbeat
 * periods.
 */
const idleTimeoutMs = 15_000
const initialRetryMs = 500
const maxRetryMs = 5_000

/**
 * Reads the logs of tasks on another node. With `follow`, it reconnects after a failure and resumes
 * without duplicates. Losing and regaining the node is reported in the log itself.
 */
export class RemoteLog {
  readonly #options: RemoteLogOptions
  readonly #deps: Deps
  readonly #cursors: ReadonlyMap<string, LogCursor>
  #isLost = false
  #failures = 0

  constructor(options: RemoteLogOptions, deps: Deps) {
    this.#options = options
    this.#deps = deps
    this.#cursors = new Map(options.tasks.map((task) => [task, new LogCursor(null)]))
  }

  async *read(): AsyncGenerator<TaskLine | null> {
    const { signal, query } = this.#options
    while (!signal.aborted) {
      try {
        yield* this.#lines()
        return
      } catch (error) {
        if (signal.aborted) return
        yield* this.#reportLost(error)
      }
      if (!query.follow || !this.#hasTasks()) return
      // Do not hold up the merge while the node is unreachable.
      yield null
      await sleep(this.#deps.clock, backoffMs(this.#failures++, initialRetryMs, maxRetryMs), signal)
    }
  }

  /** Whether any of the tasks is still in the catalog. Otherwise no further line can come. */
  #hasTasks(): boolean {
    const { catalog } = this.#deps.view()
    return this.#options.tasks.some((task) => catalog.get('task', task) !== undefined)
  }

  async *#lines(): AsyncGenerator<TaskLine | null> {
    const response = await this.#open()
    const lines = decodeLines(response)
    try {
      for (;;) {
        const next = await withTimeout(this.#deps.clock, idleTimeoutMs, lines.next(), () => {
          throw new Error(`no data for ${idleTimeoutMs / 1000} s`)
        })
        if (next.done === true) return
        const line = next.value
        yield* this.#reportRestored()
        // A node has no say about a task that it was not asked for, not even in a note.
        const cursor = line && this.#cursors.get(line.task)
        const isNew = line && cursor && (line.stream === 'note' || cursor.advance(line.at))
        if (line === null || isNew) yield line
      }
    } finally {
      response.destroy()
    }
  }

  async #open(): Promise<IncomingMessage> {
    const { clock, dialStream } = this.#deps
    const { node, signal } = this.#options
    const response = await requestFromNode(dialStream(node), { path: this.#path(), signal, clock })
    if (response.statusCode === 200) return response
    throw new RejectedError(await readErrorMessage(response))
  }

  #path(): NodePath {
    const { query } = this.#options
    // The other node skips the lines up to each position.
    const logs = [...this.#cursors].map(([task, { position }]): [string, string] => [
      'task',
      formatTaskLog({ task, position }),
    ])
    return `/mesh/logs?${new URLSearchParams([...formatLogQuery(query), ...logs]).toString()}`
  }

  *#reportLost(error: unknown): Generator<TaskLine> {
    if (this.#isLost) return
    this.#isLost = true
    const { name } = this.#options
    const problem =
      error instanceof RejectedError
        ? `rejected the request: ${error.message}`
        : 'cannot be reached'
    yield this.#note(`node ${name} ${problem}: its log lines are missing`)
  }

  *#reportRestored(): Generator<TaskLine> {
    this.#failures = 0
    if (!this.#isLost) return
    this.#isLost = false
    yield this.#note(`node ${this.#options.name} is reachable again`)
  }

  #note(text: string): TaskLine {
    const [task = ''] = this.#options.tasks
    return createNote(task, text, this.#deps.clock.nowMs())
  }
}

/** The other node responded with an error status. */
class RejectedError extends Error {}
