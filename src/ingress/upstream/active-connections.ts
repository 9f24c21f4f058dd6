import type { HostStats } from './load-balancer.ts'

/** Open connections from the clients of this thread, per task: what picking compares. */
export class ActiveConnections implements HostStats {
  readonly #open = new Map<string, number>()

  costOf(task: string): number {
    return this.#open.get(task) ?? 0
  }

  add(task: string): void {
    this.#open.set(task, this.costOf(task) + 1)
  }

  remove(task: string): void {
    const left = this.costOf(task) - 1
    if (left > 0) this.#open.set(task, left)
    else this.#open.delete(task)
  }
}
