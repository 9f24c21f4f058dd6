import type { NodeId } from '../../mesh/base/ids.ts'
import type { Random } from '../../mesh/base/random.ts'
import type { Allocator } from '../allocator/allocator.ts'
import { formatRfc3339 } from '../formats/rfc3339.ts'
import type { Task } from '../model/docker.ts'
import type { NodeView } from '../model/node.ts'
import { presenceOf, type Observed } from '../model/observed.ts'
import type { TaskView } from '../model/task.ts'
import { explain, formatPendingError, type Explanation, type NodeRejection } from './explain.ts'
import {
  claimOnNode,
  filters,
  type Candidate,
  type Filter,
  type TaskRequirements,
} from './filters.ts'
import { NodeInfo } from './node-info.ts'
import { applySpreadPreferences } from './spread.ts'

/**
 * A node on which a service failed this often within five minutes is chosen last for that service.
 */
const maxRecentFailures = 5

/** The state that the scheduler reads and edits. The orchestrator's `ChangeSet` implements it. */
export interface SchedulerStore {
  readonly nowMs: number
  readonly random: Random
  readonly catalog: { readonly index: number }
  readonly allocator: Allocator
  nodes(): NodeView[]
  tasks(): TaskView[]
  task(id: string): TaskView | undefined
  tasksOf(serviceId: string): TaskView[]
  patchTask(task: TaskView, patch: Partial<Task>): TaskView
}

/** The node for a task, or why there is none. */
export type NodeSelection =
  /** With `startsAfter`, the task fits only once that task has terminated. */
  | { readonly kind: 'node'; readonly node: NodeId; readonly startsAfter?: TaskView }
  | { readonly kind: 'none'; readonly explanation: Explanation }

/**
 * Assigns tasks to nodes: filters the nodes, applies spread preferences, and picks the least
 * loaded. One instance serves one pass. It computes each node's load once and updates it on each
 * assignment.
 */
export class Scheduler {
  readonly #store: SchedulerStore
  readonly #candidates: ReadonlyMap<NodeId, Candidate>

  constructor(store: SchedulerStore, observed: Observed) {
    this.#store = store
    const { allocator } = store
    this.#candidates = new Map(
      store.nodes().map((node) => {
        const presence = presenceOf(observed, node.id)
        const record = observed.nodes.get(node.id)
        const isFollowing = observed.contacts.get(node.id)?.isFollowing !== false
        return [node.id, { node, presence, record, isFollowing, info: new NodeInfo(), allocator }]
      }),
    )
    for (const task of store.tasks()) this.#addLoad(task)
  }

  /** Selects the best node without assigning anything. */
  selectNode(requirements: TaskRequirements): NodeSelection {
    const rejections: NodeRejection[] = []
    const eligible: Candidate[] = []
    for (const candidate of this.#candidates.values()) {
      const rejection = runFilters(candidate, requirements, filters)
      if (rejection === null) eligible.push(candidate)
      else rejections.push(rejection)
    }
    const spread = applySpreadPreferences(eligible, requirements, [...this.#candidates.values()])
    const best = leastLoaded(spread, requirements, this.#store.random)
    if (best !== null) return { kind: 'node', node: best.node.id }
    return { kind: 'none', explanation: explain(rejections) }
  }

  /**
   * Selects a node for a task of a replicated service. A start-first successor that fits nowhere
   * beside its predecessor falls back to stop-first, unless another slot is about to free capacity.
   */
  selectNodeFor(task: TaskView): NodeSelection {
    const { serviceId, spec, slot } = task
    // A task that may already start no longer waits for its predecessor, which can reappear when a
    // lost node returns.
    const isWaiting = task.desired === 'ready'
    const replaces = isWaiting ? this.#store.task(task.body.StartsAfter ?? '') : undefined
    const selection = this.selectNode({ serviceId, spec, slot, replaces })
    if (selection.kind === 'node' || replaces !== undefined || task.body.IsUpdate !== true)
      return selection
    const live = this.#store.tasksOf(serviceId).filter((other) => this.#isLive(other))
    const old = live.find((other) => other.slot === slot && other.isRunnable)
    if (old === undefined || willFreeCapacity(live)) return selection
    const stopFirst = this.selectNode({ serviceId, spec, slot, replaces: old })
    return stopFirst.kind === 'node' ? { ...stopFirst, startsAfter: old } : selection
  }

  #isLive({ node, hasEnded }: TaskView): boolean {
    return !hasEnded && node !== null && this.#candidates.get(node)?.presence === 'alive'
  }

  /** Returns why a task does not fit on this node, or null if it does. */
  checkNode(node: NodeId, requirements: TaskRequirements): NodeRejection | null {
    const candidate = this.#candidates.get(node)
    if (candidate === undefined) return { filter: 'readiness', reason: 'removed' }
    return runFilters(candidate, requirements, filters)
  }

  /** Assigns a task to a node that passed the filters, with its addresses, and adds it to the load. */
  assign(task: TaskView, node: NodeId): TaskView {
    const Addresses = task.spec.overlayIds.map((id) =>
      this.#store.allocator.allocateTaskAddress(id),
    )
    const assigned = this.#store.patchTask(task, {
      NodeID: node,
      ...this.#claimGenericResources(task, node),
      ...(Addresses.length > 0 && { Addresses }),
      Generation: this.#store.catalog.index + 1,
      Status: {
        Timestamp: formatRfc3339(this.#store.nowMs),
        State: 'assigned',
        Message: 'assigned to a node',
      },
    })
    this.#addLoad(assigned)
    return assigned
  }

  #claimGenericResources({ id, spec }: TaskView, node: NodeId): Pick<Task, 'GenericResources'> {
    const [candidate, task] = [this.#candidates.get(node), this.#store.task(id)]
    if (candidate === undefined || spec.genericResources.size === 0) return {}
    const predecessor = task?.desired === 'ready' ? task.body.StartsAfter : undefined
    const claim = claimOnNode(candidate, spec, this.#store.task(predecessor ?? ''))
    return claim.kind === 'claimed' ? { GenericResources: claim.resources } : {}
  }

  #addLoad(task: TaskView): void {
    if (task.node !== null) this.#candidates.get(task.node)?.info.add(task, this.#store.nowMs)
  }
}

