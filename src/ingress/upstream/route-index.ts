import { parseAddress, type Address } from '../../io/loop.ts'
import type { ListenerConfig, LocalTask, Peer, RouteTable } from '../../routing/route-table.ts'

/** The route table of this moment, looked up by what a connection knows. */
export class RouteIndex {
  #table: RouteTable | null = null
  /** By protocol and port. */
  #listeners = { tcp: new Map<number, ListenerConfig>(), udp: new Map<number, ListenerConfig>() }
  #tasks: ReadonlyMap<string, LocalTask> = new Map()
  #peers: ReadonlyMap<string, Peer> = new Map()
  /** Of the tasks here, as far as they were dialled. */
  readonly #addresses = new Map<string, Address | null>()
  /** Where the tasks run that clients may be sent to; null until somebody asks. */
  #nodes: Map<string, string> | null = null
  /** Tasks here and elsewhere of which an order said that they drain, before a table did. */
  readonly #draining = new Set<string>()
  readonly #waiting = new Set<() => void>()

  get table(): RouteTable | null {
    return this.#table
  }

  /** Tables replace each other whole. */
  replace(table: RouteTable): void {
    this.#table = table
    this.#addresses.clear()
    this.#listeners = { tcp: new Map(), udp: new Map() }
    for (const listener of table.listeners) {
      this.#listeners[listener.protocol].set(listener.port, listener)
    }
    this.#tasks = new Map(table.localTasks.map((task) => [task.task, task]))
    this.#peers = new Map(table.peers.map((peer) => [peer.node, peer]))
    this.#nodes = null
    for (const task of this.#draining) {
      if (!this.#tasks.has(task) && this.#nodeOf(task) === undefined) this.#draining.delete(task)
    }
    this.notifyWaiters()
  }

  /** Something else has changed that may open a way: everybody who waits looks again. */
  notifyWaiters(): void {
    const waiting = [...this.#waiting]
    this.#waiting.clear()
    for (const tell of waiting) tell()
  }

  listener(port: number, protocol: ListenerConfig['protocol'] = 'tcp'): ListenerConfig | undefined {
    return this.#listeners[protocol].get(port)
  }

  isPeer(node: string): boolean {
    return this.#peers.has(node)
  }

  isPeerDead(node: string): boolean {
    return this.#peers.get(node)?.isDead === true
  }

  /** Of a task of this node. */
  markDraining(task: string): void {
    this.#draining.add(task)
  }

  /** Another node says it of one of its own. */
  markRemoteDraining(node: string, task: string): void {
    if (this.#nodeOf(task) === node) this.#draining.add(task)
  }

  isDraining(task: string): boolean {
    return this.#draining.has(task)
  }

  /** Where to dial a task; null when it is not run here, drains, or is another assignment. */
  localAddressOf(task: string, generation: number, targetPort: number): Address | null {
    const local = this.#tasks.get(task)
    if (local === undefined || local.draining || this.isDraining(task)) return null
    if (local.generation !== generation) return null
    return this.#addresses.getOrInsertComputed(local.targets[targetPort] ?? '', parseAddress)
  }

  /** Calls once, at the next change; the returned function takes it back. */
  onceChanged(tell: () => void): () => void {
    this.#waiting.add(tell)
    return () => void this.#waiting.delete(tell)
  }

  #nodeOf(task: string): string | undefined {
    if (this.#nodes !== null) return this.#nodes.get(task)
    this.#nodes = new Map()
    for (const { endpoints } of this.#table?.listeners ?? []) {
      for (const endpoint of endpoints) this.#nodes.set(endpoint.task, endpoint.node)
    }
    return this.#nodes.get(task)
  }
}
