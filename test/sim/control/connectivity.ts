import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'

/** A failed link between two machines. */
export interface LinkCut {
  readonly from: NodeId
  readonly to: NodeId
  /** Otherwise `to` can still dial `from`. */
  readonly isBothWays: boolean
  /** False if no detour replaces the link. */
  readonly hasDetour: boolean
}

/** The time from a cut until a detour works. */
export const detourDelayMs = 3000

/**
 * Tracks which daemons can communicate: both must be up, on the same side of a partition, and have a
 * link or a detour.
 */
export class Connectivity {
  readonly nodes: readonly NodeId[]
  readonly #side = new Map<NodeId, number>()
  readonly #up = new Set<NodeId>()
  readonly #listeners: (() => void)[] = []
  readonly #clock: Clock
  readonly #disconnectedAtMs = new Map<NodeId, number>()
  #cut: (LinkCut & { readonly atMs: number }) | null = null

  constructor(nodes: readonly NodeId[], clock: Clock) {
    this.nodes = nodes
    this.#clock = clock
    for (const node of nodes) this.#side.set(node, 0)
  }

  onChange(listener: () => void): void {
    this.#listeners.push(listener)
  }

  isUp(node: NodeId): boolean {
    return this.#up.has(node)
  }

  /** Whether packets pass between two machines, even if no daemon runs on them. */
  isLinked(one: NodeId, other: NodeId): boolean {
    return this.canDial(one, other) || this.canDial(other, one)
  }

  /** Whether one machine can open a connection to another, directly or by a detour. */
  canDial(from: NodeId, to: NodeId): boolean {
    if (this.#side.get(from) !== this.#side.get(to)) return false
    const cut = this.#cut
    if (cut === null || !this.#isCut(from, to)) return true
    if (!cut.hasDetour || this.#clock.monotonicMs() < cut.atMs + detourDelayMs) return false
    return !cut.isBothWays || this.hasRelay(from, to)
  }

  /** Whether a third daemon on their side can pass messages between two machines. */
  hasRelay(one: NodeId, other: NodeId): boolean {
    const isBeside = (node: NodeId): boolean => this.#side.get(node) === this.#side.get(one)
    const isThird = (node: NodeId): boolean => node !== one && node !== other && this.isUp(node)
    return isBeside(other) && this.nodes.some((node) => isThird(node) && isBeside(node))
  }

  get hasCut(): boolean {
    return this.#cut !== null
  }

  #isCut(from: NodeId, to: NodeId): boolean {
    const cut = this.#cut
    if (cut?.from === from && cut.to === to) return true
    return cut?.isBothWays === true && cut.from === to && cut.to === from
  }

  /** Cuts a link until `mendLink`. Only one is cut at a time. */
  cutLink(cut: LinkCut): void {
    this.#cut = { ...cut, atMs: this.#clock.monotonicMs() }
    this.#clock.after(detourDelayMs, () => this.#changed())
    this.#changed()
  }

  mendLink(): void {
    if (this.#cut === null) return
    for (const node of [this.#cut.from, this.#cut.to]) {
      this.#disconnectedAtMs.set(node, this.#clock.monotonicMs())
    }
    this.#cut = null
    this.#changed()
  }

  reaches(one: NodeId, other: NodeId): boolean {
    return this.isUp(one) && this.isUp(other) && this.isLinked(one, other)
  }

  /** The last time at which this node's daemon was down, one of its links was cut, or the network was partitioned. */
  lastDisconnectedMs(node: NodeId): number {
    const isCutOff = node === this.#cut?.from || node === this.#cut?.to
    if (!this.isUp(node) || !this.isFullyConnected || isCutOff) return this.#clock.monotonicMs()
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
