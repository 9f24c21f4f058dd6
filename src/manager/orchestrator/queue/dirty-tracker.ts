// Turns changes of the catalog and of the observed state into work for the next pass. A rule that reads
// anything outside its own service must be known here, or call `ChangeSet.waitFor`. The control simulation
// compares every pass with a full pass to find omissions.
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import type { Revision } from '#mesh/base/revision.ts'
import { byCreation } from '#mesh/catalog/object-groups.ts'
import type { CatalogReader, ObjectRef } from '#mesh/catalog/types.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { getBody, typedBody } from '#model/catalog-object.ts'
import { compiledEdgeOf, usedPortsByService } from '#model/cluster/edge.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { NodeView } from '#model/node.ts'
import type { ClusterView, ObservedKey } from '#model/observed.ts'
import { releaseById, releaseKind } from '#model/releases/release.ts'
import { membersInStack } from '#model/service-deploy.ts'
import { serviceByName } from '#model/service.ts'
import { tasksByNode, tasksByService, type TaskView } from '#model/task.ts'
import { trafficKind } from '#model/traffic/state.ts'
import { volumeById, volumesNamed, type VolumeView } from '#model/volumes/volume.ts'
import type { ChangeSet } from '../change-set.ts'
import type { LeaderState } from '../lost-nodes.ts'
import { findNodeFaults, type NodeFaults } from '../node-health.ts'
import { WorkQueue, type Dependency } from './work-queue.ts'

/** Decides which nodes and services a pass must look at. It knows what the rules read. */
export class DirtyTracker {
  readonly queue: WorkQueue = new WorkQueue()
  #catalogRevision: Revision<ObjectRef> | undefined
  #observedRevision: Revision<ObservedKey> | undefined
  readonly #dirtyNodes = new Set<NodeId>()
  /** The nodes as the latest pass saw them, with its edits. */
  readonly #nodes = new Map<NodeId, NodeView>()
  /** The service of each task that a pass has seen, because a deleted task no longer tells. */
  readonly #serviceOfTask = new Map<string, string>()
  /** The service of each task that the latest pass found lost. */
  #lost = new Map<string, string>()
  #faults: NodeFaults | null = null
  #edge: CompiledEdge | null = null
  #areRangesDirty = true
  #isStarting = true

