// Handlers for service and task logs, which merge the output of tasks on all nodes.
import type { ServerResponse } from 'node:http'
import type { NodeId } from '../../../mesh/base/ids.ts'
import { encodeLogFrame } from '../../formats/log-frames.ts'
import type { LogQuery } from '../../model/container-status.ts'
import type { TaskSpec } from '../../model/docker.ts'
import { nodeById } from '../../model/node.ts'
import { taskRecordOf, type ClusterView } from '../../model/observed.ts'
import { compareTaskStates, taskById, tasksOf, type TaskView } from '../../model/task.ts'
import type { ApiContext } from '../server/api-context.ts'
import { queryFlag, type RequestContext } from '../server/request-context.ts'
import { closingSignal, writeChunk } from '../server/streaming.ts'
import { findService } from '../services/services.ts'
import { findTask } from '../services/tasks.ts'
import { LocalLog } from './local-log.ts'
import { LogMerge } from './log-merge.ts'
import { parseLogQuery } from './log-query.ts'
import type { TaskLine } from './log-source.ts'
import { maxTasksPerRequest } from './node-logs.ts'
import { RemoteLog } from './remote-log.ts'

/**
 * The time that a line waits for older ones. It exceeds the window that each node applies itself.
 */
const reorderWindowMs = 250
/** Tasks that start within this time are requested together. */
const batchDelayMs = 50

/** `GET /services/{id}/logs`. With `follow`, tasks that start later are included. */
export async function serviceLogs(
  context: ApiContext,
  request: RequestContext,
  reference: string,
): Promise<void> {
  const query = parseLogQuery(request.query)
  const { id, body } = findService(await context.linearizableView(), reference)
  const includesTask = (task: TaskView): boolean => task.serviceId === id
  const isActive = (view: ClusterView): boolean => view.catalog.get('service', id) !== undefined
  await streamLogs(context, request, {
    query,
    isRaw: hasTerminal(body.Spec.TaskTemplate),
    includesTask,
    isActive,
  })
}

/** `GET /tasks/{id}/logs`. */
export async function taskLogs(
  context: ApiContext,
  request: RequestContext,
  reference: string,
): Promise<void> {
  const query = parseLogQuery(request.query)
  const view = await context.linearizableView()
  const { id, body } = findTask(view, reference)
  const includesTask = (task: TaskView): boolean => task.id === id
  const isActive = (current: ClusterView): boolean =>
    taskById(current.catalog, id)?.hasEnded === false
  const isRaw = hasTerminal(body.Spec)
  await streamLogs(context, request, { query, isRaw, includesTask, isActive })
}

const hasTerminal = ({ ContainerSpec }: TaskSpec): boolean => ContainerSpec.TTY === true

interface LogSelection {
  readonly query: LogQuery
  readonly isRaw: boolean
  readonly includesTask: (task: TaskView) => boolean
  /** Whether more tasks can still appear. */
  readonly isActive: (view: ClusterView) => boolean
}

async function streamLogs(
  context: ApiContext,
  request: RequestContext,
  selection: LogSelection,
): Promise<void> {
  const { req, res, query } = request
  context.streams.acquire(res)
  const signal = closingSignal(req, res)
  const taskDetails = new Map<string, Readonly<Record<string, string>>>()
  const output = new LogOutput(res, {
    isRaw: selection.isRaw,
    timestamps: queryFlag(query, 'timestamps'),
    details: queryFlag(query, 'details'),
    detailsOf: (task) => taskDetails.get(task) ?? {},
  })
  const reader = new LogReader(context, selection, { signal, taskDetails })
  for await (const line of reader.lines()) {
    if (!(await output.write(line))) return
  }
  output.end()
}

interface ReaderState {
  readonly signal: AbortSignal
  /** The `com.docker.swarm.*` details of each task that is being read, by task id. */
  readonly taskDetails: Map<string, Readonly<Record<string, string>>>
}

/** Opens a log source for each selected task, on this node or another, and merges them. */
class LogReader {
  readonly #context: ApiContext
  readonly #selection: LogSelection
  readonly #state: ReaderState
  readonly #merge: LogMerge

  constructor(context: ApiContext, selection: LogSelection, state: ReaderState) {
    this.#context = context
    this.#selection = selection
    this.#state = state
    const windowMs = selection.query.follow ? reorderWindowMs : Infinity
    this.#merge = new LogMerge({ clock: context.deps.clock, windowMs })
  }

