// The output of a reconciliation pass: its edits, the time of the next pass, and its fencing write.
import { assert } from '../../mesh/base/assert.ts'
import { generateId, type NodeId } from '../../mesh/base/ids.ts'
import type { Json } from '../../mesh/base/json.ts'
import type { Random } from '../../mesh/base/random.ts'
import type { CatalogReader, Change, StoredObject } from '../../mesh/catalog/types.ts'
import { Allocator, type AddressCursors } from '../allocator/allocator.ts'
import { toJson } from '../model/catalog-object.ts'
import type { Node, Service, Task } from '../model/docker.ts'
import { jsonEqual } from '../model/json-equal.ts'
import { addressClaims } from '../model/network.ts'
import { nodeView, type NodeView } from '../model/node.ts'
import {
  taskRecordOf,
  type ClusterView,
  type Observed,
  type TaskRecord,
} from '../model/observed.ts'
import { serviceView, type ServiceView } from '../model/service.ts'
import { taskView, type TaskView } from '../model/task.ts'

/** Keeps each transaction small. The next pass does the rest. */
export const maxChangesPerPass = 500

/**
 * Longest JSON text of one pass, in UTF-16 code units of at most 3 bytes each. Every task carries a
 * copy of its spec, so a few large tasks could exceed the 2 MiB of a transaction.
 */
const maxPassLength = 640 * 1024

/** The time of a pass on the leader's wall clock, and its source of task ids and tie-breaks. */
export interface ChangeSetOptions {
  readonly nowMs: number
  readonly random: Random
  readonly addressCursors?: AddressCursors | undefined
}

type EditableKind = 'node' | 'service' | 'task'
type Versioned = Pick<StoredObject, 'version' | 'createdAtMs' | 'updatedAtMs'>

/**
 * A mutable working copy of the nodes, services and tasks for one reconciliation pass. Later steps
 * see the edits of earlier ones. `changes` returns the differences to the catalog, each conditional
 * on the version that was read.
 */
export class ChangeSet {
  readonly nowMs: number
  readonly random: Random
  readonly catalog: CatalogReader
  readonly allocator: Allocator
  readonly #observed: Observed
  readonly #nodes = new Map<string, NodeView>()
  readonly #services = new Map<string, ServiceView>()
  /** The new claims of services whose ports or virtual IPs change in this pass. */
  readonly #claims = new Map<string, readonly string[]>()
  readonly #tasks = new Map<string, TaskView>()
  readonly #byService = new Map<string, Set<string>>()
  /** The objects that were edited, in order of their first edit. */
  readonly #touched = new Map<string, EditableKind>()
  #requeueAtMs: number | null = null

  constructor(
    { catalog, observed }: ClusterView,
    { nowMs, random, addressCursors }: ChangeSetOptions,
  ) {
    this.allocator = new Allocator(catalog, addressCursors)
    this.#observed = observed
    this.catalog = catalog
    this.nowMs = nowMs
    this.random = random
    for (const object of catalog.list('node')) this.#nodes.set(object.id, nodeView(object))
    for (const object of catalog.list('service')) this.#services.set(object.id, serviceView(object))
    for (const object of catalog.list('task')) this.#index(taskView(object))
  }

