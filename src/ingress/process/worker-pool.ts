import type { Clock } from '../../../mesh/base/clock.ts'
import { unreachable } from '../../../mesh/base/assert.ts'
import type { NodeId } from '../../../mesh/base/ids.ts'
import type { Log } from '../../../mesh/base/log.ts'
import type { ListenerConfig, RouteTable } from '../../routing/route-table.ts'
import type { IngressCounts } from '../../wire/ingress-counts.ts'
import type { WarningFields, TunnelIdentity } from '../../wire/ingress-message.ts'
import type { AccessBatch } from '../http/access-log.ts'
import { bindKey, type BindAddress, type BindChange } from '../listener/bind-address.ts'
import { StatsAggregator } from '../stats/stats-aggregator.ts'
import type { FromWorker, RoutesMessage, ToWorker } from './worker-message.ts'

/** A thread that runs a plane, as the crew sees it. */
export interface WorkerHandle {
  /** After its death, too: its ports outlive it, and are withdrawn all the same. */
  post(message: ToWorker): void
  terminate(): void
}

export interface WorkerEvents {
  onMessage(message: FromWorker): void
  /** At once when there is no thread for it. */
  onGone(because: string): void
}

export interface WorkerPoolOptions {
  readonly size: number
  readonly clock: Clock
  readonly log: Log
  readonly spawn: (events: WorkerEvents) => WorkerHandle
  readonly listener: WorkerPoolEvents
}

export interface WorkerPoolEvents {
  /**
   * One of the workers can be told to listen. Why it, or another one, has no ring, where they were to
   * have one.
   */
  onLoaded(refusal: string | null): void
  /** By all workers. */
  onApplied(version: number): void
  onListenFailed(place: BindAddress, code: string): void
  onListenerFailed(listener: ListenerConfig, error: string): void
  onPeerStatus(node: NodeId, answers: boolean): void
  onOpenConnections(task: string, open: number): void
  /** Resolves once they are written: until then the thread keeps the next ones to itself. */
  onAccess(batch: AccessBatch): Promise<void>
  onWarning(message: string, facts: WarningFields): void
  onFinished(): void
}

interface Member {
  handle: WorkerHandle
  /** Between a death and its replacement, which is told everything when it starts. */
  isDead: boolean
  /** Why it has no ring, where it was to have one. */
  refusal: string | null
  applied: number
  hasFinished: boolean
  /** What it says of each peer, and of each draining task. */
  readonly answers: Map<NodeId, boolean>
  readonly open: Map<string, number>
  bornAtMs: number
  deaths: number
  /** Since it last said anything; null before its first word: it loads for as long as it takes. */
  silentChecks: number | null
}

const firstRespawnMs = 50
/** Whoever meets the same bug again and again is away for no longer: clients wait for it. */
const longestRespawnMs = 1000
const goodLifeMs = 60_000
const checkPeriodMs = 1000
/**
 * Everybody says every second what it has counted. In checks, not in time: who stands still himself
 * hears nobody.
 */
const silentChecksMost = 15

/**
 * The worker threads as one: what is said to one is said to all, also to those that come later. It
 * begins with a single one, which costs little while there is nothing to do.
 */
export class WorkerPool {
  readonly #options: WorkerPoolOptions
  readonly #members: Member[] = []
  readonly #tally = new StatsAggregator()
  #identity: TunnelIdentity | null = null
  #table: RouteTable | null = null
  readonly #places = new Map<string, BindAddress>()
  readonly #draining = new Set<string>()
  readonly #peerStatus = new Map<NodeId, boolean>()
  #isFinishing = false
  #appliedByAll = 0
  readonly #endChecks: () => void

  constructor(options: WorkerPoolOptions) {
    this.#options = options
    this.#endChecks = options.clock.every(checkPeriodMs, () => this.#endSilent())
    this.#members.push(this.#hire())
  }

