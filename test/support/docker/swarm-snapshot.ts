import type { ApiNode, ApiService, ApiTask } from '#model/responses/objects.ts'
import type { ServiceSpec } from '#model/docker.ts'

/** What an operator sees of one service, without ids, times and random choices. */
export interface ServiceSnapshot {
  /** Running tasks per node. */
  readonly placed: string
  /** Runnable tasks: slot, state, and the reason if they are pending. */
  readonly live: string
  /** Other tasks: slot, state, desired state, and how they ended. */
  readonly ended: string
  /** The container versions of the runnable tasks. */
  readonly versions: string
  readonly update: string
  readonly updateMessage: string
  readonly spec: string
  readonly previous: string
}

/** How exactly to compare. A scenario lowers it to hide the scheduler's random choices. */
export interface Precision {
  /** How to compare the number of tasks per node. The default is `unnamed`. */
  readonly placed?: 'by name' | 'unnamed' | 'in total'
  /** Whether to include the slot or node of each task. The default is true. */
  readonly slots?: boolean
}

/** The API responses from which a snapshot is built. */
export interface ServiceResponses {
  readonly service: ApiService
  readonly tasks: readonly ApiTask[]
  readonly nodes: readonly ApiNode[]
}

/** Swarm stops the task of a lost node at once. meshd marks it, and stops it once a successor runs. */
export const asSwarmWouldShow = (task: ApiTask): ApiTask =>
  task.IsLost === true && isLive(task)
    ? { ...task, DesiredState: 'shutdown', Status: { ...task.Status, Err: '' } }
    : task

/** Reduces API responses to strings that are comparable between Swarm and meshd. */
export function takeSnapshot(
  { service, tasks, nodes }: ServiceResponses,
  precision: Precision,
): ServiceSnapshot {
  const names = new Map(nodes.map((node) => [node.ID, node.Description.Hostname]))
  const slotLabelOf = (task: ApiTask): string => {
    if (precision.slots === false) return ''
    return `${task.Slot ?? names.get(task.NodeID ?? '') ?? '?'} `
  }
  const live = tasks.filter(isLive)
  const ended = tasks.filter((task) => !isLive(task))
  const { UpdateStatus: status, Spec, PreviousSpec } = service
  return {
    placed: placement(live.filter(isRunning), names, precision),
    live: formatCounts(live.map((task) => slotLabelOf(task) + stateOf(task))),
    ended: formatCounts(ended.map((task) => slotLabelOf(task) + endOf(task))),
    versions: formatCounts(live.map((task) => versionOf(task.Spec))),
    update: status?.State ?? 'none',
    updateMessage: normalizeUpdateMessage(status?.Message ?? ''),
    spec: describe(Spec),
    previous: PreviousSpec == null ? 'none' : describe(PreviousSpec),
  }
}

/**
 * Whether the service will still change by itself. A pending task may stay pending forever, and a
 * task that is stopping on a down node keeps its state. A runnable task on a down node will move.
 */
export function isChanging({ service, tasks, nodes }: ServiceResponses): boolean {
  if (/^(updating|rollback_started)$/.test(service.UpdateStatus?.State ?? '')) return true
  const down = new Set(nodes.filter((node) => node.Status.State === 'down').map(({ ID }) => ID))
  const isDown = ({ NodeID = '' }: ApiTask): boolean => down.has(NodeID)
  return tasks.some((task) =>
    isLive(task) ? isInTransition(task) || isDown(task) : isStopping(task) && !isDown(task),
  )
}

const terminalStates = new Set(['complete', 'shutdown', 'failed', 'rejected', 'remove', 'orphaned'])
const hasEnded = ({ Status }: ApiTask): boolean => terminalStates.has(Status.State)
const isLive = (task: ApiTask): boolean =>
  !hasEnded(task) && (task.DesiredState === 'running' || task.DesiredState === 'ready')
const isRunning = ({ Status }: ApiTask): boolean => Status.State === 'running'
const isStopping = (task: ApiTask): boolean => task.NodeID !== undefined && !hasEnded(task)
const isInTransition = (task: ApiTask): boolean =>
  task.DesiredState === 'ready' || !(isRunning(task) || task.Status.State === 'pending')

function placement(
  running: readonly ApiTask[],
  names: ReadonlyMap<string, string>,
  { placed = 'unnamed' }: Precision,
): string {
  if (placed === 'in total') return String(running.length)
  const counts = new Map<string, number>()
  for (const { NodeID = '' } of running) counts.set(NodeID, (counts.get(NodeID) ?? 0) + 1)
  if (placed === 'by name') {
    return formatList([...counts].map(([id, count]) => `${names.get(id)}=${count}`))
  }
  return [...counts.values()].sort((left, right) => right - left).join(' ')
}

function stateOf({ Status, DesiredState }: ApiTask): string {
  const desired = DesiredState === 'running' ? '' : `/${DesiredState}`
  const error = Status.Err ?? ''
  return `${Status.State}${desired}${error === '' ? '' : ` (${normalizePending(error)})`}`
}

const endOf = ({ Status, DesiredState }: ApiTask): string =>
  `${Status.State}/${DesiredState} (${normalizeEnd(Status.Err ?? '', Status.Message ?? '')})`

function normalizeEnd(error: string, message: string): string {
  const exit = /non-zero exit \((\d+)\)/.exec(error)
  if (exit !== null) return `exit ${exit[1]}`
  return error === '' ? message : error
}

/**
 * Normalises a scheduling error to sorted reasons with node counts. Swarm gives no count for max
 * replicas.
 */
function normalizePending(text: string): string {
  const nodesOf = new Map<string, number>()
  for (const reason of (/\((.*)\)$/s.exec(text)?.[1] ?? text).split('; ')) {
    const [meaning = reason] = reasons.find(([, pattern]) => pattern.test(reason)) ?? []
    const nodes = Number(/(\d+) nodes?/.exec(reason)?.[1] ?? 0)
    nodesOf.set(meaning, (nodesOf.get(meaning) ?? 0) + nodes)
  }
  return formatList(
    [...nodesOf].map(([meaning, nodes]) =>
      meaning === 'max replicas' ? meaning : `${meaning}: ${nodes}`,
    ),
  )
}

const reasons: readonly (readonly [string, RegExp])[] = [
  ['constraint', /constraint/],
  ['resources', /insufficient/],
  ['max replicas', /max replicas/],
  ['unavailable', /not available|drained|paused|down/],
]

/** Replaces the task id in an update message. */
function normalizeUpdateMessage(message: string): string {
  return message.replaceAll(/task [a-z0-9]{20,}( \([^)]*\))?/g, 'task X')
}

const versionOf = (template: ApiTask['Spec']): string => {
  const { Env = [] } = template.ContainerSpec as { readonly Env?: readonly string[] }
  return Env.find((line) => line.startsWith('V=')) ?? 'V=?'
}

function describe({ TaskTemplate, Mode }: ServiceSpec): string {
  const size = Mode?.Replicated === undefined ? 'global' : `x${Mode.Replicated.Replicas ?? 1}`
  return `${versionOf(TaskTemplate)} ${size}`
}

const formatList = (lines: readonly string[]): string => lines.toSorted().join(', ')

function formatCounts(lines: readonly string[]): string {
  const counts = new Map<string, number>()
  for (const line of lines) counts.set(line, (counts.get(line) ?? 0) + 1)
  return formatList([...counts].map(([line, count]) => (count === 1 ? line : `${line} x${count}`)))
}
