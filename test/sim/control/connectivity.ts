import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'

/** Tracks which daemons can communicate: both must be up and on the same side of a partition. */
export class Connectivity {
  readonly #side = new Map<NodeId, number>()
  readonly #up = new Set<NodeId>()
  readonly #listeners: (() => void)[] = []
  readonly #clock: Clock
  readonly #disconnectedAtMs = new Map<NodeId, number>()

  constructor(nodes: readonly NodeId[], clock: Clock) {
    this.#clock = clock
    for (const node of nodes) this.#side.set(node, 0)
  }

  get nodes(): NodeId[] {
    return [...this.#side.keys()]
  }

  onChange(listener: () => void): void {
    this.#listeners.push(listener)
  }

  isUp(node: NodeId): boolean {
    return this.#up.has(node)
  }

  /** Whether packets pass between two machines, even if no daemon runs on them. */
  isLinked(one: NodeId, other: NodeId): boolean {
    return this.#side.get(one) === this.#side.get(other)
  }

  reaches(one: NodeId, other: NodeId): boolean {
    return this.isUp(one) && this.isUp(other) && this.isLinked(one, other)
  }

  /** The last time at which this node's daemon was down or the network was partitioned. */
  lastDisconnectedMs(node: NodeId): number {
    if (!this.isUp(node) || !this.isFullyConnected) return this.#clock.monotonicMs()
    return this.#disconnectedAtMs.get(node) ?? Number.NEGATIVE_INFINITY
  }

  get isFullyConnected(): boolean {
    return new Set(this.#side.values()).size === 1
  }

  setUp(node: NodeId, isUp: boolean): void {
    this.#disconnectedAtMs.set(node, this.#clock.monotonicMs())
    if (isUp) this.#up.add(node)
    else this.#up.delete(node)
    this.#changed()
  }

  partition(nodes: readonly NodeId[]): void {
    for (const node of nodes) this.#side.set(node, 1)
    this.#changed()
  }

  heal(): void {
    for (const node of this.nodes) {
      this.#side.set(node, 0)
      this.#disconnectedAtMs.set(node, this.#clock.monotonicMs())
    }
    this.#changed()
  }

  #changed(): void {
    for (const listener of this.#listeners) listener()
  }
}
