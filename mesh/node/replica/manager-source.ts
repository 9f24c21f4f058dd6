import type { ApplyResult, Transaction } from '../../catalog/types.ts'
import type { NodeId } from '../../base/ids.ts'
import { isFault, MeshError } from '../../base/mesh-error.ts'
import { Poller } from '../../base/poller.ts'
import type { Consensus } from '../consensus/consensus.ts'
import { ActiveSource, type CatalogSource } from './catalog-source.ts'
import { ManagerReplica, type ManagerReplicaDeps } from './manager-replica.ts'

const checkPeriodMs = 250

/**
 * A manager's `CatalogSource`: Raft, or a `ManagerReplica` while its disk stalls Raft. The node's
 * routes, networks and tasks so keep up with the cluster. It never switches to an older catalog.
 */
export class ManagerSource extends ActiveSource implements CatalogSource {
  readonly #consensus: Consensus
  readonly #deps: Omit<ManagerReplicaDeps, 'stallError'>
  readonly #checks: Poller
  /** For each waiting request, the function that starts it again on the current source. */
  readonly #attempts = new Set<() => void>()
  #replica: ManagerReplica | null = null

  constructor(consensus: Consensus, deps: Omit<ManagerReplicaDeps, 'stallError'>) {
    super(consensus)
    this.#consensus = consensus
    this.#deps = deps
    const check = (): boolean => {
      this.#check()
      return this.#replica !== null
    }
    this.#checks = new Poller(deps.clock, { periodMs: checkPeriodMs, check })
    consensus.watchStall(() => this.#checks.wake())
  }

  propose(transaction: Transaction, isEssential?: boolean): Promise<ApplyResult> {
    let attempts = 0
    // The request id makes a repetition harmless.
    return this.#onCurrent((source) => {
      const isRepeated = attempts++ > 0
      return source.propose(transaction, isEssential).catch((error: unknown) => {
        if (!isRepeated || isFault(error, 'raft/outcome-unknown')) throw error
        const { request } = transaction
        const reason = 'the disk of this manager was unusable'
        throw new MeshError({ code: 'raft/outcome-unknown', request, reason }, { cause: error })
      })
    })
  }

  barrier(): Promise<void> {
    return this.#onCurrent((source) => source.barrier())
  }

  transferLeadership(among?: readonly NodeId[]): Promise<void> {
    return this.current.transferLeadership(among)
  }

  async stop(): Promise<void> {
    this.#checks.stop()
    await this.#replica?.stop()
    await this.#consensus.stop()
  }

  override switchTo(source: CatalogSource): void {
    super.switchTo(source)
    for (const attempt of this.#attempts) attempt()
  }

  /** Runs a request, and again after each switch. Only the current source can make its result visible. */
  #onCurrent<T>(request: (source: CatalogSource) => Promise<T>): Promise<T> {
    const { promise, resolve } = Promise.withResolvers<T>()
    let latest: Promise<T>
    const attempt = (): void => {
      const result = request(this.current)
      latest = result
      const settle = (): void => {
        if (latest !== result) return
        this.#attempts.delete(attempt)
        resolve(result)
      }
      result.then(settle, settle)
    }
    this.#attempts.add(attempt)
    attempt()
    return promise
  }

  #check(): void {
    const consensus = this.#consensus
    const stallError = () => consensus.stallError()
    if (stallError() !== null) this.#replica ??= new ManagerReplica({ ...this.#deps, stallError })
    const replica = this.#replica
    if (replica === null) return

    const aheadBy = replica.catalog().index - consensus.catalog().index
    const isInUse = this.current === replica
    if (stallError() === null && (!isInUse || aheadBy <= 0)) {
      this.#replica = null
      void replica.stop()
      if (!isInUse) return
      this.switchTo(consensus)
      this.#deps.log.info({}, 'the raft log has caught up')
    } else if (!isInUse && aheadBy >= 0 && replica.leader().leader !== null) {
      if (!replica.follower.isCurrent) return
      this.switchTo(replica)
      this.#deps.log.warn({}, 'following the catalog in memory until the disk takes writes again')
    }
  }
}
