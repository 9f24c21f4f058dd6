import type { NodeId } from '#mesh/base/ids.ts'
import { SeededRandom, type Random } from '#mesh/base/random.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { Allocator } from '../allocator/allocator.ts'
import type { Task } from '#model/docker.ts'
import { RestrictedServices } from '#model/calls/enforcement.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { NodeView } from '#model/node.ts'
import { presenceOf, type Observed } from '#model/observed.ts'
import { newestFirst, type TaskView } from '#model/task.ts'
import type { ClusterLoad } from './cluster-load.ts'
import {
  explain,
  explainVolume,
  formatPendingError,
  type Explanation,
  type NodeRejection,
  pendingCauseOf,
} from './explain.ts'
import {
  claimOnNode,
  filters,
  notReady,
  type Candidate,
  type DataPlacement,
  type Filter,
  type FilterRejection,
  type TaskRequirements,
} from './filters.ts'
import { NodeInfo } from './node-info.ts'
import { hasDiskPressure, isFailingOn, NodeRanking, rankOf } from './node-ranking.ts'
import { applySpreadPreferences } from './spread.ts'

/** A pass stops assigning after it has compared this many nodes one by one, to bound its time. */
const maxComparedNodes = 30_000

/** The state that the scheduler reads and edits. The orchestrator's `ChangeSet` implements it. */
export interface SchedulerStore {
  readonly nowMs: number
  /** `nowMs` as RFC 3339. */
  readonly timestamp: string
  readonly random: Random
  readonly catalog: CatalogReader
  readonly observed: Observed
  readonly allocator: Allocator
  /** The load of every node, including the edits made through this store. */
  readonly load: ClusterLoad
  nodes(): readonly NodeView[]
  node(id: NodeId): NodeView | undefined
  tasks(): readonly TaskView[]
  task(id: string): TaskView | undefined
  tasksOf(serviceId: string): readonly TaskView[]
  patchTask(task: TaskView, patch: Partial<Task>): TaskView
  /** Returns where the task's volumes and bind mounts let it run, or null if on any node. */
  placeData(task: TaskView): DataPlacement | null
  /** Makes the node the home of the task's kept volumes that have none, and returns all their ids. */
  bindVolumes(task: TaskView, node: NodeId): readonly string[]
}

/** The node for a task, or why there is none. */
export type NodeSelection =
  /** The chosen node. With `startsAfter`, the task fits only once that task has terminated. */
  | { readonly kind: 'node'; readonly node: NodeId; readonly startsAfter?: TaskView }
  | { readonly kind: 'none'; readonly explanation: Explanation }

/**
 * Assigns tasks to nodes: filters the nodes, applies spread preferences, and picks the least
 * loaded. One instance serves one pass.
 */
export class Scheduler {
  readonly #store: SchedulerStore
  readonly #seed: number
  readonly #restricted: RestrictedServices
  readonly #outgoing = new Map<NodeId, Map<string, number>>()
  #assignments = 0
  #comparedNodes = 0

  constructor(store: SchedulerStore) {
    this.#store = store
    this.#restricted = new RestrictedServices(store.catalog)
    this.#seed = store.random.below(2 ** 32)
  }

  /** Whether the pass has used up its time, so that unassigned tasks may remain. */
  get isExhausted(): boolean {
    return this.#comparedNodes >= maxComparedNodes
  }

