// The output of a reconciliation pass: its edits, the time of the next pass, and its fencing write.
import { assert } from '#mesh/base/assert.ts'
import { generateId, nodeId, type NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import { byCreation } from '#mesh/catalog/object-groups.ts'
import type { CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { Allocator, type AddressCursors } from '../allocator/allocator.ts'
import { createImageSet } from '#model/backup/image-sets.ts'
import type { ImageSet } from '#model/backup/repository.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { deleteChange, newObject, putChange, toJson } from '#model/catalog-object.ts'
import type { Node, Service, Task } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { addressClaims } from '#model/network.ts'
import { nodeById, nodeView, type NodeView } from '#model/node.ts'
import { taskRecordOf, type ClusterView, type Observed, type TaskRecord } from '#model/observed.ts'
import {
  putRelease,
  releaseById,
  releaseIdOf,
  releasesOf,
  type Release,
} from '#model/releases/release.ts'
import { serviceById, serviceView, type ServiceView } from '#model/service.ts'
import { buildTaskView, taskById, tasksOfNode, tasksOfService, type TaskView } from '#model/task.ts'
import {
  storeTrafficState,
  trafficStateOf,
  versionOfTask,
  type TrafficState,
} from '#model/traffic/state.ts'
import { bindVolumes } from '../homes/bind-tasks.ts'
import { formerNodeOf, placeData } from '../homes/placement.ts'
import { VolumeEdits } from '../homes/volume-edits.ts'
import type { ClusterLoad } from '../scheduler/cluster-load.ts'
import type { DataPlacement } from '../scheduler/filters.ts'
import type { Dependency } from './queue/work-queue.ts'
import { projectNodeOf } from '#model/deploy-notes.ts'
import {
  restorePointOf,
  storeRestorePoint,
  type RestorePoint,
} from '#model/volumes/restore-point.ts'

/**
 * Most changes in the transaction of one pass. It keeps each transaction small, and the next pass
 * does the rest.
 */
export const maxChangesPerPass = 500

/**
 * Longest JSON text of one pass, in UTF-16 code units of at most 3 bytes each. Every task carries a
 * copy of its spec, so a few large tasks could exceed the 2 MiB of a transaction.
 */
const maxPassLength = 640 * 1024

/** The time of a pass on the leader's wall clock, and its source of task ids and tie-breaks. */
export interface ChangeSetOptions {
  readonly nowMs: number
  readonly leadsSinceMs?: number | undefined
  readonly random: Random
  /** The load of every node. It must have followed the catalog of the pass. */
  readonly load: ClusterLoad
  readonly addressCursors?: AddressCursors | undefined
}

/** The version of a task that the pass has created. Stored objects have a Raft index. */
const newVersion = 0

type EditableKind = 'node' | 'service' | 'task'

/**
 * A mutable working copy of the nodes, and of the services in its scope with their tasks, for one
 * reconciliation pass. Later steps see the edits of earlier ones.
 * `changes` returns the differences to the catalog, each conditional
 * on the version that was read.
 */
export class ChangeSet {
  readonly nowMs: number
  /**
   * The time of this leader's first pass, or of its first since the clock was set. An earlier time
   * may come from another clock, so a deadline that fails something counts from here at the earliest.
   */
  readonly leadsSinceMs: number
  /** `nowMs` as RFC 3339. */
  readonly timestamp: string
  readonly random: Random
  readonly catalog: CatalogReader
  readonly allocator: Allocator
  readonly load: ClusterLoad
  readonly volumes: VolumeEdits
  readonly observed: Observed
  /** The nodes that were read or edited. */
  readonly #nodeViews = new Map<string, NodeView | undefined>()
  #nodes: readonly NodeView[] | null = null
  readonly #services = new Map<string, ServiceView>()
  /** The new claims of services whose ports or virtual IPs change in this pass. */
  readonly #claims = new Map<string, readonly string[]>()
  /** The tasks of the services in scope. A deleted one is undefined. */
  readonly #tasks = new Map<string, TaskView | undefined>()
  readonly #byService = new Map<string, Map<string, TaskView>>()
  #scope: readonly string[] = []
  /** The objects that were edited, in order of their first edit. */
  readonly #touched = new Map<string, EditableKind>()
  readonly #editedServices = new Set<string>()
  readonly #traffic = new Map<string, TrafficState>()
  /** The restore points that were edited, by owner. A deleted one is null. */
  readonly #restorePoints = new Map<string, RestorePoint | null>()
  readonly #releases = new Map<string, Release>()
  /** The changes of objects that the pass does not read again. */
  readonly #others: Change[] = []
  readonly #timers = new Map<string | null, number>()
  readonly #dependencies = new Map<string, Set<Dependency>>()
  #isTruncated = false

  constructor(
    { catalog, observed }: ClusterView,
    { nowMs, leadsSinceMs = nowMs, random, load, addressCursors }: ChangeSetOptions,
  ) {
    this.allocator = new Allocator(catalog, addressCursors)
    this.observed = observed
    this.catalog = catalog
    this.volumes = new VolumeEdits(catalog)
    this.load = load
    this.nowMs = nowMs
    this.leadsSinceMs = leadsSinceMs
    this.timestamp = formatRfc3339(nowMs)
    this.random = random
  }

  /** Adds services to the scope. They may have been removed. */
  include(serviceIds: readonly string[]): void {
    if (serviceIds.length === 0) return
    for (const id of serviceIds) {
      const service = serviceById(this.catalog, id)
      if (service !== undefined) this.#services.set(id, service)
      this.#byService.set(id, new Map())
      for (const task of tasksOfService(this.catalog, id)) this.#index(task)
    }
    this.#scope = [...this.#byService.keys()]
      .map((id) => this.#services.get(id) ?? { id, createdAtMs: 0 })
      .sort(byCreation)
      .map(({ id }) => id)
  }

  includes(serviceId: string): boolean {
    return this.#byService.has(serviceId)
  }

  /** All nodes of the cluster, oldest first. */
  nodes(): readonly NodeView[] {
    return (this.#nodes ??= this.catalog
      .list('node')
      .map((object) => this.#nodeViews.get(object.id) ?? nodeView(object)))
  }

  node(id: NodeId): NodeView | undefined {
    return this.#nodeViews.getOrInsertComputed(id, () => nodeById(this.catalog, id))
  }

  /** Returns the node of a task, unless the task is not assigned or its node was removed. */
  nodeOf({ node }: TaskView): NodeView | undefined {
    return node === null ? undefined : this.node(node)
  }

  /** The services in scope, oldest first. */
  services(): ServiceView[] {
    return this.#scope.flatMap((id) => this.#services.get(id) ?? [])
  }

  service(id: string): ServiceView | undefined {
    return this.#services.get(id) ?? (this.includes(id) ? undefined : serviceById(this.catalog, id))
  }

  /** The version of its service whose settings apply to a task. */
  versionOf(task: TaskView): ServiceView | undefined {
    const service = this.service(task.serviceId)
    return service && versionOfTask(service, task)
  }

  /** The tasks of the services in scope. */
  tasks(): TaskView[] {
    const tasks: TaskView[] = []
    for (const id of this.#scope) {
      for (const task of this.#byService.get(id)?.values() ?? []) tasks.push(task)
    }
    return tasks
  }

  task(id: string): TaskView | undefined {
    return this.#tasks.has(id) ? this.#tasks.get(id) : taskById(this.catalog, id)
  }

  /** The tasks of all services that the catalog assigns to a node, oldest first. */
  tasksOn(node: NodeId): TaskView[] {
    return tasksOfNode(this.catalog, node).flatMap(({ id }) => this.task(id) ?? [])
  }

  /** Returns what the task's node reports about this assignment, if anything. */
  recordOf(task: TaskView): TaskRecord | undefined {
    const record = taskRecordOf(this.observed, task)
    return record?.generation === task.generation ? record : undefined
  }

  /** The tasks of a service in scope, oldest first. */
  tasksOf(serviceId: string): TaskView[] {
    return [...(this.#byService.get(serviceId)?.values() ?? [])]
  }

  /** The ids of the services in scope, including those that were removed. */
  serviceIds(): readonly string[] {
    return this.#scope
  }

  /** Whether the pass has edited this node, or this service or one of its tasks. */
  isEdited(id: string): boolean {
    return this.#touched.has(id) || this.#editedServices.has(id)
  }

  /** Whether `changes` has left out edits. */
  get isTruncated(): boolean {
    return this.#isTruncated
  }

  /** Whether the pass has reached its limit, so that further tasks would not be written. */
  get isFull(): boolean {
    return this.#touched.size >= maxChangesPerPass
  }

  /** The earliest time passed to `requeueAt` for this service, or for the nodes if it is null. */
  timerOf(serviceId: string | null): number | undefined {
    return this.#timers.get(serviceId)
  }

  /** Requests another pass for a service, or for the nodes, when a delay or a timeout ends. */
  requeueAt(serviceId: string | null, atMs: number): void {
    this.#timers.set(serviceId, Math.min(this.#timers.get(serviceId) ?? atMs, atMs))
  }

  dependenciesOf(serviceId: string): ReadonlySet<Dependency> | undefined {
    return this.#dependencies.get(serviceId)
  }

  /** Requests another pass for a service when `dependency` changes. */
  waitFor(serviceId: string, dependency: Dependency): void {
    this.#dependencies.getOrInsertComputed(serviceId, () => new Set()).add(dependency)
  }

  createTask(body: Task): TaskView {
    const { nowMs: createdAtMs } = this
    const id = generateId(this.random)
    const stamp = { id, version: newVersion, createdAtMs, updatedAtMs: createdAtMs }
    const task = buildTaskView(stamp, body)
    return task.node === null ? this.#record(task) : this.#editTask(task)
  }

  patchTask(task: TaskView, patch: Partial<Task>): TaskView {
    const before = this.#tasks.get(task.id)
    assert(before !== undefined, 'the task to patch is in the change set')
    return this.#editTask(buildTaskView(before, { ...before.body, ...patch }))
  }

  placeData(task: TaskView): DataPlacement | null {
    const data = placeData(this, task)
    const preferred =
      task.body.PreferredNode ??
      task.body.OneOff?.NodeID ??
      formerNodeOf(this, task) ??
      this.#projectNodeOf(task)
    if (preferred === undefined || data?.preferred.length) return data
    return { check: () => null, ...data, preferred: [nodeId(preferred)] }
  }

  /** The node on which a task's stack was deployed, and whose files its `./` mounts mean. */
  #projectNodeOf({ serviceId }: TaskView): string | undefined {
    const service = this.service(serviceId)
    return service && projectNodeOf(service.body.Spec)
  }

  bindVolumes(task: TaskView, node: NodeId): readonly string[] {
    return bindVolumes(this, task, node)
  }

  removeAddresses(task: TaskView): void {
    const { Addresses: _released, ...body } = task.body
    this.#editTask(buildTaskView(task, body))
  }

  removeBaselineRequest(task: TaskView): void {
    const { BaselineRequest: _ended, ...body } = task.body
    this.#editTask(buildTaskView(task, body))
  }

  /** Removes a mark from a task. `task` must be its latest view. */
  unmarkTask(task: TaskView, mark: 'IsLost' | 'OldVersion' | 'Linger' | 'StopDueAt'): void {
    const { [mark]: _removed, ...body } = task.body
    this.#editTask(buildTaskView(task, body))
  }

  deleteTask({ id, serviceId }: TaskView): void {
    this.#tasks.set(id, undefined)
    this.#byService.get(serviceId)?.delete(id)
    this.#touched.set(id, 'task')
    this.#editedServices.add(serviceId)
    this.load.edit(id, undefined)
  }

  replaceNode(node: NodeView, body: Node): void {
    this.#nodeViews.set(node.id, nodeView(toObject('node', node, body)))
    this.#nodes = null
    this.#touched.set(node.id, 'node')
  }

  /**
   * Replaces the body of a service, and returns its new view.
   *
   * @param claims - Required only if the change adds or releases claims.
   */
  replaceService(service: ServiceView, body: Service, claims?: readonly string[]): ServiceView {
    const after = serviceView(toObject('service', service, body))
    this.#services.set(service.id, after)
    if (claims !== undefined) this.#claims.set(service.id, claims)
    this.#touched.set(service.id, 'service')
    return after
  }

  /** Deletes a service of the scope. */
  deleteService({ id }: ServiceView): void {
    this.#services.delete(id)
    this.#touched.set(id, 'service')
  }

  trafficOf(serviceId: string): TrafficState {
    return this.#traffic.get(serviceId) ?? trafficStateOf(this.catalog, serviceId)
  }

  replaceTraffic(serviceId: string, state: TrafficState): void {
    this.#traffic.set(serviceId, state)
    this.#editedServices.add(serviceId)
  }

  restorePointOf(owner: string): RestorePoint | undefined {
    const edited = this.#restorePoints.get(owner)
    return edited === undefined ? restorePointOf(this.catalog, owner) : (edited ?? undefined)
  }

  /** Replaces a stored restore point, or with null deletes it. */
  replaceRestorePoint(owner: string, point: RestorePoint | null): void {
    this.#restorePoints.set(owner, point)
  }

  releaseOf(id: string): Release | undefined {
    return this.#releases.get(id) ?? releaseById(this.catalog, id)
  }

  newestReleaseOf(stack: string): Release | undefined {
    const edited = [...this.#releases.values()].filter(({ Stack }) => Stack === stack)
    const [stored] = releasesOf(this.catalog, stack)
    return edited.reduce((last, it) => (it.Number >= (last?.Number ?? 0) ? it : last), stored)
  }

  replaceRelease(release: Release): void {
    this.#releases.set(releaseIdOf(release), release)
  }

  /** Returns the id of the object that holds a claim, with the edits of services. */
  holderOf(claim: string): string | undefined {
    for (const [id, claims] of this.#claims) if (claims.includes(claim)) return id
    const stored = this.catalog.holder(claim)?.id
    return stored === undefined || this.#claims.has(stored) ? undefined : stored
  }

  /** Whether the pass has given a service a spec for which it has not made tasks. */
  get hasNewSpecs(): boolean {
    return this.#releases.size > 0 && this.#claims.size > 0
  }

  addChange(change: Change): void {
    this.#others.push(change)
  }

  /** Stores a set of images, and returns its id. */
  addImageSet(images: ImageSet): string {
    const id = generateId(this.random)
    this.addChange(createImageSet(id, images))
    return id
  }

  /**
   * Returns the earliest changes that fit in one transaction. The next pass finds the rest again.
   */
  changes(): Change[] {
    const changes: Change[] = []
    let length = 0
    for (const change of this.#allChanges()) {
      if (change === null) continue
      // A service with two large specs exceeds the limit alone, and always comes after its release.
      const hasRoom = length <= maxPassLength / 3
      length += JSON.stringify(change).length
      this.#isTruncated =
        changes.length === maxChangesPerPass || (length > maxPassLength && !hasRoom)
      if (this.#isTruncated) break
      changes.push(change)
    }
    return changes
  }

  *#allChanges(): Generator<Change | null> {
    // No task may start or get clients before its restore point allows that.
    for (const [owner, point] of this.#restorePoints) {
      yield storeRestorePoint(this.catalog, owner, point)
    }
    // A release follows its specs, and precedes what it does to services.
    yield* this.#others
    for (const [id, release] of this.#releases) {
      if (!jsonEqual(releaseById(this.catalog, id), release)) {
        yield putRelease(this.catalog, release)
      }
    }
    yield* this.allocator.changes()
    yield* this.volumes.changes()
    // No task of a canary may be stored before the state that limits its share.
    for (const [id, state] of this.#traffic) yield storeTrafficState(this.catalog, id, state)
    for (const [id, kind] of this.#touched) yield this.#changeOf(kind, id)
  }

  /** Returns the difference between an object and its stored version, or null if they are equal. */
  #changeOf(kind: EditableKind, id: string): Change | null {
    const views = { node: this.#nodeViews, service: this.#services, task: this.#tasks }[kind]
    const after = views.get(id)
    const body = after && toJson(after.body)
    const before = after?.version === newVersion ? undefined : this.catalog.get(kind, id)
    const claims =
      kind === 'task'
        ? addressClaims(this.#tasks.get(id)?.body.Addresses)
        : (this.#claims.get(id) ?? before?.claims ?? [])
    if (body === undefined) return before ? deleteChange(kind, id, before.version) : null
    if (jsonEqual(before?.body, body)) return null
    return putChange({ kind, id, claims, body }, before?.version)
  }

  #index(task: TaskView): void {
    this.#tasks.set(task.id, task)
    this.#byService.get(task.serviceId)?.set(task.id, task)
  }

  #editTask(task: TaskView): TaskView {
    this.load.edit(task.id, task)
    return this.#record(task)
  }

  #record(task: TaskView): TaskView {
    this.#index(task)
    this.#touched.set(task.id, 'task')
    this.#editedServices.add(task.serviceId)
    return task
  }
}

/** Wraps a body for its view. An edited object keeps the version and times of `before`. */
function toObject(kind: EditableKind, before: NodeView | ServiceView, body: object): StoredObject {
  const { id, version, createdAtMs, updatedAtMs } = before
  return { kind, id, claims: [], body: toJson(body), version, createdAtMs, updatedAtMs }
}

/**
 * Prepends a fencing write to the changes of a pass. Every pass updates the same `leadership`
 * object, conditional on the version that it read. If another leader, or an earlier pass with an
 * unknown outcome, has written since, the whole transaction is rejected. Otherwise both would fill
 * the same slots.
 */
export function withFencing(
  changes: readonly Change[],
  catalog: CatalogReader,
  { leader, term }: { readonly leader: NodeId | null; readonly term: number },
): Change[] {
  const object = newObject('leadership', 'leadership', { Leader: leader, Term: term })
  return [putChange(object, catalog.get(object.kind, object.id)?.version), ...changes]
}
