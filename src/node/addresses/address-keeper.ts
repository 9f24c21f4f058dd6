import { backoffMs } from '#mesh/base/backoff.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { isInSubnet } from '#mesh/base/ip-address.ts'
import type { Log } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { elect, hasAddress, intentOf, isStranded } from '#model/addresses/election.ts'
import { mayReplace, servesMore } from '#model/addresses/election.ts'
import type { AddressIntent, Contender, Election } from '#model/addresses/election.ts'
import { toJson } from '#model/catalog-object.ts'
import type { FloatingAddress } from '#model/cluster/floating-address.ts'
import { defaultDrainMs } from '#model/labels/ingress-options.ts'
import type { ClaimObstacle, AddressRecord, ClaimState } from '#model/observed.ts'
import { servicesOf } from '#model/service.ts'
import { leaseMs } from '#platform/kernel/interfaces.ts'
import { KernelError } from '#platform/kernel/syscalls.ts'
import type { IngressSupervisor } from '../ingress-control/ingress-supervisor.ts'
import type { ClusterStore } from '../state/cluster-store.ts'
import type { AddressHost } from './address-host.ts'
import { closedPortsOn, placeAddress, routerOn } from './placement.ts'
import type { AddressPlacement, HostLinks, SegmentLink } from './placement.ts'
import { RemovedMacs } from './removed-macs.ts'
import { SegmentProbe } from './segment-probe.ts'
import { SegmentView } from './segment-view.ts'

/** Whether the node could serve an address. While it is `starting`, that is not known. */
export type NodeFitness = 'fit' | 'starting' | 'stopping' | 'no-ingress' | 'publish-addr'

type IngressState = Pick<IngressSupervisor, 'isSilent' | 'bindStates'>

interface AddressKeeperDeps {
  readonly node: Pick<MeshNode, 'self' | 'publish'>
  readonly store: Pick<ClusterStore, 'view'>
  readonly host: AddressHost
  /** A cached `host.read`, which `onAddressChange` invalidates. */
  readonly readLinks: () => HostLinks
  readonly onAddressChange: (isAdded: boolean) => void
  /** Makes the owner call `update` soon. */
  readonly requestUpdate: () => void
  readonly clock: Clock
  readonly log: Log
}

/** The period of renewals, of announcements, and of the holder's search for rivals. */
const periodMs = 5000
/** The time after which the kernel of a machine without a daemon has surely dropped the address. */
const expiredMs = leaseMs + periodMs
/** A holder keeps the address this long without a carrier or an ingress, as while a crashed ingress is replaced. */
const graceMs = 1500
/**
 * How much longer each candidate waits with its claim than the candidate before it, which may never
 * claim the address.
 */
const rankDelayMs = 2000
/**
 * How long a candidate must serve more ports than the holder before it takes over, because reports
 * arrive in any order.
 */
const preemptMs = 5000
/**
 * The number of probe rounds for a rival machine before the pauses begin to grow, because the rival
 * may be about to let go.
 */
const fastRounds = 30
/**
 * How long a restarted daemon waits before it holds an address that it has found in the kernel. The
 * records of other nodes arrive within this time.
 */
const resumeMs = 3000
/**
 * The delay of the first announcement in a handover, in which the ingress opens its UDP ports and
 * `listen` addresses.
 */
const bindMs = 400
/**
 * How long after a successor's claim the handover counts as complete. The successor has announced
 * the address by then.
 */
const overlapMs = 1500
const maxSuccessorWaitMs = 8000
const connectionsPeriodMs = 500
/** This many candidates probe the holder every second. The second covers a switch that fails with two nodes. */
const watchers = 2
/**
 * How often the candidates that do not watch the holder probe it. They also do so after each claim.
 */
const verifyPeriodMs = 60_000
/**
 * How long a node that reaches no other node listens for a holder's announcements before it claims
 * the address. After a change in the cluster, a holder announces every second.
 */
const listenMs = 1500
const maxFailureRetryMs = 300_000