  /** Selects the best node without assigning anything. Ties break at random. */
  selectNode(requirements: TaskRequirements): NodeSelection {
    const { wait, home, preferred = [], avoided, stackNodes = [] } = requirements.data ?? {}
    const { nodeCount } = this.#store.load
    if (wait !== undefined) {
      return { kind: 'none', explanation: explainVolume({ filter: 'volume', ...wait }, nodeCount) }
    }
    if (home !== undefined) {
      const rejection = this.checkNode(home.node, requirements)
      if (rejection === null) return { kind: 'node', node: home.node }
      return { kind: 'none', explanation: explainVolume(atHome(home, rejection), nodeCount) }
    }

    const all = this.#store.nodes().flatMap(({ id }) => this.#candidate(id) ?? [])
    const rejections: NodeRejection[] = []
    const eligible: Candidate[] = []
    for (const candidate of all) {
      const rejection = runFilters(candidate, requirements, filters)
      if (rejection === null) eligible.push(candidate)
      else rejections.push(rejection)
    }

    // Prefer the nodes that have the task's data.
    const isSound = ({ info }: Candidate) => !isFailingOn(info, requirements, this.#store.nowMs)
    const withData = eligible.filter((one) => preferred.includes(one.node.id) && isSound(one))
    const suited = withData.length > 0 ? withData : eligible
    // Before the spread preferences, which would choose a branch that has only nodes under pressure.
    const withSpace = suited.filter((one) => !hasDiskPressure(one))
    const usable = withSpace.some(isSound) ? withSpace : suited
    const withStack = usable.filter((one) => stackNodes.includes(one.node.id))
    const together = withStack.some(isSound) ? withStack : usable
    const apart = together.filter((one) => avoided?.has(one.node.id) !== true)
    const candidates = apart.some(isSound) ? apart : together
    const spread = applySpreadPreferences(candidates, requirements, all)

    const ranks = spread.map((one) => rankOf(one, requirements, this.#store.nowMs))
    const lowest = Math.min(...ranks)
    const best = spread.filter((_, at) => ranks[at] === lowest)
    const chosen = best[this.#tieBreaker().below(Math.max(1, best.length))]
    if (chosen === undefined) return { kind: 'none', explanation: explain(rejections) }

    // Only a success counts, so that tasks which fit nowhere cannot keep others from their turn.
    this.#comparedNodes += all.length
    return { kind: 'node', node: chosen.node.id }
  }

  /** Whether a task fits any node. */
  fitsAnyNode(requirements: TaskRequirements): boolean {
    return this.#store.nodes().some(({ id }) => this.checkNode(id, requirements) === null)
  }

  /**
   * Returns a function that selects a node for each of a series of tasks like `task`. They must
   * replace no task, and each must be assigned before the next call.
   */
  selectNodesLike({ serviceId, spec }: TaskView): () => NodeSelection {
    const { load, observed, nowMs } = this.#store
    const requirements = { serviceId, spec, slot: -1 }
    const ranking = new NodeRanking(load, {
      rank: (node) => {
        const record = observed.nodes.get(node)
        const outgoing = this.#outgoing.get(node)
        return rankOf({ info: load.infoOf(node), record, outgoing }, requirements, nowMs)
      },
      fits: (node) => this.checkNode(node, requirements) === null,
      random: this.#tieBreaker(),
    })
    let failure: NodeSelection | undefined
    return () => {
      if (failure !== undefined) return failure
      const node = spec.spreadDescriptors.length === 0 ? ranking.next() : null
      if (node !== null) return { kind: 'node', node }
      const selection = this.selectNode(requirements)
      if (selection.kind === 'none') failure = selection
      return selection
    }
  }

  /**
   * Returns the random source for a choice between equal nodes. Its seed changes only with an
   * assignment, so a choice does not depend on how many selections without one preceded it.
   */
  #tieBreaker(): Random {
    return new SeededRandom(this.#seed + this.#assignments)
  }

  /**
   * Selects a node for a task of a replicated service. A start-first successor that fits nowhere
   * beside its predecessor falls back to stop-first, unless another slot is about to free capacity.
   */
  selectNodeFor(
    task: TaskView,
    data: DataPlacement | null = this.#store.placeData(task),
  ): NodeSelection {
    const { serviceId, spec, slot } = task
    // A task that may already start no longer waits for its predecessor, which can reappear when a
    // lost node returns.
    const isWaiting = task.desired === 'ready'
    const replaces = isWaiting ? this.#store.task(task.body.StartsAfter ?? '') : undefined
    const selection = this.selectNode({ serviceId, spec, slot, replaces, data })
    if (selection.kind === 'node' || replaces !== undefined || task.body.IsUpdate !== true) {
      return selection
    }
    // A canary never takes the place of a stable task.
    if (task.body.Canary !== undefined) return selection
    const live = this.#store.tasksOf(serviceId).filter((other) => this.#isLive(other))
    const old = live.find((other) => other.slot === slot && other.isRunnable)
    if (old === undefined || willFreeCapacity(live)) return selection
    const stopFirst = this.selectNode({ serviceId, spec, slot, replaces: old, data })
    return stopFirst.kind === 'node' ? { ...stopFirst, startsAfter: old } : selection
  }

  #isLive({ node, hasEnded }: TaskView): boolean {
    return !hasEnded && node !== null && this.#candidate(node)?.presence === 'alive'
  }

  /** Returns why a task does not fit on this node, or null if it does. */
  checkNode(node: NodeId, requirements: TaskRequirements): NodeRejection | null {
    const candidate = this.#candidate(node)
    if (candidate === undefined) return { filter: 'readiness', ...notReady('removed') }
    const rejection = runFilters(candidate, requirements, filters)
    const mayRestart = requirements.slot === 0 && rejection?.filter === 'disk'
    return mayRestart && this.#isRestartOn(node, requirements) ? null : rejection
  }

  /** For a task that fits nowhere: selects the node of its predecessor, if only its disk is full. */
  selectForRestart(task: TaskView): NodeSelection | null {
    const requirements = { ...task, data: this.#store.placeData(task) }
    const node = this.#store
      .nodes()
      .find(
        ({ id }) =>
          this.#isRestartOn(id, task) && this.checkNode(id, requirements)?.filter === 'disk',
      )
    return node === undefined ? null : { kind: 'node', node: node.id }
  }

  /** Whether a node with a full disk ran this slot last, and nothing else is to run it now. */
  #isRestartOn(node: NodeId, { serviceId, slot }: TaskRequirements): boolean {
    if (this.#store.observed.nodes.get(node)?.diskFault?.kind !== 'full') return false
    const assigned = this.#store
      .tasksOf(serviceId)
      .filter((task) => task.slot === slot && (slot > 0 ? task.node !== null : task.node === node))
    return newestFirst(assigned)[0]?.node === node && !assigned.some((task) => task.isRunnable)
  }

  /** Assigns a task to a node that passed the filters, with its addresses, and adds it to the load. */
  assign(task: TaskView, node: NodeId): TaskView {
    const Addresses = task.spec.overlayIds.map((id) =>
      this.#store.allocator.allocateTaskAddress(id),
    )
    const KeptVolumes = this.#store.bindVolumes(task, node)
    const assigned = this.#store.patchTask(task, {
      NodeID: node,
      ...(task.state === 'pending' && { AssignedAt: this.#store.timestamp }),
      ...(KeptVolumes.length > 0 && { KeptVolumes }),
      ...this.#claimGenericResources(task, node),
      ...(Addresses.length > 0 && { Addresses }),
      Generation: this.#store.catalog.index + 1,
      Status: {
        Timestamp: this.#store.timestamp,
        State: 'assigned',
        Message: 'assigned to a node',
      },
    })
    this.#assignments++
    return assigned
  }

  /**
   * Leaves the older of a slot's two runnable tasks out of the spread, if they are on different
   * nodes.
   */
  discountOutgoing(tasks: readonly TaskView[]): void {
    if (tasks.length !== 2) return
    const [successor, old] = newestFirst(tasks.flatMap(({ id }) => this.#store.task(id) ?? []))
    if (!successor?.node || !old?.node || old.node === successor.node) return
    const counts = this.#outgoing.getOrInsertComputed(old.node, () => new Map())
    counts.set(old.serviceId, (counts.get(old.serviceId) ?? 0) + 1)
  }

  #claimGenericResources({ id, spec }: TaskView, node: NodeId): Pick<Task, 'GenericResources'> {
    if (spec.genericResources.size === 0) return {}
    const candidate = this.#candidate(node)
    const task = this.#store.task(id)
    if (candidate === undefined) return {}
    const predecessor = task?.desired === 'ready' ? task.body.StartsAfter : undefined
    const claim = claimOnNode(candidate, spec, this.#store.task(predecessor ?? ''))
    return claim.kind === 'claimed' ? { GenericResources: claim.resources } : {}
  }

  #candidate(id: NodeId): Candidate | undefined {
    const { allocator, load, observed } = this.#store
    const node = this.#store.node(id)
    if (node === undefined) return undefined
    const presence = presenceOf(observed, id)
    const record = observed.nodes.get(id)
    const isFollowing = observed.contacts.get(id)?.isFollowing !== false
    const outgoing = this.#outgoing.get(id)
    const restricted = this.#restricted
    return {
      node,
      presence,
      record,
      isFollowing,
      outgoing,
      info: load.infoOf(id),
      allocator,
      restricted,
    }
  }
}

/** Says why the home of a volume cannot take its task. */
function atHome(home: FilterRejection, rejection: NodeRejection): NodeRejection {
  const { filter, reason, hint, isNodeState, isRoutine } = rejection
  return {
    filter,
    reason: `${home.reason}${isNodeState ? ', which is' : ':'} ${reason}`,
    hint: isRoutine ? hint : `${home.hint}; or ${hint}`,
    volumes: [home, rejection].flatMap(({ volumes = [] }) => volumes),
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
 * Assigns the unassigned runnable tasks, oldest first, and marks those that fit nowhere as pending.
 *
 * @param onPending - Receives each task that fits nowhere.
 */
export function scheduleTasks(
  store: SchedulerStore,
  scheduler: Scheduler,
  onPending: (task: TaskView, explanation: Explanation) => void,
): void {
  const tasks = store.tasks().filter((task) => task.isRunnable)
  const unassigned = tasks.filter((task) => task.node === null)
  if (unassigned.length === 0) return

  // A task whose successor is on another node no longer counts in the spread.
  const slotsByService = new Map<string, Map<number, TaskView[]>>()
  const tasksInSlot = ({ serviceId, slot }: TaskView): TaskView[] =>
    slotsByService.getOrInsertComputed(serviceId, () => new Map()).getOrInsert(slot, [])
  for (const task of tasks) tasksInSlot(task).push(task)
  for (const slots of slotsByService.values()) {
    for (const [slot, inSlot] of slots) if (slot > 0) scheduler.discountOutgoing(inSlot)
  }

  const select = seriesSelector(store, scheduler, tasksInSlot)
  for (const task of unassigned.sort((left, right) => left.createdAtMs - right.createdAtMs)) {
    if (scheduler.isExhausted) return
    const best = select(task)
    const isDiskLimited = best.kind === 'none' && best.explanation.lines.at(-1)?.filter === 'disk'
    const selection = (isDiskLimited ? scheduler.selectForRestart(task) : null) ?? best
    if (selection.kind === 'node') {
      const StartsAfter = selection.startsAfter?.id
      if (StartsAfter !== undefined) store.patchTask(task, { StartsAfter, DesiredState: 'ready' })
      scheduler.assign(task, selection.node)
      scheduler.discountOutgoing(tasksInSlot(task))
      continue
    }

    markPending(store, task, selection.explanation)
    onPending(task, selection.explanation)
  }
}

/**
 * Returns a function that selects the node for a task. Successive tasks with one spec share a
 * ranking of the nodes, if each has its slot to itself.
 */
function seriesSelector(
  store: SchedulerStore,
  scheduler: Scheduler,
  tasksInSlot: (task: TaskView) => readonly TaskView[],
): (task: TaskView) => NodeSelection {
  let series: { readonly first: TaskView; readonly next: () => NodeSelection } | null = null
  return (task) => {
    const isAlone = tasksInSlot(task).length === 1
    const data = store.placeData(task)
    if (!isAlone || task.body.StartsAfter !== undefined || data !== null) {
      series = null
      return scheduler.selectNodeFor(task, data)
    }
    if (series === null || !hasSameRequirements(series.first, task)) {
      series = { first: task, next: scheduler.selectNodesLike(task) }
    }
    return series.next()
  }
}

const hasSameRequirements = (left: TaskView, right: TaskView): boolean =>
  left.serviceId === right.serviceId &&
  jsonEqual(left.body.Spec, right.body.Spec) &&
  jsonEqual(left.body.HostPorts, right.body.HostPorts)

function markPending(store: SchedulerStore, task: TaskView, explanation: Explanation): void {
  const err = formatPendingError(explanation)
  const { State, Timestamp, Err } = task.body.Status
  if (State === 'pending' && Err === err) return
  const since = State === 'pending' ? Timestamp : store.timestamp
  const Cause = pendingCauseOf(explanation)
  store.patchTask(task, {
    Status: {
      Timestamp: since,
      State: 'pending',
      Message: 'waiting for a node',
      Err: err,
      ...(Cause && { Cause }),
    },
  })
}

/** Runs only the filters that ignore a node's health and load. Returns null if the node passes. */
export function checkStaticFilters(
  node: NodeView,
  requirements: TaskRequirements,
): NodeRejection | null {
  const healthy = { presence: 'alive', record: undefined, isFollowing: true } as const
  return runFilters({ node, ...healthy, info: idleNode }, requirements, staticFilters)
}

const idleNode = new NodeInfo()
const staticFilters = filters.filter((filter) => filter.isStatic)

function runFilters(
  candidate: Candidate,
  requirements: TaskRequirements,
  pipeline: readonly Filter[],
): NodeRejection | null {
  for (const filter of pipeline) {
    const rejection = filter.check(candidate, requirements)
    if (rejection !== null) return { filter: filter.name, ...rejection }
  }
  return null
}
