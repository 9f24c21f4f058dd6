// Handlers for service and task logs, which merge the output of tasks on all nodes.
import { Readable } from 'node:stream'
import type { NodeId } from '#mesh/base/ids.ts'
import { encodeLogFrame } from '#model/formats/log-frames.ts'
import type { LogQuery } from '#model/container-status.ts'
import type { TaskSpec } from '#model/docker.ts'
import { nodeById } from '#model/node.ts'
import { taskRecordOf, type ClusterView } from '#model/observed.ts'
import { outputMaskOf, type OutputMask } from '#model/secrets/output-mask.ts'
import { compareTaskStates, taskById, tasksOfService, type TaskView } from '#model/task.ts'
import { isReader } from '../auth/readers.ts'
import { visibleTo } from '../server/releaser-scope.ts'
import { findRequestedService } from '../server/lookup.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import type { ApiDeps } from '../server/deps.ts'
import { queryFlag, type RequestContext } from '../server/request-context.ts'
import { closingSignal, writeChunk } from '../server/streaming.ts'
import { recallRemovedTasks, type LocatedTask } from '../services/removed-task.ts'
import { findTask, findTaskWithLog } from '../services/tasks.ts'
import { LocalLog } from './local-log.ts'
import { LogMerge } from './log-merge.ts'
import { parseLogQuery } from './log-query.ts'
import { createNote, type TaskLine } from './log-source.ts'
import { maxTasksPerRequest } from './node-logs.ts'
import { RemoteLog } from './remote-log.ts'
import { findRemovedTasks, type RemovedTasks } from './removed-tasks.ts'

/**
 * The time that a line waits for older ones. It exceeds the window that each node applies itself.
 */
const reorderWindowMs = 250
/** Tasks that start within this time are requested together. */
const batchDelayMs = 50

/** `GET /services/{id}/logs`. It includes removed tasks, and with `follow` those that start later. */
export const serviceLogs: ApiHandler<'GET /services/{}/logs'> = async (context, request) => {
  const query = parseLogQuery(request.query)
  const { id, body } = findRequestedService(await context.requestedView(request), request)
  await streamLogs(context, request, {
    query,
    removed: await findRemovedTasks(context, id, query),
    isRaw: hasTerminal(body.Spec.TaskTemplate),
    // The output on a removed node can never be read again.
    tasks: ({ catalog }) =>
      tasksOfService(catalog, id).filter(({ node }) => nodeById(catalog, node ?? '') !== undefined),
    isActive: ({ catalog }) => catalog.get('service', id) !== undefined,
  })
}

/** `GET /tasks/{id}/logs`. The task may be a removed one that the log of its service has named. */
export const taskLogs: ApiHandler<'GET /tasks/{}/logs'> = async (context, request) => {
  const query = parseLogQuery(request.query)
  const view = await context.requestedView(request)
  const isVisible = visibleTo(view.catalog, request.caller)
  // The variables of a removed task are not known, so they cannot be masked.
  const { id, body } = queryFlag(request.query, 'masked')
    ? findTask(view, request.reference, isVisible)
    : findTaskWithLog(context, view, request.reference, isVisible)
  await streamLogs(context, request, {
    query,
    removed: { tasks: recallRemovedTasks(context, id), notes: [] },
    isRaw: hasTerminal(body.Spec),
    mask: requestedMask(view, request, body.Spec),
    tasks: ({ catalog }) => [taskById(catalog, id) ?? []].flat(),
    isActive: ({ catalog }) => taskById(catalog, id)?.hasEnded === false,
  })
}

/** Returns the mask that `masked=1` asks for. A reader gets none, because a mask would confirm its guesses of a password. */
function requestedMask(
  { catalog }: ClusterView,
  { query, caller }: RequestContext,
  { ContainerSpec }: TaskSpec,
): OutputMask | undefined {
  const isMasked = queryFlag(query, 'masked') && !isReader(catalog, caller)
  return isMasked ? outputMaskOf(catalog, ContainerSpec) : undefined
}

const hasTerminal = ({ ContainerSpec }: TaskSpec): boolean => ContainerSpec.TTY === true

interface LogSelection {
  readonly query: LogQuery
  /**
   * Whether the output is sent without stream frames. A task with a TTY has a single stream, which
   * Docker sends without frames.
   */
  readonly isRaw: boolean
  readonly mask?: OutputMask | undefined
  readonly removed: RemovedTasks
  readonly tasks: (view: ClusterView) => readonly TaskView[]
  /** Whether more tasks can still appear. */
  readonly isActive: (view: ClusterView) => boolean
}