/** What the keeper knows of its current state. Times are monotonic, except `sinceMs`. */
interface Claim {
  readonly state: ClaimState
  readonly sinceMs: number
  enteredAtMs: number
  /** `holding`: the time of the next announcement, and how many are left of a burst. */
  announceAtMs: number
  burst: number
  /** `holding`: a machine that may still have the address has responded before the claim. */
  readonly isContested: boolean
  /** `releasing`: when the successor was first seen, and when to look for connections next. */
  successorAtMs: number | null
  checkAtMs: number
  isHandedOver: boolean
  isIdle: boolean
}

/** The progress of the probe rounds since this node's intent last changed. */
interface Probing {
  readonly key: string
  rounds: number
  endedAtMs: number
  /** `contend`: the end of the first of the latest rounds that would all allow a claim. */
  freeSinceMs?: number | null
}

/**
 * This node's part in one floating address. It is level-triggered: `update` compares the election with the
 * kernel, takes one step, publishes the node's record, and sets one timer for the next step that is due.
 */
export class AddressKeeper {
  readonly #address: string
  readonly #deps: AddressKeeperDeps
  readonly #segment: SegmentProbe
  readonly #seen: SegmentView
  #placement: AddressPlacement = { link: null, problem: null, leasedOn: null, macs: [] }
  readonly #removed = new RemovedMacs(expiredMs)
  #ingress: IngressState | null = null
  #claim: Claim
  #probing: Probing = { key: '', rounds: 0, endedAtMs: 0 }
  #problem: ClaimObstacle | null = null
  #unfitSinceMs: number | null = null
  #failure: { readonly errno: string; readonly count: number; readonly atMs: number } | null = null
  /** A machine that has responded, and should not have. */
  #rival: { readonly mac: string; readonly sinceMs: number } | null = null
  /**
   * The previous holder during a handover, to which this node forwards the TCP segments of that
   * holder's open connections. `isReady` once the rules exist.
   */
  #predecessor: { readonly id: NodeId; isReady: boolean } | null = null
  /**
   * The node that last held the address. Its record is trusted during a handover, even if it no
   * longer meets the constraints.
   */
  #lastHolder: NodeId | null = null
  /** The states of all nodes at the last announcement. */
  #announcedStates = ''
  #changedAtMs = -Infinity
  #renewedAtMs = -Infinity
  #wakeAtMs = Infinity
  #cancelWake = (): void => {}

