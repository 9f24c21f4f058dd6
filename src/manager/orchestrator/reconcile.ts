import { isInFuture } from '#mesh/base/clock.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { reconcileVirtualIps, releaseAddresses } from '../allocator/reconcile-addresses.ts'
import { clusterOf, defaultTaskHistoryLimit } from '#model/cluster/cluster.ts'
import type { ClusterView } from '#model/observed.ts'
import { heldVersionsOf } from '#model/releases/held-specs.ts'
import { deleteUnusedVersions } from '#model/secrets/unused-versions.ts'
import { serviceById } from '#model/service.ts'
import { tasksByService, type TaskView } from '#model/task.ts'
import { reviewTasks } from '../homes/bind-tasks.ts'
import { followRecords } from '../homes/follow-records.ts'
import { releaseUnusedHomes } from '../homes/first-home.ts'
import { endUnusedSurveys } from '../homes/survey.ts'
import { ClusterLoad } from '../scheduler/cluster-load.ts'
import type { Explanation } from '../scheduler/explain.ts'
import { Scheduler, scheduleTasks } from '../scheduler/scheduler.ts'
import { advanceTransfers } from '../transfers/advance.ts'
import { drainVolumes } from '../transfers/drain.ts'
import { syncBaselines } from './baselines.ts'
import { ChangeSet } from './change-set.ts'
import { enforcePlacement, moveUnstartedTasks } from './constraint-enforcer.ts'
import { correctFutureTimes } from './future-times.ts'
import { reconcileGlobal } from './global.ts'
import { listOrphanedOneOffs, removeAbandonedOneOffs } from './jobs/one-offs.ts'
import { reconcileJob } from './jobs/reconcile-job.ts'
import { findLostTasks, settleLostTasks, type LeaderState } from './lost-nodes.ts'
import { updateNodes } from './node-status.ts'
import { releaseHeldRoutes } from './held-routes.ts'
import { markLongRunning } from './long-running.ts'
import { markOldVersions } from './old-versions.ts'
import { DirtyTracker } from './queue/dirty-tracker.ts'
import { reconcileReplicated } from './replicated.ts'
import { startDelayedTasks } from './restart.ts'
import { syncProbeRequests } from './probe-requests.ts'
import { awaitsDependents, markDelayedStops } from './stop-order.ts'
import { syncIngressPorts } from './task-dirty.ts'
import { removeTask, stopTask } from './task-lifecycle.ts'
import { reapTasks } from './task-reaper.ts'
import { adoptObservedStatus } from './task-status.ts'
import { keepAnonymousVolumes } from './anonymous-volumes.ts'
import { advanceRestorePoints, includeRestorePoints } from './restore-points/advance.ts'
import { includeDeploys, noteOutcomes } from './deploys/advance.ts'
import {
  advanceReleases,
  deleteRemovedStacks,
  includeReleases,
  takeBackReleases,
} from './releases/advance.ts'
import { isHeldByDeploy } from './deploys/gates.ts'
import { isSuspended } from './restore-points/gates.ts'

/** Everything that a pass depends on. */
export interface ReconcileInput {
  readonly view: ClusterView
  /** The leader's wall clock. */
  readonly nowMs: number
  readonly random: Random
  readonly state: LeaderState
}

/** The outcome of one pass. */
export interface ReconcileResult {
  /** One transaction. Empty if the cluster has converged. */
  readonly changes: readonly Change[]
  /** When to run the next pass even if nothing changes. Null if no timer is pending. */
  readonly requeueAtMs: number | null
  readonly state: LeaderState
  /** The pass reached a limit, so the next one should follow at once. */
  readonly hasMoreWork: boolean
}

/**
 * Default limit on the work of one pass, in tasks that it reads. So much work takes 10 to 20 ms.
 */
const defaultMaxWork = 1200

/** How often everything is looked at, in case a change was not tracked. */
const fullPassPeriodMs = 5 * 60_000

/**
 * Runs successive passes that together have the effect of a full pass. Each looks only at what has
 * changed since the one before, and does a bounded amount of work. It reads no clock and does no I/O.
 */
