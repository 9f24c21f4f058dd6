import { withTimeout } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { DriverDeps } from '../../base/log.ts'
import type { MeshError } from '../../base/mesh-error.ts'
import type { Random } from '../../base/random.ts'
import type { Catalog } from '../../catalog/catalog.ts'
import type { MeshPolicy } from '../../catalog/policy.ts'
import type { ApplyResult, CatalogDelta, Transaction } from '../../catalog/types.ts'
import { decodeConfChange } from '../../raft/confchange/conf-change.ts'
import { requiresPersistence } from '../../raft/message.ts'
import { RaftNode } from '../../raft/raft-node.ts'
import { lanRaftOptions } from '../../raft/raft-options.ts'
import type { Entry, Message, RaftId, Ready, Snapshot, SoftState } from '../../raft/types.ts'
import type { RaftStorage } from '../../storage/raft-storage.ts'
import type { Transport } from '../../transport/transport.ts'
import type { LeaderView } from '../mesh-node.ts'
import { Watchers } from '../watchers.ts'
import { ConfReconciler } from './conf-reconciler.ts'
import type { ConsensusWaitDeps } from './consensus-wait.ts'
import { DiskQuota } from './disk-quota.ts'
import { ElectionBackoff } from './election-backoff.ts'
import { IdleCheckpoint } from './idle-checkpoint.ts'
import { LeaderDiscovery } from './leader-discovery.ts'
import { Proposals, type LeaderHint } from './proposals.ts'
import { RaftGroup } from './raft-group.ts'
import { raftIdOf } from './raft-incarnation.ts'
import { RaftLink } from './raft-link.ts'
import { ReadBarrier } from './read-barrier.ts'
import { RemovedCheck } from './removed-check.ts'
import { Snapshotter } from './snapshotter.ts'
import { StateMachine } from './state-machine.ts'
import { tickMs, TickTimer } from './tick-timer.ts'

export interface ConsensusOptions extends DriverDeps {
  readonly self: NodeId
  /** This node's Raft id. Defaults to that of its first incarnation. */
  readonly raftId?: RaftId
  readonly policy: MeshPolicy
  /** The Raft log and snapshots, already opened. `stop` closes the storage. */
  readonly storage: RaftStorage
  readonly transport: Transport
  /** Whether gossip has found the node dead. See `RaftGroupDeps`. */
  readonly isDead?: (node: NodeId) => boolean
  readonly random: Random
  /** Called at most once, when the disk or the state is unusable. The process must end. */
  readonly fatal: (error: Error) => void
  /** The disk budget of the log, excluding snapshots. */
  readonly maxLogBytes: number
  /** How many log entries lie between two snapshots at most. Defaults to 10,000. */
  readonly snapshotEveryEntries?: number
}

/** A manager counts as idle after this many ticks without work. It covers the `IdleCheckpoint`. */
const idleAfterTicks = 10
const transferTimeoutMs = 2000
const noLeader: SoftState = { lead: 0, role: 'follower' }

/**
 * Runs Raft on a manager. It connects the pure core in `mesh/raft` to the disk and the network, and
 * applies committed entries to the catalog.
 *
 * Inputs step the core immediately, and a single loop processes each Ready. Inputs that arrive
 * during an fsync are written with the next one (group commit).
 */
export class Consensus {
  readonly #options: ConsensusOptions
  readonly #raftId: RaftId
  readonly #raft: RaftNode
  readonly #link: RaftLink
  readonly #removedCheck: RemovedCheck
  readonly #leaderDiscovery: LeaderDiscovery
  readonly #group: RaftGroup
  readonly #state = new StateMachine()
  readonly #backoff = new ElectionBackoff(lanRaftOptions.electionTicks)
  readonly #proposals: Proposals
  readonly #reads: ReadBarrier
  readonly #confReconciler: ConfReconciler
  readonly #snapshots: Snapshotter
  readonly #quota: DiskQuota
  readonly #idleCheckpoint: IdleCheckpoint
  readonly #catalogWatchers = new Watchers<CatalogDelta>()
  readonly #leaderWatchers = new Watchers<LeaderView>()
  readonly #stallWatchers = new Watchers<null>()
  readonly #timer: TickTimer
  #ticksSinceWork = 0
  /** The time up to which `#backoff` has counted. */
  #backoffAtMs: number
  /** The core has had a tick whose messages have not left, because the loop waits for the disk. */
  #isTickPending = false
  #isConfSettled = false
  #soft = noLeader
  #leaderView: LeaderView = { leader: null, isSelf: false, term: 0 }
  #applied = { index: 0, term: 0 }
  #isRunning = false
  /** An input arrived since the loop last checked for a Ready. */
  #hasWork = false
  #isStopped = false
  #loop: Promise<void> = Promise.resolve()

