import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { sourceKeyOf } from '#mesh/base/ip-address.ts'
import type { LoadCounts, RefusalCount } from '#wire/ingress-counts.ts'
import type { RefusalReason } from '#wire/ingress-series.ts'
import { exceedsShare, marginOf, maxPendingOf, onsets, type IngressCapacity } from './capacity.ts'
import { RequestLimiter } from './request-limiter.ts'
import { countTables, totalCells, type SharedCounts } from './shared-counts.ts'

/** What a `NodeLoad` needs from its worker. */
export interface NodeLoadDeps {
  readonly clock: Clock
  /** Runs an action after the events of the current loop iteration. */
  defer(action: () => void): void
  /** The open sockets of this thread, of all kinds. */
  countSockets(): number
  /** The streams that this thread has opened to a peer. */
  countStreamsTo(node: NodeId): number
  /** The streams that one thread, and that the whole node, can have to one peer. */
  readonly maxStreams: { readonly perThread: number; readonly perNode: number }
  /**
   * Asks the worker to close idle connections. It is called from admissions, so it must act later.
   */
  onNearlyFull(): void
  onRefused(reason: RefusalReason, source: string): void
}

/** The source that units are counted for. */
export interface Holder {
  /** The key of the IPv4 address or IPv6 /64. */
  readonly sourceKey: number
  /** The key of the IPv6 /48, or 0. */
  readonly prefixKey: number
  /**
   * Whether the source is a trusted proxy. A proxy carries many clients, so it has no share and is
   * refused last.
   */
  readonly isProxy: boolean
  /** Whether the source is a container that calls a port of `mesh.http`. */
  readonly isInternal?: boolean
}

/** The tasks that a request or connection may be sent to. */
export interface LoadTarget {
  /** The key under which the target is counted in `countTables.targets`. */
  readonly countKey: number
  readonly endpoints: readonly { readonly node: NodeId }[]
}

/**
 * What a unit is taken for, as a key of `onsets`. Passing the onset itself would allocate a number
 * for each request.
 */
export type UnitKind = 'connections' | 'requests'

/** How many connections to one task the local ports allow. Linux has 28,232 by default. */
const localPorts = 28_000
/**
 * The fewest units that a source must hold to be refused for a full tunnel or task. With fewer, it
 * is not the cause.
 */
const minPathUnits = 256
/** The share of a service's pending requests beyond which those above `mesh.max-requests` are shed. */
const nearlyFullQueue = 0.9
/** What a source may hold after it has filled the TCP memory. Otherwise it would do so again at once. */
const throttling = { maxUnits: 32, durationMs: 60_000 } as const

/**
 * One worker's view of how full the node is. It decides whether a source may have another unit or
 * more memory for heads. While this thread has few units, it reads nothing that other threads write.
 */
export class NodeLoad {
  readonly counts: SharedCounts
  readonly requestLimiter: RequestLimiter
  readonly #deps: NodeLoadDeps
  #capacity: IngressCapacity
  #margin = 0
  #threadMargin = 0
  /** How many units this thread admits without a look at the other threads' counts. */
  #uncheckedUnits = 0
  /** The units of this thread's permits. */
  #heldUnits = 0
  /** What this thread has added to the node's count of streams to each peer. */
  readonly #streams = new Map<NodeId, number>()
  readonly #refusals = new Map<RefusalReason, RefusalCount>()
  /** The sources that this thread has throttled, each with the monotonic time at which that ends. */
  readonly #throttledUntilMs = new Map<number, number>()
  /** Whether any thread had throttled a source at the last `report`. */
  #hasThrottled = false
  #serial = 0