  /** Queues the work that follows from the changes since the last call. */
  follow({ catalog, observed }: ClusterView): void {
    const objects = catalog.revision.since(this.#catalogRevision)
    const entries = observed.revision?.since(this.#observedRevision) ?? null
    this.#catalogRevision = catalog.revision
    this.#observedRevision = observed.revision
    if (objects === null || entries === null) this.addAll(catalog)
    if (objects === null) this.#forgetDeletedTasks(catalog)
    const events: Events = new Set()
    for (const ref of objects ?? []) this.#onObject(catalog, ref, events)
    for (const key of entries ?? []) this.#onObserved(catalog, key, events)
    for (const event of events) {
      if (event === 'all') this.addAll(catalog)
      else this.#notify(event)
    }
    this.#followEdge(catalog)
  }

  /** Starts a full pass, which the following passes do in slices. */
  addAll(catalog: CatalogReader): void {
    for (const { id } of catalog.list('service')) this.queue.addToBacklog(id)
    for (const id of catalog.keys(tasksByService)) this.queue.addToBacklog(id)
    // This finds removed services without tasks, whose explanations must go.
    for (const id of this.queue.waitingFor('nodes')) this.queue.addToBacklog(id)
    for (const { id } of catalog.list('node')) this.#dirtyNodes.add(nodeId(id))
    for (const id of this.#nodes.keys()) this.#dirtyNodes.add(id)
    this.#faults = null
    this.#areRangesDirty = true
  }

  faultsOf(view: ClusterView): NodeFaults {
    return (this.#faults ??= findNodeFaults(view))
  }

  /** The nodes that changed, and those that are failing, because their timers run. Oldest first. */
  nodesToCheck(changeSet: ChangeSet, state: LeaderState, faults: NodeFaults): NodeView[] {
    for (const failing of [state.absentSinceMs, state.unhealthySinceMs, faults]) {
      for (const id of failing.keys()) this.#dirtyNodes.add(id)
    }
    return [...this.#dirtyNodes].flatMap((id) => changeSet.node(id) ?? []).sort(byCreation)
  }

  /** Queues the services that depend on the checked nodes, after the pass has edited those. */
  onNodesChecked(changeSet: ChangeSet): void {
    let hasChanged = false
    for (const id of this.#dirtyNodes) {
      const before = this.#nodes.get(id)
      const after = changeSet.node(id)
      // An edited node stays dirty, because the edit may not be committed.
      if (!changeSet.isEdited(id)) this.#dirtyNodes.delete(id)
      if (before === after) continue
      if (after === undefined) this.#nodes.delete(id)
      else this.#nodes.set(id, after)
      hasChanged = true
      // An update skips the slots of a node that is down, although none of their tasks changes.
      const isSameForTasks =
        before?.state === after?.state &&
        jsonEqual(before?.body.Spec, after?.body.Spec) &&
        jsonEqual(before?.body.Description, after?.body.Description)
      if (isSameForTasks) continue
      // In the first pass, the backlog has the services of all nodes.
      if (!this.#isStarting) this.#addServicesOn(changeSet.catalog, id)
    }
    this.#isStarting = false
    if (hasChanged) this.#notify('nodes')
  }

  /** Returns the services with tasks that became lost, or ceased to be, since the last call. */
  servicesAffectedBy(lost: readonly TaskView[]): Set<string> {
    const remaining = this.#lost
    this.#lost = new Map()
    const added: string[] = []
    for (const { id, serviceId } of lost) {
      this.#lost.set(id, serviceId)
      if (!remaining.delete(id)) added.push(serviceId)
    }
    return new Set([...remaining.values(), ...added])
  }

  /** Returns the services that wait for what tasks have taken or released since the last call. */
  servicesAffectedByLoad({ load }: ChangeSet): string[] {
    return load.takeChanges().flatMap((capacity) => {
      this.#areRangesDirty ||= capacity === 'addresses'
      return [...this.queue.waitingFor(capacity)]
    })
  }

  /**
   * Returns the services that this pass's edits of volumes may affect. Their tasks stop and start in the
   * same write as a hold begins and ends. A volume may not list a service whose first task still waits.
   */
  servicesAffectedByVolumes({ volumes, catalog }: ChangeSet): string[] {
    const edited = volumes.edited()
    if (edited.length === 0) return []
    return [...serviceIdsOf(catalog, edited), ...this.queue.waitingFor('volumes')]
  }

  /** Updates the nodes' address ranges if nodes, networks or addresses have changed. */
  updateNodeRanges(changeSet: ChangeSet): void {
    if (!this.#areRangesDirty) return
    changeSet.allocator.updateNodeRanges(changeSet.nodes())
    this.#areRangesDirty = changeSet.allocator.changes().length > 0
  }

  /**
   * Remembers the service of each task, so that the task's deletion can queue that service. It must
   * be called with the tasks of a service that leaves the queue.
   */
  onServiceConverged(tasks: readonly TaskView[]): void {
    for (const { id, serviceId } of tasks) this.#serviceOfTask.set(id, serviceId)
  }

  #onObject(catalog: CatalogReader, { kind, id }: ObjectRef, events: Events): void {
    // A dependent's task, volume, node or restore point can end a wait. Few services wait, and not for long.
    events.add('dependents')
    if (kind === 'task') {
      const task = getBody(catalog, 'task', id)
      const serviceId = task?.ServiceID ?? this.#serviceOfTask.get(id)
      if (serviceId !== undefined) this.queue.add(serviceId)
      if (task === undefined) this.#serviceOfTask.delete(id)
    } else if (kind === 'service') {
      this.queue.add(id)
      // It may have released a virtual IP.
      if (this.queue.waitingFor('addresses').size > 0) events.add('addresses')
      // Its constraints count for the home of a volume that it shares.
      events.add('volumes')
    } else if (kind === trafficKind) {
      this.queue.add(id)
    } else if (kind === releaseKind) {
      // A person's write can end a release, which its services then leave.
      const stack = releaseById(catalog, id)?.Stack ?? ''
      for (const member of membersInStack(catalog, stack)) this.queue.add(member.id)
    } else if (kind === 'volume') {
      const volume = volumeById(catalog, id)
      if (volume !== undefined) this.#addUsersOf(catalog, volumesNamed(catalog, volume.name))
      events.add(volume === undefined ? 'all' : 'volumes')
    } else if (kind === 'node') {
      this.#dirtyNodes.add(nodeId(id))
      // Its role decides what its reports count for.
      this.#faults = null
    } else if (kind === 'network') {
      events.add(catalog.get(kind, id) === undefined ? 'all' : 'addresses')
    } else if (kind === 'cluster') {
      events.add('all')
    }
  }

  #onObserved(catalog: CatalogReader, key: ObservedKey, events: Events): void {
    if (key.map === 'containers' || key.map === 'restoring') return
    if (key.map === 'volumes') {
      const named = volumesNamed(catalog, key.id)
      this.#addUsersOf(catalog, named)
      if (named.length > 0) events.add('volumes')
      return
    }
    if (key.map === 'tasks') {
      const task = getBody(catalog, 'task', key.id)
      if (task?.NodeID === key.node) this.queue.add(task.ServiceID)
      return
    }
    this.#dirtyNodes.add(key.node)
    if (key.map === 'dataPath') return
    this.#faults = null
    events.add('nodes')
  }

  /**
   * Queues the services whose routed ports have changed. The labels of one service can route to a
   * port of another.
   */
  #followEdge(catalog: CatalogReader): void {
    const edge = compiledEdgeOf(catalog)
    if (edge === this.#edge) return
    const [before, after] = [this.#edge, edge].map((one) => one && usedPortsByService(one))
    this.#edge = edge
    this.#notify('edge')
    for (const id of [...(before?.keys() ?? []), ...(after?.keys() ?? [])]) {
      if (!jsonEqual(before?.get(id), after?.get(id))) this.queue.add(id)
    }
  }

  #notify(dependency: Dependency): void {
    this.#areRangesDirty ||= dependency === 'nodes' || dependency === 'addresses'
    for (const id of this.queue.waitingFor(dependency)) this.queue.add(id)
  }

  #addUsersOf(catalog: CatalogReader, volumes: readonly VolumeView[]): void {
    for (const id of serviceIdsOf(catalog, volumes)) this.queue.add(id)
  }

  #addServicesOn(catalog: CatalogReader, node: NodeId): void {
    for (const task of catalog.lookup(tasksByNode, node)) {
      this.queue.add(typedBody('task', task).ServiceID)
    }
  }

  #forgetDeletedTasks(catalog: CatalogReader): void {
    for (const id of this.#serviceOfTask.keys()) {
      if (catalog.get('task', id) === undefined) this.#serviceOfTask.delete(id)
    }
  }
}

/** Returns the ids of the existing services that the volumes list as their users. */
const serviceIdsOf = (catalog: CatalogReader, volumes: readonly VolumeView[]): string[] =>
  volumes
    .flatMap(({ body }) => body.Services)
    .flatMap((name) => serviceByName(catalog, name)?.id ?? [])

/** What has happened since the last pass. `all` requires a full pass. */
type Events = Set<Dependency | 'all'>
