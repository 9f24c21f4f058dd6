import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import type { Revision } from '#mesh/base/revision.ts'
import type { CatalogReader, ObjectRef } from '#mesh/catalog/types.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { taskById, tasksByNode, tasksOfNode, type TaskView } from '#model/task.ts'
import { partitionPoint } from '#wire/tables/sorted-list.ts'
import { NodeInfo } from './node-info.ts'

/** What tasks hold, and pending tasks can therefore wait for. */
export type Capacity = 'resources' | 'addresses'

/**
 * The load of every node. It follows a catalog at a cost that depends on what changed. A pass also
 * records its edits here, and the next `follow` replaces them by what was committed.
 */
export class ClusterLoad {
  readonly #tasks = new Map<string, TaskView>()
  readonly #infos = new Map<NodeId, NodeInfo>()
  /** The catalog's nodes by their number of runnable tasks, each list sorted by id. */
  readonly #levels: NodeId[][] = []
  readonly #levelOf = new Map<NodeId, number>()
  readonly #edited = new Set<string>()
  readonly #changed = new Set<Capacity>()
  /** The nodes whose tasks have yet to be read. */
  #unread: NodeId[] = []
  #revision: Revision<ObjectRef> | undefined

  /**
   * Catches up with a catalog.
   *
   * @param maxTasks - Limits the work if all tasks must be read, as in the first call.
   * @returns False if the load is incomplete, so that another call is needed.
   */
  follow(catalog: CatalogReader, maxTasks: number = Infinity): boolean {
    const changed = catalog.revision.since(this.#revision)
    this.#revision = catalog.revision
    if (changed === null) this.#restart(catalog)
    for (const { kind, id } of changed ?? []) {
      if (kind === 'task') this.#edited.add(id)
      else if (kind === 'node') this.#setLevel(nodeId(id), catalog.get(kind, id) !== undefined)
    }
    for (const id of this.#edited) this.#set(id, taskById(catalog, id))
    this.#edited.clear()
    for (let count = 0; count < maxTasks;) {
      const node = this.#unread.pop()
      if (node === undefined) break
      const tasks = tasksOfNode(catalog, node)
      for (const task of tasks) this.#set(task.id, task)
      count += tasks.length
    }
    return this.#unread.length === 0
  }

  /** Records an edit that is not committed yet. `task` is undefined for a deletion. */
  edit(id: string, task: TaskView | undefined): void {
    this.#edited.add(id)
    this.#set(id, task)
  }

  infoOf(node: NodeId): NodeInfo {
    return this.#infos.get(node) ?? idleNode
  }

  get nodeCount(): number {
    return this.#levelOf.size
  }

  /** At index n, the nodes that have n runnable tasks. */
  get levels(): readonly (readonly NodeId[])[] {
    return this.#levels
  }

  /** Returns what tasks have taken or released since the last call. */
  takeChanges(): Capacity[] {
    const changed = [...this.#changed]
    this.#changed.clear()
    return changed
  }

  #restart(catalog: CatalogReader): void {
    for (const part of [this.#tasks, this.#infos, this.#levelOf, this.#edited]) part.clear()
    this.#levels.length = 0
    for (const { id } of catalog.list('node')) this.#setLevel(nodeId(id), true)
    this.#unread = catalog.keys(tasksByNode).map(nodeId)
  }

  #set(id: string, task: TaskView | undefined): void {
    const before = this.#tasks.get(id)
    const after = task?.node === null ? undefined : task
    if (before === after) return
    if (after === undefined) this.#tasks.delete(id)
    else this.#tasks.set(id, after)
    if (before?.body.Addresses?.length !== after?.body.Addresses?.length) {
      this.#changed.add('addresses')
    }
    if (before !== undefined && after !== undefined && addsSameLoad(before, after)) return
    if (resourcesKey(before) !== resourcesKey(after)) this.#changed.add('resources')
    if (before?.node) this.#infos.get(before.node)?.remove(before)
    if (after?.node) this.#infos.getOrInsertComputed(after.node, () => new NodeInfo()).add(after)
    if (before?.node && before.node !== after?.node) this.#updateNode(before.node)
    if (after?.node) this.#updateNode(after.node)
  }

  #updateNode(node: NodeId): void {
    if (this.infoOf(node).isEmpty) this.#infos.delete(node)
    this.#setLevel(node, this.#levelOf.has(node))
  }

  #setLevel(node: NodeId, isMember: boolean): void {
    const before = this.#levelOf.get(node)
    const after = isMember ? this.infoOf(node).runnableWithout(undefined) : undefined
    if (before === after) return
    const former = before === undefined ? undefined : this.#levels[before]
    former?.splice(
      partitionPoint(former, (other) => other < node),
      1,
    )
    if (after === undefined) return void this.#levelOf.delete(node)
    while (this.#levels.length <= after) this.#levels.push([])
    const level = this.#levels[after]
    level?.splice(
      partitionPoint(level, (other) => other < node),
      0,
      node,
    )
    this.#levelOf.set(node, after)
  }
}

const idleNode = new NodeInfo()

/**
 * Whether two versions of a task put the same load on their node. Most changes of a task are steps
 * towards `running`, which do not affect its node.
 */
const addsSameLoad = (left: TaskView, right: TaskView): boolean =>
  !left.hasEnded &&
  !right.hasEnded &&
  left.node === right.node &&
  left.isRunnable === right.isRunnable &&
  left.specVersion === right.specVersion &&
  jsonEqual(left.body.GenericResources, right.body.GenericResources)

/**
 * Returns a key that is equal for two versions of a task that hold the same resources. It is empty
 * if the task holds none.
 */
function resourcesKey(task: TaskView | undefined): string {
  return task !== undefined && holdsResources(task) ? (task.node ?? '') : ''
}

/** Whether a task has reservations, host ports or generic resources that another task may need. */
export function holdsResources({ hasEnded, spec }: TaskView): boolean {
  const { reservations, hostPorts, genericResources } = spec
  const total = reservations.nanoCpus + reservations.memoryBytes
  return !hasEnded && total + hostPorts.length + genericResources.size > 0
}