/** Writes lines in Docker's format: `[timestamp] [details] text`, one frame each. */
async function streamLogs(
  context: ApiContext,
  { caller, req, res, query }: RequestContext,
  selection: LogSelection,
): Promise<void> {
  context.streams.acquire(res)
  const reader = new LogReader(context.deps, selection, closingSignal(req, res))
  const hasTimestamps = queryFlag(query, 'timestamps')
  const hasDetails = queryFlag(query, 'details')
  // The log driver's attributes are the values of variables and labels.
  const hasAttributes = !isReader(context.localView().catalog, caller)
  const kind = selection.isRaw ? 'raw' : 'multiplexed'

  res.writeHead(200, { 'content-type': `application/vnd.docker.${kind}-stream` })
  res.flushHeaders()
  for await (const line of reader.lines()) {
    const timestamp = hasTimestamps ? `${line.at} ` : ''
    const details = hasDetails ? `${reader.detailsOf(line, hasAttributes)} ` : ''
    const text = selection.mask
      ? Buffer.from(selection.mask.apply(Buffer.from(line.text).toString()))
      : line.text
    const message = Buffer.concat([Buffer.from(timestamp + details), text])
    const stream = line.stream === 'stdout' ? 'stdout' : 'stderr'
    const chunk = selection.isRaw ? message : encodeLogFrame(stream, message)
    if (!(await writeChunk(res, chunk))) return
  }
  res.end()
}

/** Opens a log source for each selected task, on this node or another, and merges them. */
class LogReader {
  readonly #deps: ApiDeps
  readonly #selection: LogSelection
  readonly #signal: AbortSignal
  readonly #merge: LogMerge
  /** The `com.docker.swarm.*` details of each task that is being read, by task id. */
  readonly #taskDetails = new Map<string, string>()
  readonly #remoteNodes = new Set<NodeId>()

  constructor(deps: ApiDeps, selection: LogSelection, signal: AbortSignal) {
    this.#deps = deps
    this.#selection = selection
    this.#signal = signal
    this.#merge = new LogMerge(deps.clock, selection.query.follow ? reorderWindowMs : Infinity)
  }

  async *lines(): AsyncGenerator<TaskLine> {
    const { query, removed } = this.#selection
    this.#addNewTasks(query)
    this.#addTasks(removed.tasks, { ...query, follow: false })
    this.#addNotes(removed.notes)
    if (!query.follow) this.#merge.complete()
    const end = query.follow ? this.#watch() : () => {}
    try {
      yield* this.#merge.lines()
    } finally {
      end()
    }
  }

  /** Returns the log driver's attributes of a line, followed by the ids of its task. */
  detailsOf({ task, attributes }: TaskLine, hasAttributes: boolean): string {
    const details = this.#taskDetails.get(task) ?? ''
    return hasAttributes && attributes !== '' ? `${attributes},${details}` : details
  }

  /**
   * Adds tasks as they start, and reads them from their first line. Returns a function that stops.
   */
  #watch(): () => void {
    const deps = this.#deps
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
    this.#signal.addEventListener('abort', end)
    check()
    return end
  }

  /** Adds the notes about nodes that are not read. A `RemoteLog` reports its own node. */
  #addNotes(notes: RemovedTasks['notes']): void {
    for (const { task, text } of notes) {
      if (this.#remoteNodes.has(task.node)) continue
      this.#taskDetails.set(task.id, formatDetails(task))
      this.#merge.add(Readable.from([createNote(task.id, text, this.#deps.clock.nowMs())]))
    }
  }

  #addNewTasks(query: LogQuery): void {
    const view = this.#deps.view()
    const started = this.#selection.tasks(view).flatMap((task) => {
      const { id, serviceId, slot, node } = task
      return node !== null && mayHaveOutput(task, view) ? { id, serviceId, slot, node } : []
    })
    this.#addTasks(started, query)
  }

  #addTasks(tasks: readonly LocatedTask[], query: LogQuery): void {
    const byNode = new Map<NodeId, string[]>()
    for (const task of tasks) {
      if (this.#taskDetails.has(task.id)) continue
      this.#taskDetails.set(task.id, formatDetails(task))
      byNode.set(task.node, [...(byNode.get(task.node) ?? []), task.id])
    }
    for (const [node, ids] of byNode) this.#read(node, ids, query)
  }

  #read(node: NodeId, tasks: readonly string[], query: LogQuery): void {
    const deps = this.#deps
    const signal = this.#signal
    if (node === deps.node.self) {
      for (const task of tasks) {
        this.#merge.add(new LocalLog({ task, position: null }, query, deps).read(signal))
      }
      return
    }
    this.#remoteNodes.add(node)
    const name = nodeById(deps.view().catalog, node)?.name ?? node
    for (let at = 0; at < tasks.length; at += maxTasksPerRequest) {
      const batch = tasks.slice(at, at + maxTasksPerRequest)
      this.#merge.add(new RemoteLog({ node, name, tasks: batch, query, signal }, deps).read())
    }
  }
}

/** Whether a task has reached the state `starting`, before which it has no output. */
function mayHaveOutput(task: TaskView, { observed }: ClusterView): boolean {
  const reported = taskRecordOf(observed, task)?.state ?? task.state
  const state = compareTaskStates(reported, task.state) > 0 ? reported : task.state
  return compareTaskStates(state, 'starting') >= 0
}

const formatDetails = ({ node, serviceId: service, id: task }: LocatedTask): string =>
  Object.entries({ node, service, task })
    .map(([kind, id]) => `com.docker.swarm.${kind}.id=${encodeURIComponent(id)}`)
    .join(',')