  nodes(): NodeView[] {
    return [...this.#nodes.values()]
  }

  node(id: NodeId): NodeView | undefined {
    return this.#nodes.get(id)
  }

  services(): ServiceView[] {
    return [...this.#services.values()]
  }

  service(id: string): ServiceView | undefined {
    return this.#services.get(id)
  }

  tasks(): TaskView[] {
    return [...this.#tasks.values()]
  }

  task(id: string): TaskView | undefined {
    return this.#tasks.get(id)
  }

  /** Returns what the task's node reports about this assignment, if anything. */
  recordOf(task: TaskView): TaskRecord | undefined {
    const record = taskRecordOf(this.#observed, task)
    return record?.generation === task.generation ? record : undefined
  }

  tasksOf(serviceId: string): TaskView[] {
    const ids = this.#byService.get(serviceId) ?? []
    return [...ids].flatMap((id) => this.#tasks.get(id) ?? [])
  }

  /** The ids of all services that have tasks, including services that were removed. */
  serviceIds(): string[] {
    return [...this.#byService.keys()]
  }

  /** Whether the pass has reached its limit, so that further tasks would not be written. */
  get isFull(): boolean {
    return this.#touched.size >= maxChangesPerPass
  }

  /** The earliest time passed to `requeueAt`, or null if no timer is pending. */
  get requeueAtMs(): number | null {
    return this.#requeueAtMs
  }

  /** Requests another pass no later than `atMs`, when a delay or a timeout ends. */
  requeueAt(atMs: number): void {
    this.#requeueAtMs = Math.min(this.#requeueAtMs ?? atMs, atMs)
  }

  createTask(body: Task): TaskView {
    const id = generateId(this.random)
    const created = taskView(this.#toObject('task', id, body))
    this.#index(created)
    this.#touched.set(id, 'task')
    return created
  }

  patchTask(task: TaskView, patch: Partial<Task>): TaskView {
    const before = this.#tasks.get(task.id)
    assert(before !== undefined, 'the task to patch is in the change set')
    const body = { ...before.body, ...patch }
    const after = taskView(this.#toObject('task', task.id, body, before))
    this.#tasks.set(task.id, after)
    this.#touched.set(task.id, 'task')
    return after
  }

  removeAddresses(task: TaskView): void {
    const { Addresses: _released, ...body } = task.body
    this.#tasks.set(task.id, taskView(this.#toObject('task', task.id, body, task)))
    this.#touched.set(task.id, 'task')
  }

  deleteTask(task: TaskView): void {
    this.#tasks.delete(task.id)
    this.#byService.get(task.serviceId)?.delete(task.id)
    this.#touched.set(task.id, 'task')
  }

  replaceNode(node: NodeView, body: Node): void {
    this.#nodes.set(node.id, nodeView(this.#toObject('node', node.id, body, node)))
    this.#touched.set(node.id, 'node')
  }

  /** @param claims - Required only if the change adds or releases claims. */
  replaceService(service: ServiceView, body: Service, claims?: readonly string[]): ServiceView {
    const after = serviceView(this.#toObject('service', service.id, body, service))
    this.#services.set(service.id, after)
    if (claims !== undefined) this.#claims.set(service.id, claims)
    this.#touched.set(service.id, 'service')
    return after
  }

  /**
   * Returns the earliest changes that fit in one transaction. The next pass finds the rest again.
   */
  changes(): Change[] {
    const changes: Change[] = []
    let length = 0
    for (const change of this.#allChanges()) {
      if (changes.length === maxChangesPerPass) break
      if (change === null) continue
      length += JSON.stringify(change).length
      if (length > maxPassLength && changes.length > 0) break
      changes.push(change)
    }
    return changes
  }

  *#allChanges(): Generator<Change | null> {
    yield* this.allocator.changes()
    for (const [id, kind] of this.#touched) yield this.#changeOf(kind, id)
  }

  /** Returns the difference between an object and its stored version, or null if they are equal. */
  #changeOf(kind: EditableKind, id: string): Change | null {
    const views = { node: this.#nodes, service: this.#services, task: this.#tasks }[kind]
    const after = views.get(id)?.body
    const body = after && toJson(after)
    const before = this.catalog.get(kind, id)
    const claims =
      kind === 'task'
        ? addressClaims(this.#tasks.get(id)?.body.Addresses)
        : (this.#claims.get(id) ?? before?.claims ?? [])
    if (before === undefined) {
      return body === undefined ? null : { kind: 'create', object: { kind, id, claims, body } }
    }
    const ifVersion = before.version
    if (body === undefined) return { kind: 'delete', ref: { kind, id }, ifVersion }
    if (jsonEqual(before.body, body)) return null
    return { kind: 'update', object: { kind, id, claims, body }, ifVersion }
  }

  #index(task: TaskView): void {
    this.#tasks.set(task.id, task)
    this.#byService.getOrInsertComputed(task.serviceId, () => new Set()).add(task.id)
  }

  /** Wraps a body for its view. An edited object keeps the version and times of `before`. */
  #toObject(kind: EditableKind, id: string, body: object, before?: Versioned): StoredObject {
    const { version = 0, createdAtMs = this.nowMs, updatedAtMs = this.nowMs } = before ?? {}
    return { kind, id, claims: [], body: toJson(body), version, createdAtMs, updatedAtMs }
  }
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
  const [kind, id] = ['leadership', 'leadership']
  const body: Json = { Leader: leader, Term: term }
  const object = { kind, id, claims: [], body }
  const current = catalog.get(kind, id)
  const fence: Change =
    current === undefined
      ? { kind: 'create', object }
      : { kind: 'update', object, ifVersion: current.version }
  return [fence, ...changes]
}
