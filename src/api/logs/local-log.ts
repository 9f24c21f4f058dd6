import { sleep } from '#mesh/base/clock.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { formatRfc3339Nano, msToNs } from '#model/formats/rfc3339.ts'
import type { LogQuery } from '#model/container-status.ts'
import { nodeById } from '#model/node.ts'
import { taskRecordOf, type ClusterView } from '#model/observed.ts'
import { hasEnded, taskById } from '#model/task.ts'
import type { ApiDeps } from '../server/deps.ts'
import { createNote, LogCursor, type TaskLine, type TaskLog } from './log-source.ts'

type Deps = Pick<ApiDeps, 'node' | 'taskLogs' | 'savedLogs' | 'view' | 'clock'>

/** The delay before reopening a log whose container has not started or whose engine is down. */
const retryMs = 500

/** Reads the log of a task on this node. With `follow`, it retries until the task has ended. */
export class LocalLog {
  readonly #task: string
  readonly #cursor: LogCursor
  readonly #deps: Deps
  #query: LogQuery
  #hasReportedError = false

  constructor({ task, position }: TaskLog, query: LogQuery, deps: Deps) {
    this.#task = task
    this.#cursor = new LogCursor(position)
    this.#deps = deps
    this.#query = position === null ? query : this.#resumeQuery(query, position.at)
  }

  async *read(signal: AbortSignal): AsyncGenerator<TaskLine | null> {
    while (!signal.aborted) {
      // Check before reading, so that the last read includes everything that the task printed.
      const isLast = !this.#query.follow || hasTaskEnded(this.#deps.view(), this.#task)
      const requestedAt = formatRfc3339Nano(msToNs(this.#deps.clock.nowMs()))
      yield null
      try {
        yield* this.#lines(signal)
        this.#query = this.#resumeQuery(this.#query, this.#cursor.position?.at ?? requestedAt)
        if (isLast) return
      } catch (error) {
        if (signal.aborted) return
        yield* this.#reportError(error)
        if (!this.#query.follow) return
      }
      await sleep(this.#deps.clock, retryMs, signal)
    }
  }

  async *#lines(signal: AbortSignal): AsyncGenerator<TaskLine> {
    this.#cursor.rewind()
    const { taskLogs, savedLogs, view } = this.#deps
    const isRemoved = view().catalog.get('task', this.#task) === undefined
    const kept = isRemoved ? await savedLogs.readCopy(this.#task, this.#query) : []
    for await (const line of kept.length > 0 ? kept : taskLogs(this.#task, this.#query, signal)) {
      // A damaged log repeats its last good line and its error in every attempt.
      if (!this.#cursor.advance(line.at)) continue
      this.#hasReportedError = false
      yield { ...line, task: this.#task }
    }
  }

  #resumeQuery(query: LogQuery, at: string): LogQuery {
    const since = query.since !== null && query.since > at ? query.since : at
    return { ...query, tail: null, since }
  }

  *#reportError(error: unknown): Generator<TaskLine> {
    if (this.#hasReportedError) return
    this.#hasReportedError = true
    const { node, view, clock } = this.#deps
    const name = nodeById(view().catalog, node.self)?.name ?? node.self
    const text = `the log of task ${this.#task} on node ${name} cannot be read: ${describeFault(error)}`
    yield createNote(this.#task, text, clock.nowMs())
  }
}

/**
 * Whether a task has ended or is gone. It also reads the node's task record, which is more recent
 * than the catalog.
 */
function hasTaskEnded({ catalog, observed }: ClusterView, id: string): boolean {
  const task = taskById(catalog, id)
  if (task === undefined || task.hasEnded) return true
  const record = taskRecordOf(observed, task)
  return record !== undefined && hasEnded(record.state)
}