/** Whether a task is stopping, or will be when its start-first successor runs. */
function willFreeCapacity(live: readonly TaskView[]): boolean {
  const replaced = new Set(live.map((task) => task.body.StartsAfter))
  const remaining = live.filter((task) => !replaced.has(task.id))
  return (
    remaining.some((task) => !task.isRunnable) ||
    new Set(remaining.map(({ slot }) => slot)).size < remaining.length
  )
}

/**
 * Assigns every unassigned runnable task, and marks those that fit nowhere as pending.
 *
 * @returns The explanations for pending tasks, by task id and by service id.
 */
export function scheduleTasks(
  store: SchedulerStore,
  scheduler: Scheduler,
): Map<string, Explanation> {
  const explanations = new Map<string, Explanation>()
  for (const task of store.tasks()) {
    if (task.node !== null || !task.isRunnable) continue
    const selection = scheduler.selectNodeFor(task)
    if (selection.kind === 'node') {
      const StartsAfter = selection.startsAfter?.id
      if (StartsAfter !== undefined) store.patchTask(task, { StartsAfter, DesiredState: 'ready' })
      scheduler.assign(task, selection.node)
      continue
    }
    markPending(store, task, formatPendingError(selection.explanation))
    explanations.set(task.id, selection.explanation)
    explanations.set(task.serviceId, selection.explanation)
  }
  return explanations
}

function markPending(store: SchedulerStore, task: TaskView, err: string): void {
  const { State, Timestamp, Err } = task.body.Status
  if (State === 'pending' && Err === err) return
  const since = State === 'pending' ? Timestamp : formatRfc3339(store.nowMs)
  store.patchTask(task, {
    Status: { Timestamp: since, State: 'pending', Message: 'waiting for a node', Err: err },
  })
}

/** Runs only the filters that ignore a node's health and load. Returns null if the node passes. */
export function checkStaticFilters(
  node: NodeView,
  requirements: TaskRequirements,
): NodeRejection | null {
  const healthy = { presence: 'alive', record: undefined, isFollowing: true } as const
  return runFilters({ node, ...healthy, info: new NodeInfo() }, requirements, staticFilters)
}

const staticFilters = filters.filter((filter) => filter.isStatic)

function runFilters(
  candidate: Candidate,
  requirements: TaskRequirements,
  pipeline: readonly Filter[],
): NodeRejection | null {
  for (const filter of pipeline) {
    const reason = filter.check(candidate, requirements)
    if (reason !== null) return { filter: filter.name, reason }
  }
  return null
}

/**
 * Swarm's spread strategy: fewest tasks of the service, then fewest overall. Ties break at random.
 */
function leastLoaded(
  candidates: readonly Candidate[],
  requirements: TaskRequirements,
  random: Random,
): Candidate | null {
  let best: Candidate[] = []
  for (const candidate of candidates) {
    const order = best[0] === undefined ? -1 : compareLoad(candidate, best[0], requirements)
    if (order < 0) best = [candidate]
    else if (order === 0) best.push(candidate)
  }
  return best.length === 0 ? null : (best[random.below(best.length)] ?? null)
}

function compareLoad(left: Candidate, right: Candidate, requirements: TaskRequirements): number {
  const { serviceId, slot, replaces } = requirements
  const failingRank = ({ info }: Candidate): number =>
    Number(info.failureCount(serviceId) >= maxRecentFailures)
  return (
    failingRank(left) - failingRank(right) ||
    left.info.slotCount(serviceId, slot) - right.info.slotCount(serviceId, slot) ||
    left.info.runnableWithout(replaces) - right.info.runnableWithout(replaces)
  )
}