  constructor(options: ConsensusOptions) {
    const { storage, transport, clock } = options
    this.#options = options
    this.#timer = new TickTimer(clock, (count) => this.#tick(count))
    this.#backoffAtMs = clock.monotonicMs()

    // Restore the state from the last snapshot. The core then replays the log after it.
    this.#raftId = options.raftId ?? raftIdOf(options.self)
    this.#group = new RaftGroup(
      { ...options, raftId: this.#raftId, catalog: () => this.#state.catalog },
      storage.initialState().confState,
    )
    const snapshot = storage.snapshot()
    if (snapshot !== null) this.#onRestored(snapshot, this.#state.restore(snapshot.data))
    this.#raft = createRaftNode(options, this.#raftId, this.#applied.index)

    // The parts that deal with the other managers.
    this.#leaderDiscovery = new LeaderDiscovery(options)
    this.#removedCheck = new RemovedCheck({
      ...options,
      managers: () => this.#group.managers(),
      appliedIndex: () => this.#applied.index,
      lastIndex: () => storage.lastIndex(),
      hasLeader: () => this.#soft.lead !== 0,
      onRemoved: () => this.#setSoftState(noLeader),
    })
    this.#link = new RaftLink({
      ...options,
      raftId: this.#raftId,
      isAdmitted: (node) => this.#isAdmitted(node),
      isIdOf: (node, id) => this.#group.peers.isIdOf(node, id),
      onMessage: (from, message) => this.#receive(from, message),
      onSendResult: (message, isSent) => this.#reportSendResult(message, isSent),
    })
    this.#confReconciler = new ConfReconciler({
      raft: this.#raft,
      peers: this.#group.peers,
      policy: options.policy,
      catalog: () => this.#state.catalog,
    })

    // The parts that deal with the disk.
    const onFailed = (error: unknown): void => this.#fail(error)
    this.#quota = new DiskQuota({
      ...options,
      freeSpace: () => storage.freeSpace(),
      onLow: () => void this.transferLeadership(),
      onScarce: () => this.#wake(),
      onStallChange: () => {
        this.#recordWork()
        this.#publishLeader()
        this.#stallWatchers.emit([null])
      },
    })
    this.#idleCheckpoint = new IdleCheckpoint({
      ...options,
      onFailed,
      write: (action) => this.#quota.write(action),
    })
    this.#snapshots = new Snapshotter({
      ...options,
      raftId: this.#raftId,
      quota: this.#quota,
      onWritten: () => this.#wake(),
      onFailed,
    })

    this.#proposals = this.#createProposals()
    this.#reads = this.#createReadBarrier()

    transport.onConnection((node, event) => this.#onConnectionChange(node, event))
    this.#timer.set('active')
    this.#wake()
  }

  #createProposals(): Proposals {
    return new Proposals({
      ...this.#options,
      ...this.#waitDeps(),
      leader: () => this.#leaderHint(),
      validate: (data) => this.#state.validate(data),
      append: (data) => !this.#snapshots.isBackpressured && this.#raft.proposeAll(data) === 'ok',
      onWaiting: () => {
        this.#recordWork()
        this.#wake()
      },
      appliedIndex: () => this.#applied.index,
      resultOf: (request) => this.#state.catalog.parts.requests.resultOf(request),
      isAdmitted: (node) => this.#group.isManager(node) || this.#group.has(node),
      admissionError: (isEssential) => this.#quota.admissionError(isEssential),
      isQuorumConnected: () => this.#group.isQuorumConnected(),
    })
  }

  #createReadBarrier(): ReadBarrier {
    return new ReadBarrier({
      ...this.#waitDeps(),
      raftId: this.#raftId,
      bootId: this.#options.random.below(2 ** 32),
      readIndex: (context) => this.#raft.readIndex(context),
      appliedIndex: () => this.#applied.index,
    })
  }

  #waitDeps(): ConsensusWaitDeps {
    return {
      clock: this.#options.clock,
      mayHaveLeader: () => this.#mayHaveLeader(),
      isQuorumAlive: () => !this.#removedCheck.isRemoved && this.#group.isQuorumAlive(),
      stallError: () => this.#quota.stallError(),
      unreachable: () => this.#group.unreachableManagers(),
    }
  }

  /**
   * Commits a transaction, and resolves once it is applied on this node.
   *
   * @throws MeshError as listed at `Proposals.submit`.
   */
  propose(transaction: Transaction, isEssential = false): Promise<ApplyResult> {
    return this.#proposals.submit(transaction, { isEssential })
  }

  /**
   * A linearizable read barrier. When it resolves, the catalog and its watchers reflect every write
   * that was acknowledged before the call.
   *
   * @throws MeshError `raft/no-leader`, `raft/overloaded`, `raft/stopped`, or the `stallError`.
   */
  barrier(): Promise<void> {
    const passed = this.#reads.barrier()
    this.#recordWork()
    this.#wake()
    return passed
  }

  /** Returns `storage/full` or `storage/hanging` while Raft waits for the disk, or null. */
  stallError(): MeshError | null {
    return this.#quota.stallError()
  }

  /** Calls the listener when `stallError` may have changed. */
  watchStall(listener: () => void): () => void {
    return this.#stallWatchers.add(listener, () => [])
  }

  catalog(): Catalog {
    return this.#state.catalog
  }

  watchCatalog(listener: (delta: CatalogDelta) => void): () => void {
    const onDeltas = (deltas: readonly CatalogDelta[]): void =>
      deltas.forEach((delta) => listener(delta))
    return this.#catalogWatchers.add(onDeltas, () => [this.#state.toDelta()])
  }

  /** Whether a leader is known. */
  isConnected(): boolean {
    return this.leader().leader !== null
  }

  leader(): LeaderView {
    return this.#leaderView
  }

  /** Calls the listener with the current view, and then on every change. */
  watchLeader(listener: (view: LeaderView) => void): () => void {
    const onViews = (views: readonly LeaderView[]): void => views.forEach((view) => listener(view))
    return this.#leaderWatchers.add(onViews, () => [this.#leaderView])
  }

  /** Whether the node is a voter or learner. A demoted manager remains one until it is removed. */
  isRaftMember(node: NodeId): boolean {
    return this.#group.has(node)
  }

  /** Returns the Raft ids under which the node is a voter or learner. */
  memberIdsOf(node: NodeId): readonly RaftId[] {
    return this.#group.idsOf(node)
  }

  /** Returns the nodes that are currently voters. */
  voters(): readonly NodeId[] {
    return this.#group.voters()
  }

  /**
   * Transfers leadership if there is a successor. Resolves when another node leads, or after 2 s.
   */
  async transferLeadership(among?: readonly NodeId[]): Promise<void> {
    if (this.#soft.role !== 'leader') return
    const successor = this.#confReconciler.successor(
      among?.flatMap((node) => this.#group.idsOf(node)),
    )
    if (successor === null) return
    const { promise, resolve } = Promise.withResolvers<void>()
    const unwatch = this.watchLeader(({ leader, isSelf }) => {
      if (leader !== null && !isSelf) resolve()
    })
    this.#raft.transferLeader(successor)
    this.#recordWork()
    this.#wake()
    await withTimeout(this.#options.clock, transferTimeoutMs, promise, () => {})
    unwatch()
  }

  /** Stops at once and closes the storage. Proposals already forwarded still get their reply. */
  async stop(): Promise<void> {
    if (this.#isStopped) return
    this.#shutDown()
    await this.#loop
    await this.#options.storage.close()
  }

  #shutDown(): void {
    this.#isStopped = true
    this.#timer.stop()
    this.#quota.stop()
    this.#removedCheck.stop()
    this.#link.stop()
    this.#proposals.stop()
    this.#reads.stop()
  }

  /**
   * Advances the Raft core and the waiting requests by `count` ticks, and sets the timer's pace.
   * The core gets no tick while the messages of the last tick wait for the disk. A leader would
   * otherwise step down because no peer has answered heartbeats that it has not sent.
   */
  #tick(count: number): void {
    this.#ticksSinceWork += count
    if (this.#isTickPending || this.stallError() !== null) this.#releaseLocalReads()
    else this.#tickCore(count)
    this.#proposals.tick(count * tickMs)
    this.#reads.tick(count * tickMs)
    const isIdleLeader = this.#leaderView.isSelf && this.#isIdle
    const isAlone = this.#isConfSettled && this.#group.isAlone
    const idlePace = isAlone ? 'alone' : 'leading'
    this.#timer.set(isIdleLeader ? idlePace : 'active')
    this.#wake()
  }

  #tickCore(count: number): void {
    this.#isTickPending = true
    this.#advanceBackoff()
    const mayCampaign = this.#removedCheck.mayCampaign()
    if (this.#soft.role === 'leader' || mayCampaign) this.#raft.tick(count)
    this.#campaignIfSoleVoter()
    if (this.#leaderView.isSelf && !this.#isConfSettled) {
      this.#isConfSettled = this.#confReconciler.reconcile()
    }
  }

  /**
   * Resolves the read barriers of a sole voter that is waiting for its disk. A sole voter has
   * applied all that was acknowledged, so it serves reads without its disk.
   */
  #releaseLocalReads(): void {
    const mayRelease = this.#group.isAlone || this.stallError() !== null
    if (mayRelease && this.#leaderView.isSelf) this.#reads.releaseAll()
  }

  /**
   * Advances the election back-off to now, and gives the core the resulting timeout. It follows the
   * clock, because an idle manager has few ticks or none.
   */
  #advanceBackoff(): void {
    const count = Math.floor((this.#options.clock.monotonicMs() - this.#backoffAtMs) / tickMs)
    this.#backoffAtMs += count * tickMs
    this.#backoff.tick(count)
    this.#raft.setElectionTicks(this.#backoff.electionTicks)
  }

  get #isIdle(): boolean {
    const isWaiting = this.#proposals.isWaiting || this.#reads.isWaiting
    return this.#ticksSinceWork >= idleAfterTicks && !isWaiting && this.stallError() === null
  }

  /**
   * Marks this manager as not idle, and starts the tick timer if it is off. A running timer keeps
   * its phase, so that steady work cannot put off the next tick.
   */
  #recordWork(): void {
    this.#ticksSinceWork = 0
    this.#isConfSettled = false
    if (this.#timer.pace === 'alone') this.#timer.set('active')
  }

  #mayHaveLeader(): boolean {
    const stall = this.stallError()
    if (stall !== null) return stall.fault.code === 'storage/hanging' || this.#leaderView.isSelf
    if (this.#group.isSoleVoter || this.#soft.role === 'leader') return true
    const leader = this.#group.nodeOf(this.#soft.lead)
    return leader !== null && this.#options.transport.connected().includes(leader)
  }

  /**
   * Starts an election at once if this node is the only voter, which need not wait for the election
   * timeout.
   */
  #campaignIfSoleVoter(): void {
    if (this.#group.isSoleVoter && this.#soft.role === 'follower') this.#raft.campaign()
  }

  #receive(from: NodeId, message: Message): void {
    if (this.#isStopped || this.#removedCheck.isRemoved || this.stallError() !== null) return
    this.#group.peers.learn(from)
    // Drop entries while the log is full. The leader treats that as message loss and resends them.
    const isDropped = message.entries.length > 0 && this.#snapshots.isBackpressured
    if (!isDropped) this.#raft.step(message)
    if (message.from === this.#soft.lead) this.#onLeaderContact(from, message)
    this.#wake()
  }

  #onLeaderContact(leader: NodeId, { kind, term }: Message): void {
    this.#leaderDiscovery.recordContact(leader)
    // Such a heartbeat has reset the core's election timer, so the next ticks count from now.
    const isIdle = kind === 'heartbeat' && term === this.#raft.term && this.#isIdle
    this.#timer.set(isIdle ? 'following' : 'active')
    if (!isIdle) return
    this.#advanceBackoff()
    this.#removedCheck.recordLeader()
  }

  /**
   * Whether to accept Raft messages from the node. A demoted manager is accepted until it is
   * removed, because the removal may need its vote. A new manager has no catalog yet and trusts
   * certificates.
   */
  #isAdmitted(node: NodeId): boolean {
    if (this.#applied.index === 0) return this.#options.transport.managers().includes(node)
    if (this.isRaftMember(node)) return true
    return this.#group.isManager(node) || this.#leaderDiscovery.mayBeLeader(node)
  }

  #onConnectionChange(node: NodeId, event: 'up' | 'down' | 'refused'): void {
    if (this.#isStopped) return
    this.#removedCheck.onConnectionChange(node, event)
    if (event !== 'refused' && this.isRaftMember(node)) this.#backoff.reset()
    if (event === 'up') this.#proposals.retryPending()
    else this.#group.idsOf(node).forEach((id) => this.#raft.reportUnreachable(id))
    this.#wake()
  }

  #wake(): void {
    this.#hasWork = true
    if (this.#isRunning || this.#isStopped) return
    this.#isRunning = true
    this.#loop = this.#run()
  }

  async #run(): Promise<void> {
    // Let other inputs of the current event loop callback join the batch.
    await Promise.resolve()
    try {
      while (this.#hasWork && !this.#isStopped) {
        this.#hasWork = false
        if (await this.#processReady()) this.#hasWork = true
      }
    } catch (error) {
      this.#fail(error)
    } finally {
      this.#isRunning = false
    }
  }

  #fail(error: unknown): void {
    if (this.#isStopped) return
    this.#shutDown()
    this.#options.fatal(error instanceof Error ? error : new Error(String(error)))
  }

  /** Processes one Ready, and returns false if there was none. Durability depends on this order. */
  async #processReady(): Promise<boolean> {
    await this.#snapshots.compact()
    this.#snapshotIfDue()
    this.#proposals.appendWaiting()
    this.#reads.sendIfNeeded()
    this.#isTickPending = false

    if (!this.#raft.hasReady()) {
      await this.#idleCheckpoint.checkpointIfIdle()
      return false
    }

    const ready = this.#raft.ready()
    if (!this.#removedCheck.isRemoved) this.#setSoftState(ready.softState)
    if (ready.messages.some(({ kind }) => kind === 'pre-vote')) this.#backoff.recordElection()

    // These do not depend on the local disk, so followers can write in parallel with the leader.
    this.#sendAll(ready.messages.filter(({ kind }) => !requiresPersistence(kind)))
    await this.#persist(ready)
    if (this.#isStopped) return false
    this.#sendAll(ready.messages.filter(({ kind }) => requiresPersistence(kind)))

    if (ready.snapshot !== null) await this.#install(ready.snapshot)
    if (this.#isStopped) return false
    for (const entry of ready.committed) this.#apply(entry)
    this.#reads.onReadStates(ready.readStates)

    this.#raft.advance()
    this.#reads.release()
    this.#publishLeader()
    if (hasWork(ready)) this.#recordWork()
    return true
  }

  async #persist(ready: Ready): Promise<void> {
    const { hardState, entries, snapshot } = ready
    if (hardState === null && entries.length === 0 && snapshot === null) return
    await this.#quota.write(() => this.#options.storage.save(ready))
    this.#idleCheckpoint.recordWrite()
  }

  #sendAll(messages: readonly Message[]): void {
    for (const message of messages) {
      const node = this.#group.nodeOf(message.to)
      if (node === null) this.#reportSendResult(message, false)
      else this.#link.send(node, message)
    }
  }

  #reportSendResult({ kind, to }: Message, isSent: boolean): void {
    if (this.#isStopped) return
    if (kind === 'snapshot') this.#raft.reportSnapshot(to, isSent)
    else if (!isSent) this.#raft.reportUnreachable(to)
    this.#wake()
  }

  #onRestored({ meta }: Snapshot, peers: readonly NodeId[]): void {
    const { index, term, confState } = meta
    for (const peer of peers) this.#group.peers.learn(peer)
    this.#group.confState = confState
    this.#applied = { index, term }
  }

  async #install(snapshot: Snapshot): Promise<void> {
    const peers = await this.#state.restoreInSlices(snapshot.data)
    if (this.#isStopped) return
    this.#onRestored(snapshot, peers)
    this.#catalogWatchers.emit([this.#state.toDelta()])
    this.#proposals.retryPending()
  }

  #apply(entry: Entry): void {
    this.#applied = { index: entry.index, term: entry.term }
    const change = decodeConfChange(entry)
    if (change !== null) {
      this.#group.confState = this.#raft.applyConfChange(change)
      this.#group.peers.learnFrom(change.context)
      this.#options.log.info({ ...this.#group.confState }, 'raft members changed')
    }
    const { delta, outcome } = this.#state.apply(entry)
    this.#catalogWatchers.emit([delta])
    if (outcome !== null) this.#proposals.onApplied(outcome.request, outcome.result)
  }

  #setSoftState(soft: SoftState | null): void {
    if (soft === null) return
    this.#soft = soft
    this.#publishLeader()
    this.#proposals.retryPending()
  }

  /**
   * Recomputes who leads, and tells the watchers if that has changed. A new leader reports itself
   * only after it has applied all entries of earlier terms. A stalled manager hears no other
   * manager, so it knows no leader unless it is the only voter.
   */
  #publishLeader(): void {
    const { term } = this.#raft
    const isCutOff = this.stallError() !== null && !this.#group.isSoleVoter
    const { role, lead } = isCutOff ? noLeader : this.#soft
    const isSelf = role === 'leader' && this.#applied.term === term
    const other = lead === this.#raftId ? null : this.#group.nodeOf(lead)
    const leader = isSelf ? this.#options.self : other
    const last = this.#leaderView
    if (leader === last.leader && isSelf === last.isSelf && term === last.term) return

    this.#leaderView = { leader, isSelf, term }
    this.#backoff.recordElection()
    this.#leaderWatchers.emit([this.#leaderView])
    const electionTimeoutMs = this.#backoff.electionTicks * tickMs
    this.#options.log.info({ leader, term, electionTimeoutMs }, 'leader changed')
  }

  #leaderHint(): LeaderHint {
    if (this.#isStopped) return { kind: 'none' }
    if (this.#soft.role === 'leader') return { kind: 'self', term: this.#raft.term }
    const node = this.#group.nodeOf(this.#soft.lead)
    return node === null ? { kind: 'none' } : { kind: 'other', node }
  }

  #snapshotIfDue(): void {
    const meta = { ...this.#applied, confState: this.#group.confState }
    this.#snapshots.takeIfDue(meta, () => this.#state.encode(this.#group.peers.known()))
  }
}

/** Whether a Ready has more than heartbeats and their responses. */
const hasWork = ({ softState, hardState, entries, committed, messages }: Ready): boolean =>
  softState !== null ||
  hardState !== null ||
  entries.length + committed.length > 0 ||
  messages.some(({ kind }) => kind !== 'heartbeat' && kind !== 'heartbeat-response')

/**
 * Creates the Raft core with meshd's options. Raft's proposal forwarding is off because it gives no
 * reply. `Proposals` forwards instead.
 */
function createRaftNode(deps: ConsensusOptions, id: RaftId, applied: number): RaftNode {
  const { storage, random, log } = deps
  const options = { ...lanRaftOptions, id, disableProposalForwarding: true, applied }
  // The core's info messages are logged as debug. `Consensus` logs the changes that matter.
  const write = (level: string, text: string): void =>
    level === 'warn' ? log.warn({}, text) : log.debug({}, text)
  return new RaftNode(options, { storage, random, log: write })
}