  /** There is work: hires the others. */
  complete(): void {
    while (this.#members.length < this.#options.size) this.#members.push(this.#hire())
  }

  /** The last version that every worker follows; 0 before the first. */
  get applied(): number {
    return this.#appliedByAll
  }

  get peerStatus(): ReadonlyMap<NodeId, boolean> {
    return this.#peerStatus
  }

  get hasFinished(): boolean {
    return this.#members.every((member) => member.hasFinished)
  }

  setIdentity(identity: TunnelIdentity): void {
    this.#identity = identity
    this.#tellAll({ kind: 'identity', identity })
  }

  /** With a message that says the same to whoever knows the table before. */
  setRoutes(table: RouteTable, message: RoutesMessage = { kind: 'routes', table }): void {
    this.#table = table
    this.#tally.setRoutes(table)
    const tasks = new Set(table.localTasks.map((task) => task.task))
    for (const task of this.#draining) {
      if (!tasks.has(task) && this.#openOf(task) === 0) this.#draining.delete(task)
    }
    const peers = new Set(table.peers.map((peer) => peer.node))
    for (const node of this.#peerStatus.keys()) {
      if (!peers.has(node)) this.#peerStatus.delete(node)
    }
    this.#tellAll(message)
  }

  changePlaces(change: BindChange): void {
    for (const place of change.closed) this.#places.delete(bindKey(place))
    for (const place of change.opened) this.#places.set(bindKey(place), place)
    this.#tellAll({ kind: 'ports', ...change })
  }

  drain(task: string): void {
    this.#draining.add(task)
    for (const member of this.#members) member.open.delete(task)
    this.#tellAll({ kind: 'drain', task })
  }

  finish(): void {
    this.#isFinishing = true
    this.#tellAll({ kind: 'finish' })
    // Who has died meanwhile is not replaced any more.
    for (const member of this.#members) if (member.isDead) this.#hasFinished(member)
  }

  terminate(): void {
    this.#isFinishing = true
    this.#endChecks()
    for (const member of this.#members) member.handle.terminate()
  }

  counts(): IngressCounts {
    return this.#tally.sum()
  }

  #hire(): Member {
    const { clock } = this.#options
    const member: Member = {
      handle: unborn,
      isDead: false,
      refusal: null,
      applied: 0,
      hasFinished: false,
      answers: new Map(),
      open: new Map(),
      bornAtMs: clock.monotonicMs(),
      deaths: 0,
      silentChecks: null,
    }
    this.#start(member)
    return member
  }

  #start(member: Member): void {
    member.bornAtMs = this.#options.clock.monotonicMs()
    member.isDead = false
    member.handle = this.#options.spawn({
      onMessage: (message) => this.#receive(member, message),
      onGone: (because) => this.#replace(member, because),
    })
    if (this.#identity !== null) member.handle.post({ kind: 'identity', identity: this.#identity })
    if (this.#table !== null) member.handle.post({ kind: 'routes', table: this.#table })
    for (const task of this.#draining) member.handle.post({ kind: 'drain', task })
    member.handle.post({ kind: 'ports', closed: [], opened: [...this.#places.values()] })
  }

  /** Meanwhile clients go to the others; where there are none, they wait. */
  #replace(member: Member, because: string): void {
    const { clock, log } = this.#options
    const lifeMs = clock.monotonicMs() - member.bornAtMs
    member.deaths = lifeMs > goodLifeMs ? 1 : member.deaths + 1
    member.isDead = true
    member.silentChecks = null
    member.answers.clear()
    this.#tally.retire(member)
    for (const task of member.open.keys()) member.open.set(task, 0)
    for (const node of this.#peerStatus.keys()) this.#tellPeerStatus(node)
    for (const task of this.#draining) this.#tellOpen(task)
    if (this.#isFinishing) {
      this.#hasFinished(member)
      return
    }
    log.error({ because, lifeMs: Math.round(lifeMs) }, 'a worker of the ingress died; replacing it')
    const delayMs = Math.min(firstRespawnMs * 2 ** (member.deaths - 1), longestRespawnMs)
    clock.after(delayMs, () => {
      if (!this.#isFinishing) this.#start(member)
    })
  }

  /** Whoever hangs serves nobody and frees no port: its successor does. */
  #endSilent(): void {
    for (const member of this.#members) {
      if (member.silentChecks === null) continue
      member.silentChecks += 1
      if (member.silentChecks !== silentChecksMost) continue
      this.#options.log.error(
        { silentS: silentChecksMost },
        'a worker of the ingress hangs; ending it',
      )
      member.handle.terminate()
    }
  }

  #receive(member: Member, message: FromWorker): void {
    const { listener } = this.#options
    member.silentChecks = 0
    switch (message.kind) {
      case 'loaded':
        member.refusal = message.refusal
        return listener.onLoaded(this.#refusal)
      case 'applied':
        member.applied = message.version
        return this.#tellApplied()
      case 'listen-failed':
        return listener.onListenFailed(message.place, message.code)
      case 'listener-failed':
        return listener.onListenerFailed(message.listener, message.error)
      case 'peer-status':
        member.answers.set(message.node, message.answers)
        return this.#tellPeerStatus(message.node)
      case 'open-connections':
        member.open.set(message.task, message.open)
        return this.#tellOpen(message.task)
      case 'counters':
        return this.#tally.report(member, message.counts)
      case 'access':
        return void this.#writeAccess(member, message.batch)
      case 'warning':
        return listener.onWarning(message.message, message.facts)
      case 'finished':
        return this.#hasFinished(member)
      default:
        return unreachable(message)
    }
  }

  async #writeAccess(member: Member, batch: AccessBatch): Promise<void> {
    await this.#options.listener.onAccess(batch)
    member.handle.post({ kind: 'access-taken' })
  }

  get #refusal(): string | null {
    return this.#members.find(({ refusal }) => refusal !== null)?.refusal ?? null
  }

  #hasFinished(member: Member): void {
    member.hasFinished = true
    if (this.hasFinished) this.#options.listener.onFinished()
  }

  #tellApplied(): void {
    const version = Math.min(...this.#members.map((member) => member.applied))
    if (version <= this.#appliedByAll) return
    this.#appliedByAll = version
    this.#options.listener.onApplied(version)
  }

  /** A peer answers when it answers any of us. */
  #tellPeerStatus(node: NodeId): void {
    const said = this.#members.map((member) => member.answers.get(node))
    const answers = said.includes(true)
    if (said.every((each) => each === undefined)) return
    if (this.#peerStatus.get(node) === answers) return
    this.#peerStatus.set(node, answers)
    this.#options.listener.onPeerStatus(node, answers)
  }

  /** Only once everybody has answered: half a sum would say "drained" too early. */
  #tellOpen(task: string): void {
    if (this.#members.some((member) => !member.open.has(task))) return
    this.#options.listener.onOpenConnections(task, this.#openOf(task))
  }

  #openOf(task: string): number {
    return this.#members.reduce((sum, member) => sum + (member.open.get(task) ?? 0), 0)
  }

  #tellAll(message: ToWorker): void {
    for (const member of this.#members) member.handle.post(message)
  }
}

const unborn: WorkerHandle = { post: () => {}, terminate: () => {} }