export class Reconciler {
  readonly #maxWork: number
  readonly #load = new ClusterLoad()
  readonly #tracker = new DirtyTracker()
  /** Why tasks are pending: by service id, then by the id of that service or of a task. */
  readonly #explanations = new Map<string, Map<string, Explanation>>()
  #work = 0
  #hasLeftWork = false
  #fullPassAtMs: number | null = null
  #lastPassAtMs = 0

  constructor(maxWork: number = defaultMaxWork) {
    this.#maxWork = maxWork
  }

  /** Why tasks are pending, by task id and by service id. */
  explanations(): ReadonlyMap<string, Explanation> {
    return new Map([...this.#explanations.values()].flatMap((ofService) => [...ofService]))
  }

  /**
   * Computes the changes that move the cluster towards its desired state. They need not be committed,
   * but if they are, the view of the next pass must include them.
   */
  pass({ view, nowMs, random, state }: ReconcileInput): ReconcileResult {
    if (!this.#follow(view, nowMs)) {
      return { changes: [], requeueAtMs: null, state, hasMoreWork: true }
    }

    const { addressCursors, leadsSinceMs } = state
    const changeSet = new ChangeSet(view, {
      nowMs,
      leadsSinceMs,
      random,
      load: this.#load,
      addressCursors,
    })
    const scheduler = new Scheduler(changeSet)
    const next = this.#runSteps(changeSet, scheduler, state)
    const edits = changeSet.changes()

    const isCutShort = changeSet.isFull || scheduler.isExhausted
    const hasMoreWork =
      this.#hasLeftWork ||
      changeSet.isTruncated ||
      ((isCutShort || changeSet.hasNewSpecs) && edits.length > 0)
    this.#requeue(changeSet, isCutShort)
    const requeueAtMs = Math.min(
      changeSet.timerOf(null) ?? Infinity,
      this.#tracker.queue.nextTimerMs,
    )
    return {
      // An edit can add a reference, so versions are collected only in a pass without any.
      changes: edits.length > 0 || hasMoreWork ? edits : deleteUnused(view.catalog, nowMs),
      requeueAtMs: requeueAtMs === Infinity ? null : requeueAtMs,
      state: { ...next, addressCursors: changeSet.allocator.cursors },
      hasMoreWork,
    }
  }

  /**
   * Catches up with the view, and queues the services that need a pass. Returns false while the
   * load of the nodes is still being read.
   */
  #follow(view: ClusterView, nowMs: number): boolean {
    if (!this.#load.follow(view.catalog, 2 * this.#maxWork)) return false
    this.#tracker.follow(view)
    this.#fullPassAtMs ??= nowMs
    const wasClockSetBack = isInFuture(this.#lastPassAtMs, nowMs)
    this.#lastPassAtMs = nowMs
    if (wasClockSetBack || nowMs - this.#fullPassAtMs >= fullPassPeriodMs) {
      this.#fullPassAtMs = nowMs
      this.#tracker.addAll(view.catalog)
    }
    this.#tracker.queue.fireTimers(nowMs)
    return true
  }

  #runSteps(changeSet: ChangeSet, scheduler: Scheduler, state: LeaderState): LeaderState {
    const { catalog, observed } = changeSet
    const tracker = this.#tracker

    // Check the nodes.
    const faults = tracker.faultsOf({ catalog, observed })
    const nodes = tracker.nodesToCheck(changeSet, state, faults)
    const lost = findLostTasks(changeSet, { nodes, state, faults })
    updateNodes(changeSet, { nodes, state: lost.state, faults })
    tracker.onNodesChecked(changeSet)

    // Choose the services of this pass, and take in what the nodes report of their tasks.
    this.#fillScope(changeSet, lost.tasks)
    includeRestorePoints(changeSet)
    includeReleases(changeSet)
    includeDeploys(changeSet)
    this.#widenScope(changeSet, listOrphanedOneOffs(changeSet))
    adoptObservedStatus(changeSet)
    correctFutureTimes(changeSet)
    markLongRunning(changeSet)
    this.#widenScope(changeSet, tracker.servicesAffectedByLoad(changeSet))

    // Settle the homes of volumes.
    for (const task of keepAnonymousVolumes(changeSet)) stopTask(changeSet, task, 'superseded')
    followRecords(changeSet)
    releaseUnusedHomes(changeSet)
    advanceRestorePoints(changeSet)
    advanceTransfers({ store: changeSet, scheduler })
    drainVolumes({ store: changeSet, scheduler })
    this.#widenScope(changeSet, tracker.servicesAffectedByVolumes(changeSet))

    // Stop the tasks that cannot stay.
    for (const task of reviewTasks(changeSet)) {
      if (!awaitsDependents(changeSet, task)) stopTask(changeSet, task, 'volume-moved')
    }
    retireTasks(changeSet)
    settleLostTasks(changeSet, scheduler, lost.isLost)
    moveUnstartedTasks(changeSet, scheduler)
    removeAbandonedOneOffs(changeSet)
    removeTasksWithoutService(changeSet)
    enforcePlacement(changeSet, (id) => this.#widenScope(changeSet, [id]))

    // Create, assign and start tasks.
    takeBackReleases(changeSet)
    syncIngressPorts(changeSet)
    syncProbeRequests(changeSet)
    syncBaselines(changeSet)
    tracker.updateNodeRanges(changeSet)
    for (const id of changeSet.serviceIds()) this.#explanations.delete(id)
    reconcileServices(changeSet, scheduler, (serviceId, id, explanation) => {
      this.#explanations
        .getOrInsertComputed(serviceId, () => new Map())
        .set(id, explanation)
        .set(serviceId, explanation)
      waitForCauses(changeSet, serviceId, explanation)
    })
    startDelayedTasks(changeSet, lost.isLost)
    noteOutcomes(changeSet)
    advanceReleases(changeSet)
    markOldVersions(changeSet)
    markDelayedStops(changeSet)
    releaseHeldRoutes(changeSet)

    // Release what is no longer used.
    const historyLimit = clusterOf(catalog)?.taskHistoryLimit ?? defaultTaskHistoryLimit
    reapTasks(changeSet, { isLost: lost.isLost, historyLimit })
    releaseAddresses(changeSet, lost.isLost)
    reconcileVirtualIps(changeSet)
    endUnusedSurveys(changeSet)

    for (const id of changeSet.serviceIds()) {
      tracker.queue.setWaits(id, changeSet.dependenciesOf(id), changeSet.timerOf(id))
    }
    return { ...lost.state, leadsSinceMs: changeSet.leadsSinceMs }
  }

  #fillScope(changeSet: ChangeSet, lost: readonly TaskView[]): void {
    const { catalog } = changeSet
    const tracker = this.#tracker
    const { queue } = tracker
    for (const id of tracker.servicesAffectedBy(lost)) queue.add(id)
    for (const id of tracker.servicesAffectedByLoad(changeSet)) queue.add(id)
    this.#work = 0
    changeSet.include(queue.take((id, isFirst) => this.#reserveWork(catalog, id) || isFirst))
    this.#hasLeftWork = !queue.isEmpty
  }

  /**
   * Queues services that an edit of this pass affects. One that was not queued had nothing to do in
   * the earlier steps, so it also joins this pass if there is time.
   */
  #widenScope(changeSet: ChangeSet, serviceIds: Iterable<string>): void {
    const { queue } = this.#tracker
    const joining: string[] = []
    for (const id of serviceIds) {
      if (changeSet.includes(id) || queue.has(id)) continue
      queue.add(id)
      if (this.#reserveWork(changeSet.catalog, id)) joining.push(id)
      else this.#hasLeftWork = true
    }
    changeSet.include(joining)
  }

  /**
   * Adds an estimate for a service to the work of this pass. Returns false if the pass has enough
   * work already.
   */
  #reserveWork(catalog: CatalogReader, serviceId: string): boolean {
    if (this.#work >= this.#maxWork) return false
    const mode = serviceById(catalog, serviceId)?.mode
    const { nodeCount } = this.#load
    const tasks = catalog.lookup(tasksByService, serviceId).length
    const replicas = mode?.kind === 'replicated' ? mode.replicas : 0
    const missing = Math.max(0, (mode?.kind.startsWith('global') ? nodeCount : replicas) - tasks)
    const mayScanNodes = missing > 0 || this.#tracker.queue.waitingFor('nodes').has(serviceId)
    this.#work += 2 + tasks + 3 * missing + (mayScanNodes ? nodeCount / 20 : 0)
    return true
  }

  #requeue(changeSet: ChangeSet, isCutShort: boolean): void {
    for (const id of changeSet.serviceIds()) {
      if (isCutShort || changeSet.isEdited(id)) this.#tracker.queue.add(id)
      else this.#tracker.onServiceConverged(changeSet.tasksOf(id))
    }
  }
}

/** Builds the changes that delete the releases of removed stacks, or else the versions that nothing needs. */
function deleteUnused(catalog: CatalogReader, nowMs: number): Change[] {
  const ofStacks = deleteRemovedStacks(catalog, nowMs)
  return ofStacks.length > 0 ? ofStacks : deleteUnusedVersions(catalog, nowMs, heldVersionsOf)
}

/**
 * Makes a service with pending tasks wait for the changes that could alter its explanation. Any
 * change of a node can, but a change of the load only for some filters.
 */
function waitForCauses(changeSet: ChangeSet, serviceId: string, { lines }: Explanation): void {
  changeSet.waitFor(serviceId, 'nodes')
  if (changeSet.service(serviceId)?.template.settings.Mounts?.length) {
    changeSet.waitFor(serviceId, 'volumes')
  }
  for (const { filter } of lines) {
    if (filter === 'addresses') changeSet.waitFor(serviceId, 'addresses')
    else if (loadFilters.has(filter)) changeSet.waitFor(serviceId, 'resources')
  }
}

/**
 * The filters whose rejections can change with the load: `resources`, and the filters after it,
 * whose rejections it can take over.
 */
const loadFilters: ReadonlySet<string> = new Set(['resources', 'host-port', 'max-replicas', 'disk'])

/** Stops the tasks that have terminated or cannot run. */
function retireTasks(changeSet: ChangeSet): void {
  for (const task of changeSet.tasks()) {
    if (!task.isRunnable) continue
    if (task.state === 'orphaned') stopTask(changeSet, task, 'node-lost')
    else if (task.hasEnded) changeSet.patchTask(task, { DesiredState: 'shutdown' })
  }
}

function removeTasksWithoutService(changeSet: ChangeSet): void {
  for (const id of changeSet.serviceIds()) {
    if (changeSet.service(id) !== undefined) continue
    for (const task of changeSet.tasksOf(id)) removeTask(changeSet, task)
  }
}

/**
 * Reconciles each service in scope by its mode, and then assigns the tasks that have no node.
 *
 * @param onPending - Receives why a task or, if `id` is its own, a service lacks a node.
 */
function reconcileServices(
  changeSet: ChangeSet,
  scheduler: Scheduler,
  onPending: (serviceId: string, id: string, explanation: Explanation) => void,
): void {
  const services = changeSet
    .services()
    .filter((it) => !isSuspended(changeSet, it) && !isHeldByDeploy(changeSet, it))
  const others = services.filter(({ mode }) => mode.kind !== 'replicated')
  for (const service of services) {
    if (service.mode.kind === 'replicated') reconcileReplicated(changeSet, service)
  }
  for (const service of others) {
    if (service.mode.kind !== 'replicated-job') changeSet.waitFor(service.id, 'nodes')
    const reconcileMode = service.mode.kind === 'global' ? reconcileGlobal : reconcileJob
    const explanation = reconcileMode(changeSet, service, scheduler)
    if (explanation !== null) onPending(service.id, service.id, explanation)
  }
  scheduleTasks(changeSet, scheduler, (task, why) => onPending(task.serviceId, task.id, why))
}
