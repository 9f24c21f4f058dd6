import type { GenericResource, HostModePort } from '../model/docker.ts'
import { portKey } from '../model/task-ports.ts'
import type { ResourceAmounts } from '../model/task-spec.ts'
import { endedAtMs, type TaskView } from '../model/task.ts'

/** How long a failure counts against a node, as in SwarmKit's scheduler. */
const failureWindowMs = 5 * 60_000

/** The load of one node. It is updated as a pass assigns more tasks to the node. */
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
  readonly #slotsByService = new Map<string, Set<number>>()
  readonly #failuresByService = new Map<string, number>()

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
    return slots.size - Number(slots.has(except))
  }

  /**
   * Counts the service's tasks that failed here within five minutes and are still in the history.
   */
  failureCount(serviceId: string): number {
    return this.#failuresByService.get(serviceId) ?? 0
  }

  /** Accounts for a task that is assigned to this node. */
  add(task: TaskView, nowMs: number): void {
    if (task.hasEnded) {
      if (isRecentFailure(task, nowMs)) {
        this.#failuresByService.set(task.serviceId, this.failureCount(task.serviceId) + 1)
      }
      return
    }
    this.#live.add(task.id)
    if (task.body.GenericResources) this.#generic.set(task.id, task.body.GenericResources)
    this.#nanoCpus += task.spec.reservations.nanoCpus
    this.#memoryBytes += task.spec.reservations.memoryBytes
    for (const port of task.spec.hostPorts) {
      if (port.publishedPort === 0) continue
      const key = portKey(port.protocol, port.publishedPort)
      this.#hostPorts.set(key, [...(this.#hostPorts.get(key) ?? []), task.id])
    }
    if (!task.isRunnable) return
    this.#runnable++
    this.#slotsByService.getOrInsertComputed(task.serviceId, () => new Set()).add(task.slot)
  }
}

function isRecentFailure(task: TaskView, nowMs: number): boolean {
  if (task.state !== 'failed' && task.state !== 'rejected') return false
  return task.stopCause === null && nowMs - endedAtMs(task) < failureWindowMs
}
