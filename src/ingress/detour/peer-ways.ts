import { backoffMs, jitterMs } from '#mesh/base/backoff.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { Peer } from '#wire/tables/route-table.ts'
import type { DetourDialer } from './detour-dialer.ts'
import { LinkLoss } from './link-loss.ts'
import type { Way } from './signal.ts'

export interface PeerWaysDeps {
  readonly clock: Clock
  readonly random: Random
  readonly detours: Pick<DetourDialer, 'callBack' | 'relaysTo' | 'isDraining'>
}

type WayHints = Pick<Peer, 'isDead' | 'isOutboundOnly'>

/** How many third nodes one attempt asks to relay. The next attempt asks others. */
const relaysPerAttempt = 3
/** A way that is unlikely to work is part of only one attempt in this many. */
const unlikelyPeriod = 4
const initialProbeMs = 1000
const maxProbeMs = 5000
/**
 * Longest interval between probes for a better way to an outbound-only peer. Such a peer can be
 * dialled only from its own network, so a later success is unlikely.
 */
const maxOutboundOnlyProbeMs = 60_000

/** Chooses the ways on which one worker dials one peer, and remembers the one that worked last. */
export class PeerWays {
  readonly loss: LinkLoss
  readonly #node: NodeId
  readonly #deps: PeerWaysDeps
  #current: Way | null = null
  #nextRelay = 0
  #probes = 0
  #probeAtMs = 0
  #wasDraining = false

  constructor(node: NodeId, deps: PeerWaysDeps) {
    this.loss = new LinkLoss(deps.clock)
    this.#node = node
    this.#deps = deps
  }

  /** The way of the newest tunnel that has responded. Before the first one, it is `direct`. */
  get current(): Way {
    return this.#current ?? 'direct'
  }

  /** Whether a third node could stand in for a silent link. */
  get hasRelay(): boolean {
    return this.#deps.detours.relaysTo(this.#node).length > 0
  }

  /** Records that a new tunnel has responded on `way`. Returns whether `current` has changed. */
  setCurrent(way: Way): boolean {
    const isChanged = way !== this.current
    this.#current = way
    if (isChanged) {
      this.loss.onWayChanged()
      this.#probes = 0
      this.#wasDraining = false
      this.#probeAtMs = this.#deps.clock.monotonicMs() + initialProbeMs
    }
    return isChanged
  }

  /** Returns the relays to ask, in order: the current one, this node, and some others. Drained ones come last. */
  relays(): NodeId[] {
    const { detours } = this.#deps
    const ways = new Set<Way>([this.current, detours.callBack ?? 'direct', ...this.#nextRelays()])
    return this.#drainedLast([...ways]).filter((way): way is NodeId => way !== 'direct')
  }

  /** Returns some of the third nodes that are not drained, and some that are. */
  #nextRelays(): NodeId[] {
    const { detours } = this.#deps
    const groups = Map.groupBy(detours.relaysTo(this.#node), (relay) => detours.isDraining(relay))
    const next = this.#nextRelay
    this.#nextRelay += relaysPerAttempt
    return [...groups.values()].flatMap((all) => {
      const start = next % all.length
      return [...all.slice(start), ...all.slice(0, start)].slice(0, relaysPerAttempt)
    })
  }

  #drainedLast(ways: readonly Way[]): Way[] {
    const rank = (way: Way): number => Number(this.#deps.detours.isDraining(way))
    return ways.toSorted((left, right) => rank(left) - rank(right))
  }

  /**
   * Returns the ways for a new tunnel, in the order in which to try them.
   *
   * @param failures - The attempts that have failed since a tunnel last responded.
   * @param isStarting - The peer has never responded and refuses the connection, so its ingress is probably not up yet.
   */
  forDial({ isDead, isOutboundOnly }: WayHints, failures: number, isStarting: boolean): Way[] {
    const triesAll = failures % unlikelyPeriod === unlikelyPeriod - 1
    const isLikelyDown = (isDead === true || isStarting) && failures >= unlikelyPeriod
    const skipsDetours = isLikelyDown && !triesAll
    const skipsDirect = isOutboundOnly === true && this.#current !== 'direct' && !triesAll
    if (skipsDirect) return this.relays()
    if (skipsDetours) return ['direct']
    return this.#drainedLast([...new Set<Way>([this.current, 'direct', ...this.relays()])])
  }

  /** Returns the ways that may be better than `way`, if it is time to try them again, or its relay was just drained. */
  forProbe(way: Way, { isOutboundOnly }: WayHints): Way[] {
    const { isHeavy } = this.loss
    if (way === 'direct' && !isHeavy) return []

    const { clock, random, detours } = this.#deps
    const nowMs = clock.monotonicMs()
    const isDraining = detours.isDraining(this.current)
    if (isDraining && !this.#wasDraining) this.#probes = 0
    else if (nowMs < this.#probeAtMs || this.loss.isPaused) return []
    this.#wasDraining = isDraining
    const maxMs = isOutboundOnly === true ? maxOutboundOnlyProbeMs : maxProbeMs
    this.#probeAtMs = nowMs + jitterMs(backoffMs(++this.#probes, initialProbeMs, maxMs), random)

    if (isDraining) return ['direct', ...this.relays().filter((it) => !detours.isDraining(it))]
    if (isHeavy) {
      // A call-back would cross the same link. One way at a time, or the nearest would always win.
      const relays = detours.relaysTo(this.#node).filter((it) => !detours.isDraining(it))
      const isDialable = isOutboundOnly !== true && way !== detours.callBack
      const candidates: Way[] = isDialable ? [...relays, 'direct'] : relays
      const others = candidates.filter((it) => it !== way)
      return others.length === 0 ? [] : others.splice(random.below(others.length), 1)
    }
    const { callBack } = detours
    return callBack === null || way === callBack ? ['direct'] : ['direct', callBack]
  }
}
