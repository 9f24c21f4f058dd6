import { withTimeout } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { ApplyResult, CatalogDelta, CatalogReader, Transaction } from '../../catalog/types.ts'
import { barrierCodec, barrierProtocol, fullFeedProtocol } from '../../wire/catalog-feed-message.ts'
import { isRefused } from '../../wire/frames.ts'
import { encodeTransaction, proposeReplyCodec } from '../../wire/transaction.ts'
import { maxConsensusWaitMs } from '../consensus/consensus-wait.ts'
import { proposeProtocol } from '../consensus/proposals.ts'
import type { LeaderView } from '../mesh-node.ts'
import { Watchers } from '../watchers.ts'
import { CatalogFollower, type CatalogFollowerDeps } from './catalog-follower.ts'
import type { CatalogSource } from './catalog-source.ts'

const leaderPollMs = 1000
const pollTimeoutMs = 4000

export interface ManagerReplicaDeps extends CatalogFollowerDeps {
  readonly self: NodeId
  /** The reason for which this manager cannot use its own log. */
  readonly stallError: () => MeshError | null
}

/**
 * The whole catalog in memory, for a manager that cannot write its Raft log. It follows another
 * manager's feed, which has only committed entries, and takes no part in Raft.
 */
export class ManagerReplica implements CatalogSource {
  readonly follower: CatalogFollower
  readonly #deps: ManagerReplicaDeps
  readonly #leaderWatchers = new Watchers<LeaderView>()
  readonly #stopPolls: () => void
  /** For each read that waits for the feed to catch up, the function that ends the wait. */
  readonly #catchUps = new Set<(isDone: boolean) => void>()
  #leader: LeaderView = { leader: null, isSelf: false, term: 0 }

  constructor(deps: ManagerReplicaDeps) {
    this.#deps = deps
    this.follower = new CatalogFollower({ ...deps, protocol: fullFeedProtocol })
    this.#stopPolls = deps.clock.every(leaderPollMs, () => void this.#readIndex(pollTimeoutMs))
  }

  catalog(): CatalogReader {
    return this.follower.catalog()
  }

  watchCatalog(listener: (delta: CatalogDelta) => void): () => void {
    return this.follower.watchCatalog(listener)
  }

  /** Forwards the transaction to the leader, once. */
  async propose(transaction: Transaction): Promise<ApplyResult> {
    const { leader } = this.#leader
    if (leader === null) throw this.#unavailableError()
    const reply = await this.#deps.transport
      .request(leader, proposeProtocol, encodeTransaction(transaction), maxConsensusWaitMs)
      .then((frame) => proposeReplyCodec.decode(frame))
      .catch(() => ({ kind: 'unknown' }) as const)
    if (!isRefused(reply) && reply.kind === 'not-leader') throw this.#unavailableError()
    if (!isRefused(reply) && reply.kind === 'done' && (await this.#catchUp())) return reply.result
    throw new MeshError({ code: 'raft/outcome-unknown', request: transaction.request })
  }

  async barrier(): Promise<void> {
    if (!(await this.#catchUp())) throw this.#unavailableError()
  }

  leader(): LeaderView {
    return this.#leader
  }

  watchLeader(listener: (view: LeaderView) => void): () => void {
    const onViews = (views: readonly LeaderView[]): void => views.forEach((view) => listener(view))
    return this.#leaderWatchers.add(onViews, () => [this.#leader])
  }

  transferLeadership(): Promise<void> {
    return Promise.resolve()
  }

  stop(): Promise<void> {
    this.#stopPolls()
    this.follower.stop()
    for (const end of this.#catchUps) end(false)
    return Promise.resolve()
  }

  /**
   * Waits until the catalog has every write that was acknowledged before the call. Returns false if
   * that fails or times out.
   */
  async #catchUp(): Promise<boolean> {
    const index = await this.#readIndex(maxConsensusWaitMs)
    if (index === null) return false
    const { promise, resolve } = Promise.withResolvers<boolean>()
    if (this.catalog().index >= index) return true
    const unwatch = this.watchCatalog((delta) => delta.index >= index && resolve(true))
    this.#catchUps.add(resolve)
    return withTimeout(this.#deps.clock, maxConsensusWaitMs, promise, () => false).finally(() => {
      unwatch()
      this.#catchUps.delete(resolve)
    })
  }

  /**
   * Has the manager of the feed pass a read barrier, and returns that manager's catalog index, or
   * null on a failure. It also notes the leader that the manager names.
   */
  async #readIndex(timeoutMs: number): Promise<number | null> {
    const { transport, self } = this.#deps
    const manager = this.follower.manager()
    const request = manager && transport.request(manager, barrierProtocol, Buffer.of(), timeoutMs)
    const frame = await request?.catch(() => null)
    const decoded = frame ? barrierCodec.decode(frame) : null
    const reply = decoded === null || isRefused(decoded) ? null : decoded
    const leader = reply === null || reply.leader === self ? null : reply.leader
    const term = reply?.term ?? this.#leader.term
    if (leader !== this.#leader.leader || term !== this.#leader.term) {
      this.#leader = { leader, isSelf: false, term }
      this.#leaderWatchers.emit([this.#leader])
    }
    return reply?.index ?? null
  }

  #unavailableError(): MeshError {
    return this.#deps.stallError() ?? new MeshError({ code: 'raft/no-leader', unreachable: [] })
  }
}