  constructor(address: string, deps: AddressKeeperDeps) {
    this.#address = address
    this.#deps = deps
    this.#seen = new SegmentView({ ...deps, onChange: deps.requestUpdate })
    this.#segment = new SegmentProbe(address, {
      ...deps,
      onChange: deps.requestUpdate,
      onResponse: (mac, isAnnouncement) => {
        const isOther = !this.#placement.macs.includes(mac) && !this.#removed.has(mac)
        if (isOther) this.#seen.onResponse(mac, isAnnouncement)
      },
    })
    this.#claim = this.#newClaim('none')
    // A daemon that was killed in a handover has left its rules.
    void this.#forward(null)
  }

  /** Whether no new connection to the address depends on this node. */
  get isHandedOver(): boolean {
    return this.#claim.state === 'none' || this.#claim.isHandedOver || this.#problem === 'failed'
  }

  update(address: FloatingAddress, fitness: NodeFitness, ingress: IngressState | null): void {
    this.#ingress = ingress
    this.#cancelWake()
    this.#wakeAtMs = Infinity

    try {
      this.#followHost(fitness)
      const { store, node } = this.#deps
      const before = elect(store.view, address)
      const claims = before.holders.filter(({ id }) => id !== node.self)
      this.#seen.follow(claims, isStranded(store.view, before, node.self))
      this.#removed.follow(before, this.#nowMs)
      if (this.#problem === null && this.#isTaken(before)) this.#problem = 'taken'
      this.#publish()
      this.#step(elect(store.view, address, this.#seen.silent))
    } catch (error) {
      if (!(error instanceof KernelError)) throw error
      this.#fail(error)
    }

    this.#publish()
    if (this.#wakeAtMs === Infinity) return
    const { clock, requestUpdate } = this.#deps
    this.#cancelWake = clock.after(this.#wakeAtMs - this.#nowMs, requestUpdate)
  }

  /** Ends the keeper, removes the address from the kernel, and deletes the record. */
  remove(): void {
    this.#close(() => this.#drop('this node no longer keeps it'))
    this.#deps.node.publish(`address/${this.#address}`, null)
  }

  /** Ends the keeper, and leaves the address and the record. */
  detach(): void {
    const { link } = this.#placement
    this.#close(() => {
      if (this.#claim.state !== 'none' && link !== null) this.#renew(link)
    })
  }

  #close(lastStep: () => void): void {
    this.#cancelWake()
    this.#segment[Symbol.dispose]()
    this.#seen.forgetRouter()
    try {
      lastStep()
    } catch (error) {
      if (!(error instanceof KernelError)) throw error
      this.#deps.log.warn({ address: this.#address, err: error }, 'cannot change the address')
    }
  }

  get #nowMs(): number {
    return this.#deps.clock.monotonicMs()
  }

  /** Whether a time has come. If it has not, the keeper is updated then. */
  #isDue(atMs: number): boolean {
    if (this.#nowMs >= atMs) return true
    this.#wakeAtMs = Math.min(this.#wakeAtMs, atMs)
    return false
  }

  /** Reads the kernel's state, and sets the problem that follows from it and from `fitness`. */
  #followHost(fitness: NodeFitness): void {
    const { readLinks, onAddressChange } = this.#deps
    if (this.#failure !== null) {
      const { atMs, count } = this.#failure
      if (!this.#isDue(atMs + backoffMs(count, periodMs, maxFailureRetryMs))) return
    }

    const hadAddress = this.#claim.state !== 'none'
    // After a long pause of this process, a renewal must not bring back an address that has expired.
    if (hadAddress && this.#nowMs - this.#renewedAtMs > 2 * periodMs) onAddressChange(false)
    const { link, problem, leasedOn } = (this.#placement = placeAddress(this.#address, readLinks()))
    if (hadAddress && leasedOn === null) this.#drop('it has expired, or another program removed it')
    if (!hadAddress && leasedOn !== null) this.#enter('resuming')
    if (link !== null && problem === null) this.#segment.open(link)
    if (fitness === 'starting' && this.#claim.state === 'resuming') {
      this.#claim.enteredAtMs = this.#nowMs
    }

    this.#problem = this.#afterGrace(problem ?? this.#problemOf(fitness))
    const isMisplaced = problem !== null && this.#problem !== null
    const hasMoved = leasedOn !== null && leasedOn !== link?.index
    if (isMisplaced || hasMoved) this.#drop(problem ?? 'its interface has changed')
  }

  #problemOf(fitness: NodeFitness): ClaimObstacle | null {
    if (fitness === 'starting') return this.#claim.state === 'none' ? 'no-ingress' : null
    return fitness === 'fit' ? null : fitness
  }

  #afterGrace(problem: ClaimObstacle | null): ClaimObstacle | null {
    const mayPass = problem === 'no-carrier' || problem === 'no-ingress'
    this.#unfitSinceMs = mayPass ? (this.#unfitSinceMs ?? this.#nowMs) : null
    if (this.#unfitSinceMs === null || this.#claim.state === 'none') return problem
    return this.#isDue(this.#unfitSinceMs + graceMs) ? problem : null
  }

  /**
   * Whether a machine that is no claiming node has responded for the address. The record of a node
   * that has just claimed the address may arrive after its response.
   */
  #isTaken(election: Election): boolean {
    if (this.#rival === null || this.#claim.state !== 'none') return false
    if (!this.#isForeign(election, this.#rival.mac)) this.#rival = null
    return this.#rival !== null
  }

  #fail(error: KernelError): void {
    const last = this.#failure
    const isRepeated = last !== null && this.#nowMs - last.atMs < 2 * maxFailureRetryMs
    if (!isRepeated) {
      this.#deps.log.warn({ address: this.#address, err: error }, 'cannot manage the address')
    }
    const count = isRepeated ? last.count + 1 : 0
    this.#failure = { errno: error.code, count, atMs: this.#nowMs }
    this.#problem = 'failed'
    this.#segment.clear()
    this.#segment.defend(null)
    this.#segment.watch(null)
    // Without renewals, the kernel removes the address.
    if (this.#claim.state !== 'none') this.#enter('releasing')
    this.#deps.requestUpdate()
  }

  #publish(): void {
    const { link, macs } = this.#placement
    const closedPorts = link === null ? [] : closedPortsOn(link, this.#ingress?.bindStates ?? [])
    const record: AddressRecord = {
      state: this.#claim.state,
      sinceMs: this.#claim.sinceMs,
      macs,
      ...(this.#problem !== null && { problem: this.#problem }),
      ...(this.#problem === 'failed' && this.#failure && { errno: this.#failure.errno }),
      ...(link !== null && { linkAddress: link.address }),
      ...(this.#rival !== null && { responder: this.#rival.mac }),
      ...(this.#seen.silent.size > 0 && { isHolderSilent: true }),
      ...(this.#seen.isCutOff && { isCutOff: true }),
      ...(closedPorts.length > 0 && { closedPorts }),
      ...(this.#ingress?.isSilent === true && { isIngressSilent: true }),
    }
    this.#deps.node.publish(`address/${this.#address}`, toJson(record))
  }

  #step(election: Election): void {
    const { link } = this.#placement
    const intent = intentOf(election, this.#deps.node.self)
    this.#lastHolder = election.holders[0]?.id ?? this.#lastHolder
    this.#resetProbing(election, intent)
    this.#reviewPredecessor(election, intent)
    const isWatching = this.#watchHolder(election, intent)
    if (link === null || this.#problem === 'failed') return

    this.#segment.defend(intent === 'keep' && this.#isContested ? link : null)
    if (intent === 'keep') this.#keep(election, link)
    else if (intent === 'concede') this.#concede(election, link)
    else if (intent === 'verify') this.#verify(link, isWatching)
    else if (intent === 'contend') this.#contend(election, link)
    else if (intent === 'release') this.#release(election)
    else if (this.#problem === 'taken') this.#searchRival(election, link)

    if (this.#claim.state !== 'none') this.#maintainAddress(election, link, intent)
  }

  /** Starts the probing anew if the intent has changed, or the holders have while this node does not contend. */
  #resetProbing({ holders }: Election, intent: AddressIntent): void {
    const key = intent === 'contend' ? intent : [intent, ...holders.map(({ id }) => id)].join()
    if (key === this.#probing.key) return
    this.#segment.clear()
    this.#probing = { key, rounds: 0, endedAtMs: this.#nowMs }
  }

  /** Probes the holder every second while this node is among the first candidates. Returns whether it is. */
  #watchHolder({ holders, candidates }: Election, intent: AddressIntent): boolean {
    const next = candidates.filter((it) => !holders.includes(it)).slice(0, watchers)
    const isWatching = intent === 'verify' && next.some(({ id }) => id === this.#deps.node.self)
    this.#segment.watch(isWatching ? (holders[0]?.record?.macs ?? null) : null)
    return isWatching
  }

  /** Checks that the holder responds: soon after its claim, and then periodically unless this node watches it. */
  #verify(link: SegmentLink, isWatching: boolean): void {
    const laterMs = isWatching ? Infinity : verifyPeriodMs
    this.#probe(link, this.#probing.rounds === 0 ? overlapMs : laterMs)
  }

  /** Renews the lease of the address that the kernel has, and announces it if this node holds it. */
  #maintainAddress(election: Election, link: SegmentLink, intent: AddressIntent): void {
    this.#seen.checkRouter(link, () => routerOn(link, this.#deps.readLinks()))
    if (this.#isDue(this.#renewedAtMs + periodMs)) this.#renew(link)
    // A node that is cut off may still be able to send, and would take the clients from its rival.
    if (this.#claim.state === 'holding' && !this.#seen.isCutOff) {
      this.#announce(election, link, intent)
    }
  }

  /**
   * Drives the probing of the segment: starts a round `pauseMs` after the last round or after a
   * change of the intent, and collects a round that has ended.
   *
   * @returns The other machines that have responded, once for each round that has ended. Otherwise null.
   */
  #probe(link: SegmentLink, pauseMs: number, isBrief = false): string[] | null {
    const { round } = this.#segment
    if (round === null && this.#isDue(this.#probing.endedAtMs + pauseMs)) {
      this.#segment.start(link, isBrief)
    }
    if (round === null || round.state === 'running') return null
    this.#segment.clear()
    this.#probing.rounds += 1
    this.#probing.endedAtMs = this.#nowMs

    this.#deps.requestUpdate()
    if (round.state === 'unsent') return null
    this.#seen.onRound(round.responders)
    this.#removed.noteResponders(round.responders, this.#nowMs)
    return [...round.responders].filter((mac) => !this.#placement.macs.includes(mac))
  }

  get #retryMs(): number {
    const { rounds } = this.#probing
    return rounds === 0 ? 0 : backoffMs(Math.max(0, rounds - fastRounds), 250, periodMs)
  }

  /** Whether a node that should not have the address may still respond for it. */
  get #isContested(): boolean {
    const { state, isContested, enteredAtMs } = this.#claim
    if (state !== 'holding') return false
    return !this.#removed.isEmpty || (isContested && this.#nowMs - enteredAtMs < expiredMs)
  }

  /**
   * Lists the nodes that report this MAC address. A node that does not meet the constraints is left
   * out, because it could report the router's.
   */
  #ownersOf({ nodes }: Election, mac: string): Contender[] {
    const trusted = [this.#lastHolder, this.#predecessor?.id]
    return nodes.filter(
      (node) => hasMac(node, mac) && (node.exclusion !== 'constraint' || trusted.includes(node.id)),
    )
  }

  #claimantsOf(election: Election, mac: string): Contender[] {
    return this.#ownersOf(election, mac).filter(hasAddress)
  }

  #isForeign(election: Election, mac: string): boolean {
    return !this.#removed.has(mac) && this.#claimantsOf(election, mac).length === 0
  }

  #setRival(mac: string | undefined): void {
    if (mac === this.#rival?.mac) return
    this.#rival = mac === undefined ? null : { mac, sinceMs: this.#nowMs }
    if (mac !== undefined) {
      this.#deps.log.warn({ address: this.#address, mac }, 'another machine has the address')
    }
  }

  #outageMs({ id, liveness }: Contender): number {
    const sinceMs = this.#deps.store.view.observed.members.get(id)?.sinceMs ?? this.#nowMs
    return liveness === 'no-daemon' ? this.#nowMs - sinceMs : 0
  }

  #contend(election: Election, link: SegmentLink): void {
    const { self } = this.#deps.node
    if (this.#predecessor !== null) {
      if (this.#predecessor.isReady) this.#take(link, true)
      return
    }

    // A candidate that still gets responses from a live holder will not claim the address.
    const isSilent = election.nodes.some((it) => it.exclusion === 'silent' && isAlive(it))
    const rank = election.candidates
      .filter(({ id, record }) => id === self || !isSilent || record?.isHolderSilent)
      .findIndex(({ id }) => id === self)
    const responders = this.#probe(link, this.#probing.rounds === 0 ? 0 : rank * rankDelayMs)
    if (responders === null) return

    const foreign = responders.find((mac) => this.#isForeign(election, mac))
    if (foreign !== undefined) {
      this.#drop('another machine has it')
      return this.#setRival(foreign)
    }

    // Claim the address only once every round has allowed that for long enough.
    const others = responders.flatMap((mac) => this.#claimantsOf(election, mac))
    const isFree =
      !responders.includes(this.#seen.liveRival ?? '') &&
      others.every((other) => mayReplace(election, self, other, this.#outageMs(other)))
    const { endedAtMs, freeSinceMs } = this.#probing
    this.#probing.freeSinceMs = isFree ? (freeSinceMs ?? endedAtMs) : null
    // One late PONG makes a node whose daemon restarts look gone, so that needs a second round.
    const isPreempting =
      election.moveTarget !== self && others.some((it) => isServing(election, it))
    const secondRoundMs = this.#seen.isStranded ? listenMs : 1
    const goneMs = others.some(isGone) ? secondRoundMs : 0
    const waitMs = rank * rankDelayMs + (isPreempting ? preemptMs : goneMs)
    if (!isFree || endedAtMs - (freeSinceMs ?? endedAtMs) < waitMs) return

    // A live predecessor keeps its open connections, so forward them to it before the claim.
    const predecessor = others.find((other) => !isGone(other))
    const next = predecessor?.record?.linkAddress ?? ''
    if (predecessor === undefined || !isInSubnet(next, link.subnet)) {
      return this.#take(link, responders.length > 0)
    }
    const handover = { id: predecessor.id, isReady: false }
    this.#predecessor = handover
    void this.#forward(next).then(() => {
      handover.isReady = true
      this.#deps.requestUpdate()
    })
  }

  #take(link: SegmentLink, isContested: boolean): void {
    this.#renew(link)
    this.#enter('holding', isContested)
    this.#deps.onAddressChange(true)
    if (this.#predecessor !== null) this.#claim.announceAtMs += bindMs
    this.#deps.log.info({ address: this.#address, link: link.name }, 'this node holds the address')
  }

  #keep(election: Election, link: SegmentLink): void {
    if (this.#seen.liveRival !== null) {
      return this.#drop('it reaches no other node, and another one holds the address')
    }
    if (this.#claim.state === 'resuming') {
      if (this.#isDue(this.#claim.enteredAtMs + resumeMs)) this.#enter('holding')
      return
    }

    const isDisputed = election.holders.length > 1 && this.#predecessor === null
    const pauseMs = isDisputed ? this.#retryMs : periodMs
    const responders = this.#probe(link, pauseMs, this.#rival === null && !isDisputed)
    if (responders === null) return
    const ownersOf = (mac: string) => this.#ownersOf(election, mac)
    const isLeaving = ({ id, record }: Contender): boolean =>
      id === this.#predecessor?.id || record?.state === 'releasing'
    const mac = responders.find((each) => !ownersOf(each).some(isLeaving))
    this.#setRival(mac)

    const rival = this.#rival
    if (rival === null || this.#nowMs - rival.sinceMs < expiredMs) return
    if (this.#removed.has(rival.mac)) return
    // It may be a router that was off at the time of the claim.
    if (ownersOf(rival.mac).some(({ record }) => record?.problem !== 'own')) return
    this.#drop('another machine has it')
    this.#rival = rival
  }

  /**
   * Gives the address up to the stronger of two holders, once that holder responds on the segment.
   * A holder that stays silent for a round leaves the election.
   */
  #concede({ holders, moveTarget }: Election, link: SegmentLink): void {
    const [winner] = holders
    const own = holders.find(({ id }) => id === this.#deps.node.self)
    const responders = [...(this.#segment.round?.responders ?? [])]
    if (!winner || !own || !responders.some((mac) => hasMac(winner, mac))) {
      this.#probe(link, this.#retryMs)
    } else if (winner.id === moveTarget || servesMore(winner, own)) this.#enter('releasing')
    else this.#drop(`${winner.name} also holds it`)
  }

  #searchRival(election: Election, link: SegmentLink): void {
    const responders = this.#probe(link, this.#retryMs)
    if (responders !== null) {
      this.#setRival(responders.find((mac) => this.#isForeign(election, mac)))
    }
  }

  #release({ holders, candidates }: Election): void {
    const { node, store, host, requestUpdate } = this.#deps
    if (this.#claim.state !== 'releasing') return this.#enter('releasing')
    const claim = this.#claim
    if (holders[0]?.liveness === 'alive') claim.successorAtMs ??= this.#nowMs
    const { successorAtMs, enteredAtMs } = claim
    const waitMs = candidates.some(({ id }) => id !== node.self) ? maxSuccessorWaitMs : 0
    claim.isHandedOver ||= this.#isDue(
      successorAtMs === null ? enteredAtMs + waitMs : successorAtMs + overlapMs,
    )
    if (!claim.isHandedOver) return
    if (claim.isIdle) return this.#drop('it was handed over')

    const drainMs = servicesOf(store.view.catalog).reduce(
      (max, { mesh }) => Math.max(max, mesh.drainMs ?? 0),
      defaultDrainMs,
    )
    if (this.#isDue((successorAtMs ?? enteredAtMs) + drainMs)) {
      return this.#drop('the drain deadline has passed')
    }

    if (!this.#isDue(claim.checkAtMs)) return
    claim.checkAtMs = Infinity
    void host.hasConnections(this.#address).then((hasConnections) => {
      claim.isIdle = !hasConnections
      claim.checkAtMs = this.#nowMs + connectionsPeriodMs
      requestUpdate()
    })
  }

  #reviewPredecessor({ nodes }: Election, intent: AddressIntent): void {
    if (this.#predecessor === null) return
    const node = nodes.find(({ id }) => id === this.#predecessor?.id)
    const mayServe =
      node !== undefined && hasAddress(node) && !isGone(node) && this.#outageMs(node) < expiredMs
    if (!mayServe || !['contend', 'keep', 'concede'].includes(intent)) this.#stopForwarding()
  }

  #stopForwarding(): void {
    this.#predecessor = null
    void this.#forward(null)
  }

  async #forward(to: string | null): Promise<void> {
    await this.#deps.host.forward(this.#address, to).catch((error: unknown) => {
      const fields = { address: this.#address, reason: describeFault(error) }
      if (to === null) this.#deps.log.debug(fields, 'cannot remove the rules of a handover')
      else this.#deps.log.warn(fields, 'cannot keep the open connections of the previous holder')
    })
  }

  #renew(link: SegmentLink): void {
    this.#deps.host.lease(link.index, this.#address)
    this.#renewedAtMs = this.#nowMs
    this.#isDue(this.#renewedAtMs + periodMs)
  }

  /**
   * Announces the address if that is due. A client keeps the MAC address of a node that has given
   * up, so each change is followed by a burst.
   */
  #announce({ nodes }: Election, link: SegmentLink, intent: AddressIntent): void {
    const claim = this.#claim
    const states = nodes.map(({ liveness, record }) => `${liveness} ${record?.sinceMs}`)
    const summary = `${link.hasCarrier} ${states.join()}`
    if (intent === 'keep' && summary !== this.#announcedStates) {
      this.#announcedStates = summary
      this.#changedAtMs = this.#nowMs
      if (claim.burst === 0) claim.announceAtMs = this.#nowMs
      claim.burst = 3
    }
    if (!this.#isDue(claim.announceAtMs)) return
    this.#segment.announce(link)
    const isUnsettled = this.#isContested || this.#nowMs - this.#changedAtMs < 2 * periodMs
    const pauseMs = isUnsettled ? 1000 : periodMs
    claim.announceAtMs = this.#nowMs + (claim.burst > 0 ? 200 : pauseMs)
    claim.burst = Math.max(0, claim.burst - 1)
    this.#isDue(claim.announceAtMs)
  }

  /** Removes the address from the kernel, if this node has it. */
  #drop(reason: string): void {
    if (this.#predecessor !== null) this.#stopForwarding()
    if (this.#claim.state === 'none') return
    const { host, log, readLinks, onAddressChange } = this.#deps
    this.#enter('none')
    this.#seen.forgetRouter()
    this.#segment.defend(null)
    log.info({ address: this.#address, reason }, 'this node has given up the address')
    onAddressChange(false)
    const { leasedOn } = placeAddress(this.#address, readLinks())
    onAddressChange(false)
    if (leasedOn !== null) host.remove(leasedOn, this.#address)
  }

  #enter(state: ClaimState, isContested = false): void {
    this.#claim = this.#newClaim(state, isContested)
    this.#rival = null
    this.#deps.requestUpdate()
  }

  #newClaim(state: ClaimState, isContested = false): Claim {
    const nowMs = this.#nowMs
    return {
      state,
      sinceMs: Math.floor(this.#deps.clock.nowMs()),
      enteredAtMs: nowMs,
      announceAtMs: nowMs,
      burst: 3,
      isContested,
      successorAtMs: null,
      checkAtMs: nowMs,
      isHandedOver: false,
      isIdle: false,
    }
  }
}

const isServing = ({ holders }: Election, node: Contender): boolean =>
  holders.includes(node) && isAlive(node) && !node.isHung

const isAlive = ({ liveness }: Contender): boolean => liveness === 'alive'
const isGone = ({ liveness }: Contender): boolean => liveness === 'gone'

const hasMac = ({ record }: Contender, mac: string): boolean => record?.macs.includes(mac) === true
