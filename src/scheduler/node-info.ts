import type { HostModePort } from '../model/docker.ts'
import type { ResourceAmounts } from '../model/task-spec.ts'
import { parseRfc3339 } from '../formats/rfc3339.ts'
import type { TaskView } from '../model/task.ts'

const failureMemoryMs = 5 * 60_000

/** What a node carries, kept up to date while a pass places more on it. */
export class NodeInfo {
  #nanoCpus = 0
  #memoryBytes = 0
  #wanted = 0
  /** Ids of the tasks that have not ended. */
  readonly #live = new Set<string>()
  /** Ids of the tasks that hold each port. */
  readonly #hostPorts = new Map<string, readonly string[]>()
  readonly #slotsOf = new Map<string, Set<number>>()
  readonly #failuresOf = new Map<string, number>()

  /** Reserved by tasks that still may use it, those on their way out too. */
  reservedWithout(except: TaskView | undefined): ResourceAmounts {
    const freed = this.#holds(except) ? except.spec.reservations : { nanoCpus: 0, memoryBytes: 0 }
    return {
      nanoCpus: this.#nanoCpus - freed.nanoCpus,
      memoryBytes: this.#memoryBytes - freed.memoryBytes,
    }
  }

  /** Tasks that are meant to run here. */
  wantedWithout(except: TaskView | undefined): number {
    return this.#wanted - Number(this.#holds(except) && except.isRunnable)
  }

  /** A task here, other than `except`, publishes this port on the node itself. */
  holdsPort(port: HostModePort, except: TaskView | undefined): boolean {
    return this.#hostPorts.get(portKey(port))?.some((id) => id !== except?.id) === true
  }

  #holds(task: TaskView | undefined): task is TaskView {
    return task !== undefined && this.#live.has(task.id)
  }

  /**
   * Slots of this service that are filled here, but for one: a task is not in the way of the one that
   * takes its place.
   */
  slotsOf(serviceId: string, except: number): number {
    const slots = this.#slotsOf.get(serviceId)
    if (slots === undefined) return 0
    return slots.size - Number(slots.has(except))
  }

  /** Tasks of this service that failed here within five minutes, as far as history is kept. */
  failuresOf(serviceId: string): number {
    return this.#failuresOf.get(serviceId) ?? 0
  }

  add(task: TaskView, nowMs: number): void {
    if (task.hasEnded) {
      if (isRecentFailure(task, nowMs)) increment(this.#failuresOf, task.serviceId)
      return
    }
    this.#live.add(task.id)
    this.#nanoCpus += task.spec.reservations.nanoCpus
    this.#memoryBytes += task.spec.reservations.memoryBytes
    for (const port of task.spec.hostPorts) {
      if (port.publishedPort === 0) continue
      const key = portKey(port)
      this.#hostPorts.set(key, [...(this.#hostPorts.get(key) ?? []), task.id])
    }
    if (!task.isRunnable) return
    this.#wanted++
    const slots = this.#slotsOf.get(task.serviceId) ?? new Set()
    this.#slotsOf.set(task.serviceId, slots.add(task.slot))
  }
}

const portKey = ({ protocol, publishedPort }: HostModePort): string =>
  `${publishedPort}/${protocol}`

function isRecentFailure(task: TaskView, nowMs: number): boolean {
  if (task.state !== 'failed' && task.state !== 'rejected') return false
  const endedAtMs = parseRfc3339(task.body.Status.Timestamp) ?? task.updatedAtMs
  return task.stopCause === null && nowMs - endedAtMs < failureMemoryMs
}

function increment(counts: Map<string, number>, key: string): void {
  counts.set(key, (counts.get(key) ?? 0) + 1)
}
