// Dry runs for the API: they run the scheduler on a change set that is then discarded. A result depends
// neither on the time nor on chance.
import type { NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { memoize } from '#model/catalog-object.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ServiceView } from '#model/service.ts'
import { tasksOfService, type TaskView } from '#model/task.ts'
import { replicasOf, trafficStateOf } from '#model/traffic/state.ts'
import type { VolumeGroup } from '#model/volumes/transfer-groups.ts'
import { ClusterLoad } from '../../scheduler/cluster-load.ts'
import type { Explanation } from '../../scheduler/explain.ts'
import { Scheduler } from '../../scheduler/scheduler.ts'
import type { TransferPass } from '../../transfers/destination.ts'
import { ChangeSet } from '../change-set.ts'
import { reconcileGlobal, requirementsOf } from '../global.ts'
import { reconcileJob } from '../jobs/reconcile-job.ts'
import { needsNewTask } from '../task-dirty.ts'

/**
 * Warns the operator if `start-first` is not possible for this spec and falls back to stop-first.
 *
 * @param service - The service as it will be stored; `view` still holds its previous state.
 * @returns The warning, or null if old and new tasks can run side by side.
 */
export function startFirstWarning(view: ClusterView, service: ServiceView): string | null {
  if (service.rollout.order !== 'start-first') return null
  const port = service.template.hostPorts.find(({ publishedPort }) => publishedPort > 0)
  if (port !== undefined) {
    const where = service.mode.kind === 'global' ? '' : ' unless another node is free'
    const name = `${port.publishedPort}/${port.protocol}`
    return `start-first falls back to stop-first${where}: two tasks on one node cannot share host-mode port ${name}. Publish it in ingress mode to update without a gap`
  }
  if (!lacksCapacity(view, service)) return null
  if (service.mesh.traffic.canary !== null) {
    return 'the canary cannot start, and will be rolled back: the reservations leave no capacity for a new task beside the old ones. Lower them or add a node'
  }
  return 'start-first falls back to stop-first: the reservations leave no capacity for a new task beside the old one. Lower them or add a node to update without a gap'
}

function lacksCapacity(view: ClusterView, service: ServiceView): boolean {
  if (tasksOfService(view.catalog, service.id).length === 0) return false
  const changeSet = scratchChangeSet(view, service)
  const scheduler = new Scheduler(changeSet)
  return changeSet.tasksOf(service.id).some((old) => {
    if (!old.isRunnable || old.node === null) return false
    if (!needsNewTask(changeSet.catalog, old, service, changeSet.node(old.node))) return false
    const requirements = { ...requirementsOf(service), slot: old.slot }
    if (scheduler.checkNode(old.node, requirements) === null) return false
    if (scheduler.checkNode(old.node, { ...requirements, replaces: old }) !== null) return false
    return service.mode.kind === 'global' || scheduler.selectNode(requirements).kind === 'none'
  })
}

/**
 * Creates a change set with these services in scope, to be discarded after a dry run. Its time and
 * its random seed are fixed, so that the result depends on neither.
 */
function scratchChangeSet(view: ClusterView, ...services: readonly ServiceView[]): ChangeSet {
  const load = loadOf(view.catalog)
  load.follow(view.catalog)
  const changeSet = new ChangeSet(view, { nowMs: 0, random: new SeededRandom(0), load })
  changeSet.include(services.map(({ id }) => id))
  return changeSet
}

/** Lets the API choose and check the destination of some volumes, as the leader does in a drain. */
export function scratchTransferPass(view: ClusterView, { users }: VolumeGroup): TransferPass {
  const store = scratchChangeSet(view, ...users.map(({ service }) => service))
  return { store, scheduler: new Scheduler(store) }
}

/**
 * Returns the cached load of the nodes for a catalog. Dry runs on one replica share it, so that
 * only the first reads all tasks.
 */
const loadOf = memoize((_catalog: ClusterView['catalog']) => new ClusterLoad())

/**
 * Explains why a service has fewer assigned tasks than it should. It works on any manager, from
 * that manager's view.
 *
 * @returns Null if no task is missing, or if the leader is about to assign the missing ones.
 */
export function explainPending(view: ClusterView, service: ServiceView): Explanation | null {
  const { kind } = service.mode
  if (kind === 'global' || kind === 'global-job') {
    const changeSet = scratchChangeSet(view, service)
    const reconcileMode = kind === 'global' ? reconcileGlobal : reconcileJob
    return reconcileMode(changeSet, service, new Scheduler(changeSet))
  }
  const runnable = tasksOfService(view.catalog, service.id).filter((task) => task.isRunnable)
  const waiting = runnable.find((task) => task.node === null)
  const slots = new Set(runnable.map((task) => task.slot))
  const replicas = replicasOf(trafficStateOf(view.catalog, service.id), service)
  if (waiting === undefined && slots.size >= replicas) return null
  const scheduler = new Scheduler(scratchChangeSet(view, service))
  const selection =
    waiting === undefined
      ? scheduler.selectNode(requirementsOf(service))
      : scheduler.selectNodeFor(waiting)
  return selection.kind === 'none' ? selection.explanation : null
}

/** A move that makes the load of the nodes more even. The counts are of the service's tasks. */
export interface MoveProposal {
  readonly task: TaskView
  readonly from: { readonly node: NodeId; readonly count: number }
  readonly to: { readonly node: NodeId; readonly count: number }
}

/**
 * Most nodes from which `proposeMove` tries to move a task, the fullest first. It bounds the time
 * of one search.
 */
const maxSourceNodes = 10

/**
 * Finds a task that the scheduler would now place on another node. That node must have two tasks of the
 * service fewer, or one fewer and two fewer in all. Each such move lessens the imbalance, so they end.
 *
 * @param tasks - The running tasks of the service, oldest first.
 */
export function proposeMove(
  view: ClusterView,
  tasks: readonly TaskView[],
  mayReceive: (node: NodeId) => boolean,
): MoveProposal | null {
  const changeSet = scratchChangeSet(view)
  const scheduler = new Scheduler(changeSet)
  const byNode = Map.groupBy(tasks, ({ node }) => node)
  const loadOn = (node: NodeId) => ({
    node,
    count: byNode.get(node)?.length ?? 0,
    total: changeSet.load.infoOf(node).runnableWithout(undefined),
  })
  const sources = [...byNode.keys()]
    .flatMap((node) => (node === null ? [] : loadOn(node)))
    .sort((left, right) => right.count - left.count || right.total - left.total)

  for (const from of sources.slice(0, maxSourceNodes)) {
    const task = byNode.get(from.node)?.at(-1)
    if (task === undefined) continue

    // The task's own node competes too, so that no move makes a spread preference worse.
    const check = ({ id }: { readonly id: NodeId }) =>
      id === from.node || mayReceive(id) ? null : { reason: 'only just ready', hint: 'wait' }
    const { serviceId, spec, slot } = task
    const data = { check, preferred: [] }
    const selection = scheduler.selectNode({ serviceId, spec, slot, replaces: task, data })
    if (selection.kind === 'none') continue

    const to = loadOn(selection.node)
    const fewer = from.count - to.count
    if (fewer >= 2 || (fewer === 1 && from.total - to.total >= 2)) return { task, from, to }
  }
  return null
}