  constructor(counts: SharedCounts, capacity: IngressCapacity, deps: NodeLoadDeps) {
    this.counts = counts
    this.#deps = deps
    this.#capacity = capacity
    this.setCapacity(capacity)
    this.requestLimiter = new RequestLimiter({
      clock: deps.clock,
      counts,
      defer: (action) => deps.defer(action),
      isQueueNearlyFull: (key) =>
        counts.count(countTables.pending, key) > nearlyFullQueue * maxPendingOf(this.#capacity),
    })
  }

  setCapacity(capacity: IngressCapacity): void {
    this.#capacity = capacity
    this.#margin = marginOf(capacity.units)
    this.#threadMargin = marginOf(capacity.threadUnits)
    // Together, the threads take at most an eighth of the margin unchecked.
    this.#uncheckedUnits = Math.floor(this.#margin / 8 / this.counts.threads)
  }

  /** Counts units for a holder. `delta` is negative to free them. */
  addUnits({ sourceKey, prefixKey, isInternal }: Holder, delta: number): void {
    if (isInternal === true) this.counts.addToTotal(totalCells.internalUnits, delta)
    this.#heldUnits += delta
    this.counts.add(countTables.units, sourceKey, delta)
    if (prefixKey !== 0) this.counts.add(countTables.units, prefixKey, delta)
    this.#publishUnits()
  }

  /** Whether a holder may keep the unit that was just added. */
  admitsUnit({ sourceKey, prefixKey, isProxy, isInternal }: Holder, kind: UnitKind): boolean {
    if (this.#ownUnits <= this.#uncheckedUnits) return true
    const used = this.counts.total(totalCells.units)
    if (this.#isOutsideMargins(used)) return true
    const headroom = this.#headroom(used)
    const onset = onsets[kind]
    if (headroom >= onset) return true
    if (headroom < onsets.shedding) this.#deps.onNearlyFull()
    if (isInternal === true && this.hasRoomForInternal) return headroom > onsets.internal
    if (isProxy) return headroom >= 0
    const held = this.counts.count(countTables.units, sourceKey)
    if (exceedsShare(held, used, headroom / onset)) return false
    if (prefixKey === 0 || headroom >= onsets.prefixes) return true
    return this.counts.count(countTables.units, prefixKey) <= used / 2
  }

  /** Returns why the request or connection that was just added to `target` must be refused, or null. */
  checkTarget(holder: Holder, target: LoadTarget): RefusalReason | null {
    if (this.#ownUnits <= this.#uncheckedUnits) return null
    if (holder.isInternal === true && this.hasRoomForInternal) return null
    const used = this.counts.total(totalCells.units)
    if (!this.#isOutsideMargins(used) && this.#headroom(used) < onsets.upstreams) {
      if (this.counts.count(countTables.targets, target.countKey) > used / 4) {
        return 'upstream-share'
      }
    }
    const { perThread, perNode } = this.#deps.maxStreams
    if (holder.isProxy || used < perThread / 2) return null
    const held = this.counts.count(countTables.units, holder.sourceKey)
    if (held < minPathUnits) return null
    return exceedsShare(held, perNode, this.#pathHeadroom(target)) ? 'path-share' : null
  }

  /**
   * Takes a place among the pending requests of a service, on all threads. Returns false if there is
   * none. Otherwise `releasePending` must follow.
   *
   * @param source - The client's address, for the report of a refusal.
   */
  takePending(serviceId: string, source: string): boolean {
    const key = this.counts.keyOf(serviceId)
    const max = maxPendingOf(this.#capacity)
    if (this.counts.tryIncrement(countTables.pending, key, max)) return true
    this.recordRefusal('pending-requests', source)
    return false
  }

  releasePending(serviceId: string): void {
    this.counts.add(countTables.pending, this.counts.keyOf(serviceId), -1)
  }

  /** Returns a number that rises with each call. It wraps within V8's small integers. */
  nextSerial(): number {
    this.#serial = (this.#serial + 1) & 0x3fff_ffff
    return this.#serial
  }

  /** Limits a source to few units for a while, on all threads. */
  throttle({ sourceKey }: Holder): void {
    if (!this.#throttledUntilMs.has(sourceKey)) this.counts.add(countTables.throttled, sourceKey, 1)
    this.#throttledUntilMs.set(sourceKey, this.#deps.clock.monotonicMs() + throttling.durationMs)
    this.#publishThrottled()
  }

  /** Whether a holder is throttled, and may not keep the unit that was just added. */
  exceedsThrottle({ sourceKey, isProxy }: Holder): boolean {
    if (!this.#hasThrottled || isProxy) return false
    if (this.counts.count(countTables.throttled, sourceKey) === 0) return false
    return this.counts.count(countTables.units, sourceKey) > throttling.maxUnits
  }

  /** Counts memory for heads. `deltaKib` is negative to free it. */
  addHeadMemory({ sourceKey }: Holder, deltaKib: number): void {
    this.counts.add(countTables.heads, sourceKey, deltaKib)
    this.counts.addToTotal(totalCells.headKib, deltaKib)
  }

  /** Whether a holder may keep the memory that was just added. `onset` is one of `headOnsets`. */
  admitsHeadMemory(
    { sourceKey, isProxy }: Holder,
    onset: number,
    maxBytes = this.#capacity.headBytes,
  ): boolean {
    const maxKib = maxBytes / 1024
    const used = this.counts.total(totalCells.headKib)
    const held = isProxy ? 0 : this.counts.count(countTables.heads, sourceKey)
    return !exceedsShare(held, used, (maxKib - used) / (maxKib * onset))
  }

  /** Counts the growth of HTTP/2 windows. `deltaBytes` is negative to free it. */
  addWindowMemory({ sourceKey }: Holder, deltaBytes: number): void {
    this.counts.add(countTables.windows, sourceKey, deltaBytes)
    this.counts.addToTotal(totalCells.windowBytes, deltaBytes)
  }

  /** Takes memory for larger windows, or returns false. A source gets at most a quarter of the budget. */
  takeWindowMemory(holder: Holder, bytes: number): boolean {
    const { windowBytes } = this.#capacity
    // Adding first keeps two threads from both taking the last part.
    this.addWindowMemory(holder, bytes)
    const used = this.counts.total(totalCells.windowBytes)
    const held = holder.isProxy ? 0 : this.counts.count(countTables.windows, holder.sourceKey)
    if (used <= windowBytes && held <= windowBytes / 4) return true

    this.addWindowMemory(holder, -bytes)
    return false
  }

  /** Whether more than half of the budget for larger windows is taken. */
  get isWindowMemoryScarce(): boolean {
    return this.counts.total(totalCells.windowBytes) > this.#capacity.windowBytes / 2
  }

  /** Whether a node that has `streams` to this thread may open another. Its clients are unknown. */
  admitsPeerStream(node: NodeId, streams: number): boolean {
    this.#publishUnits()
    if (this.#ownUnits <= this.#uncheckedUnits) return true
    const headroom = this.#headroom(this.counts.total(totalCells.units))
    const isHeavy =
      streams > this.#uncheckedUnits &&
      exceedsShare(streams, this.#ownUnits, headroom / onsets.heavyPeers)
    if (!isHeavy && headroom > onsets.peers) return true
    this.recordRefusal('peer', node)
    return false
  }

  /**
   * Whether the calls between services are within their half of the capacity. They are then refused
   * after all visitors, whose requests wait for them.
   */
  get hasRoomForInternal(): boolean {
    return 2 * this.counts.total(totalCells.internalUnits) <= this.#capacity.units
  }

  /** Whether idle connections should be closed. */
  get isNearlyFull(): boolean {
    this.#publishUnits()
    return this.#headroom(this.counts.total(totalCells.units)) < onsets.shedding
  }

  /** Whether an idle connection of the client at `address` should be closed now. */
  shouldShed(address: string): boolean {
    const used = this.counts.total(totalCells.units)
    const headroom = this.#headroom(used)
    if (headroom >= onsets.shedding) return false
    const held = this.counts.count(countTables.units, this.counts.keyOf(sourceKeyOf(address)))
    // Before any other measure refuses light sources, their idle connections may be closed too.
    const left = (headroom - onsets.prefixes) / (onsets.shedding - onsets.prefixes)
    if (!exceedsShare(held, used, left)) return false
    this.recordRefusal('idle-closed', address)
    return true
  }

  recordRefusal(reason: RefusalReason, source: string): void {
    const count = (this.#refusals.get(reason)?.count ?? 0) + 1
    const lastAtMs = this.#deps.clock.nowMs()
    this.#refusals.set(reason, { reason, count, lastAtMs, lastSource: source })
    this.#deps.onRefused(reason, source)
  }

  /** Returns the counters, and updates what other threads know of this one. Call it periodically. */
  report(): LoadCounts {
    this.#publishUnits()
    this.#publishThrottled()
    for (const node of this.#streams.keys()) {
      if (this.#publishStreams(node) === 0) this.#streams.delete(node)
    }
    return {
      slots: this.counts.total(totalCells.units),
      maxSlots: this.#capacity.units,
      bound: this.#capacity.bound,
      headBytes: 1024 * this.counts.total(totalCells.headKib),
      refusals: [...this.#refusals.values()],
    }
  }

  /**
   * This thread's load: its permits' units or its sockets, whichever is more. A request to another
   * node or over HTTP/2 has no socket, and an idle socket has no permit.
   */
  get #ownUnits(): number {
    return Math.max(this.#heldUnits, this.#deps.countSockets())
  }

  /**
   * Ends the throttling that has expired, and shares the number of throttled sources with the other
   * threads.
   */
  #publishThrottled(): void {
    for (const [sourceKey, untilMs] of this.#throttledUntilMs) {
      if (this.#deps.clock.monotonicMs() < untilMs) continue
      this.#throttledUntilMs.delete(sourceKey)
      this.counts.add(countTables.throttled, sourceKey, -1)
    }
    this.counts.setOwnTotal(totalCells.throttled, this.#throttledUntilMs.size)
    this.#hasThrottled = this.counts.total(totalCells.throttled) > 0
  }

  #publishUnits(): void {
    this.counts.setOwnTotal(totalCells.units, this.#ownUnits)
  }

  /**
   * Whether the process and this thread both have their whole margin free. This is the usual case,
   * so it uses only integers.
   */
  #isOutsideMargins(used: number): boolean {
    const { units, threadUnits } = this.#capacity
    return units - used >= this.#margin && threadUnits - this.#ownUnits >= this.#threadMargin
  }

  /** Returns the free units of the process or of this thread, in margins, whichever is less. */
  #headroom(used: number): number {
    const { units, threadUnits } = this.#capacity
    const ofThread = (threadUnits - this.#ownUnits) / this.#threadMargin
    return Math.min((units - used) / this.#margin, ofThread)
  }

  /** Returns the least headroom of the local ports and the tunnels on the way to the tasks. */
  #pathHeadroom({ countKey, endpoints }: LoadTarget): number {
    const { perThread, perNode } = this.#deps.maxStreams
    const open = this.counts.count(countTables.targets, countKey)
    let headroom = (Math.max(1, endpoints.length) * localPorts - open) / (localPorts / 16)
    for (const { node } of endpoints) {
      const own = this.#publishStreams(node)
      if (own === 0) continue
      const all = this.counts.count(countTables.targets, this.counts.keyOf(node))
      const ofThread = (perThread - own) / (perThread / 48)
      headroom = Math.min(headroom, ofThread, (perNode - all) / (perNode / 16))
    }
    return headroom
  }

  /** Updates the shared count of streams to a peer, and returns this thread's part of it. */
  #publishStreams(node: NodeId): number {
    const open = this.#deps.countStreamsTo(node)
    const published = this.#streams.get(node) ?? 0
    if (open === published) return open
    this.counts.add(countTables.targets, this.counts.keyOf(node), open - published)
    this.#streams.set(node, open)
    return open
  }
}
