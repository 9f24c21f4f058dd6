import type { GenericResource, HostModePort } from '#model/docker.ts'
import { portKey } from '#model/task-ports.ts'
import type { ResourceAmounts } from '#model/task-spec.ts'
import { endedAtMs, type TaskView } from '#model/task.ts'

/** How long a failure counts against a node, as in SwarmKit's scheduler. */
const failureWindowMs = 5 * 60_000

/** The load of one node. It is updated as tasks are added and removed. */
export class NodeInfo {
  #nanoCpus = 0
  #memoryBytes = 0
  #runnable = 0
  /** Ids of the tasks that have not terminated. */
  readonly #live = new Set<string>()
  /** Ids of the tasks that hold each port. */
  readonly #hostPorts = new Map<string, readonly string[]>()
  /** The generic resources of the live tasks that have any, by task id. */
  readonly #generic = new Map<string, readonly GenericResource[]>()
  /**
   * By service id, the number of runnable tasks in each slot. A lone task, the usual case, is
   * stored as just its slot.
   */
  readonly #slotsByService = new Map<string, Map<number, number> | number>()
  /** When each failed task ended. */
  readonly #failuresByService = new Map<string, readonly number[]>()

  get isEmpty(): boolean {
    return this.#live.size + this.#failuresByService.size === 0
  }

  /** The reservations of all tasks but `except`, including tasks that are shutting down. */
  reservedWithout(except: TaskView | undefined): ResourceAmounts {
    const freed = this.#holds(except) ? except.spec.reservations : { nanoCpus: 0, memoryBytes: 0 }
    return {
      nanoCpus: this.#nanoCpus - freed.nanoCpus,
      memoryBytes: this.#memoryBytes - freed.memoryBytes,
    }
  }

  /** The generic resources of all tasks but `except`. */
  genericWithout(except: TaskView | undefined): GenericResource[] {
    return [...this.#generic].flatMap(([id, resources]) => (id === except?.id ? [] : resources))
  }

  /** The number of runnable tasks other than `except`. */
  runnableWithout(except: TaskView | undefined): number {
    return this.#runnable - Number(this.#holds(except) && except.isRunnable)
  }

  /** Whether a task other than `except` publishes this port in host mode. */
  holdsPort(port: HostModePort, except: TaskView | undefined): boolean {
    const holders = this.#hostPorts.get(portKey(port.protocol, port.publishedPort)) ?? []
    return holders.some((id) => id !== except?.id)
  }

  #holds(task: TaskView | undefined): task is TaskView {
    return task !== undefined && this.#live.has(task.id)
  }

  /**
   * Counts the service's slots on this node. The slot `except` is left out, because a task does not
   * compete with its own replacement.
   */
  slotCount(serviceId: string, except: number): number {
    const slots = this.#slotsByService.get(serviceId)
    if (slots === undefined) return 0
    if (typeof slots === 'number') return Number(slots !== except)
    return slots.size - Number(slots.has(except))
  }

  /**
   * Counts the service's tasks that failed here within five minutes and are still in the history.
   */
  failureCount(serviceId: string, nowMs: number): number {
    const endedAt = this.#failuresByService.get(serviceId)
    return endedAt?.filter((atMs) => Math.abs(nowMs - atMs) < failureWindowMs).length ?? 0
  }

  /** Accounts for a task that is assigned to this node. */
  add(task: TaskView): void {
    this.#count(task, 1)
  }

  /** Reverses `add` for the same view. */
  remove(task: TaskView): void {
    this.#count(task, -1)
  }

  #count(task: TaskView, by: 1 | -1): void {
    const { id, serviceId, slot, spec, body } = task
    if (task.hasEnded) {
      if (isFailure(task)) updateList(this.#failuresByService, serviceId, endedAtMs(task), by)
      return
    }
    if (by > 0) this.#live.add(id)
    else this.#live.delete(id)
    if (body.GenericResources && by > 0) this.#generic.set(id, body.GenericResources)
    else if (body.GenericResources) this.#generic.delete(id)
    this.#nanoCpus += by * spec.reservations.nanoCpus
    this.#memoryBytes += by * spec.reservations.memoryBytes
    for (const { protocol, publishedPort } of spec.hostPorts) {
      if (publishedPort > 0) updateList(this.#hostPorts, portKey(protocol, publishedPort), id, by)
    }
    if (!task.isRunnable) return
    this.#runnable += by
    this.#countSlot(serviceId, slot, by)
  }

  #countSlot(serviceId: string, slot: number, by: 1 | -1): void {
    const before = this.#slotsByService.get(serviceId)
    if (before === undefined) return void this.#slotsByService.set(serviceId, slot)
    const slots = typeof before === 'number' ? new Map([[before, 1]]) : before
    const count = (slots.get(slot) ?? 0) + by
    if (count > 0) slots.set(slot, count)
    else slots.delete(slot)
    if (slots.size === 0) this.#slotsByService.delete(serviceId)
    else this.#slotsByService.set(serviceId, slots)
  }
}

/** Adds an item to the list of a key, or removes one occurrence of it. */
function updateList<T>(lists: Map<string, readonly T[]>, key: string, item: T, by: 1 | -1): void {
  const before = lists.get(key) ?? []
  const after = by > 0 ? [...before, item] : before.toSpliced(before.indexOf(item), 1)
  if (after.length === 0) lists.delete(key)
  else lists.set(key, after)
}

const isFailure = ({ state, stopCause }: TaskView): boolean =>
  (state === 'failed' || state === 'rejected') && stopCause === null