  async *lines(): ReturnType<LogMerge['lines']> {
    const { query } = this.#selection
    this.#addNewTasks(query)
    if (!query.follow) this.#merge.complete()
    const end = query.follow ? this.#watch() : () => {}
    try {
      yield* this.#merge.lines()
    } finally {
      end()
    }
  }

  /**
   * Adds tasks as they start, and reads them from their first line. Returns a function that stops.
   */
  #watch(): () => void {
    const { deps } = this.#context
    let cancelTimer: (() => void) | null = null
    const check = (): void => {
      cancelTimer = null
      this.#addNewTasks({ ...this.#selection.query, tail: null })
      if (!this.#selection.isActive(deps.view())) this.#merge.complete()
    }
    const unsubscribe = deps.watchView(() => {
      cancelTimer ??= deps.clock.after(batchDelayMs, check)
    })
    const end = (): void => {
      unsubscribe()
      cancelTimer?.()
      this.#merge.complete()
    }
    this.#state.signal.addEventListener('abort', end)
    check()
    return end
  }

  #addNewTasks(query: LogQuery): void {
    const view = this.#context.deps.view()
    const { taskDetails } = this.#state
    const byNode = new Map<NodeId, string[]>()
    for (const task of tasksOf(view.catalog)) {
      if (taskDetails.has(task.id) || !this.#selection.includesTask(task)) continue
      if (task.node === null || !mayHaveOutput(task, view)) continue
      taskDetails.set(task.id, detailsOf(task, task.node))
      byNode.set(task.node, [...(byNode.get(task.node) ?? []), task.id])
    }
    for (const [node, tasks] of byNode) this.#read(node, tasks, query)
  }

  #read(node: NodeId, tasks: readonly string[], query: LogQuery): void {
    const { deps } = this.#context
    const { signal } = this.#state
    if (node === deps.node.self) {
      for (const task of tasks) {
        this.#merge.add(new LocalLog({ task, position: null }, query, deps).read(signal))
      }
      return
    }
    const name = nodeById(deps.view().catalog, node)?.name ?? node
    for (let at = 0; at < tasks.length; at += maxTasksPerRequest) {
      const batch = tasks.slice(at, at + maxTasksPerRequest)
      this.#merge.add(new RemoteLog({ node, name, tasks: batch, query, signal }, deps).read())
    }
  }
}

/** A task has no output before it reaches `starting`. */
function mayHaveOutput(task: TaskView, { observed }: ClusterView): boolean {
  const reported = taskRecordOf(observed, task)?.state ?? task.state
  const state = compareTaskStates(reported, task.state) > 0 ? reported : task.state
  return compareTaskStates(state, 'starting') >= 0
}

const detailsOf = (task: TaskView, node: NodeId): Readonly<Record<string, string>> => ({
  'node.id': node,
  'service.id': task.serviceId,
  'task.id': task.id,
})

interface LogOutputOptions {
  /** A task with a TTY has a single stream, which Docker sends without frames. */
  readonly isRaw: boolean
  readonly timestamps: boolean
  readonly details: boolean
  /** Returns the `com.docker.swarm.*` details of a task. */
  readonly detailsOf: (task: string) => Readonly<Record<string, string>>
}

/** Writes lines in Docker's format: `[timestamp] [details] text`, one frame each. */
class LogOutput {
  readonly #res: ServerResponse
  readonly #options: LogOutputOptions
  readonly #detailsCache = new Map<string, string>()

  constructor(res: ServerResponse, options: LogOutputOptions) {
    this.#res = res
    this.#options = options
    const kind = options.isRaw ? 'raw' : 'multiplexed'
    res.writeHead(200, { 'content-type': `application/vnd.docker.${kind}-stream` })
    res.flushHeaders()
  }

  /** Resolves with false if the client has disconnected. */
  write(line: TaskLine): Promise<boolean> {
    const { timestamps, details, isRaw } = this.#options
    const prefix = `${timestamps ? `${line.at} ` : ''}${details ? `${this.#details(line)} ` : ''}`
    const message = Buffer.concat([Buffer.from(prefix), line.text])
    const stream = line.stream === 'stdout' ? 'stdout' : 'stderr'
    return writeChunk(this.#res, isRaw ? message : encodeLogFrame(stream, message))
  }

  end(): void {
    this.#res.end()
  }

  #details({ task, attributes }: TaskLine): string {
    let details = this.#detailsCache.get(task)
    if (details === undefined) {
      details = Object.entries(this.#options.detailsOf(task))
        .map(([name, value]) => `com.docker.swarm.${name}=${encodeURIComponent(value)}`)
        .join(',')
      this.#detailsCache.set(task, details)
    }
    return attributes === '' ? details : `${attributes},${details}`
  }
}
