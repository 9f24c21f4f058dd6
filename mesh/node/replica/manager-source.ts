import type { ApplyResult, Transaction } from '../../catalog/types.ts'
import type { NodeId } from '../../base/ids.ts'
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
  readonly #stopChecks: () => void
  #replica: ManagerReplica | null = null

  constructor(consensus: Consensus, deps: Omit<ManagerReplicaDeps, 'stallError'>) {
    super(consensus)
    this.#consensus = consensus
    this.#deps = deps
    this.#stopChecks = deps.clock.every(checkPeriodMs, () => this.#check())
  }

  propose(transaction: Transaction, isEssential?: boolean): Promise<ApplyResult> {
    return this.current.propose(transaction, isEssential)
  }

  barrier(): Promise<void> {
    return this.current.barrier()
  }

  transferLeadership(among?: readonly NodeId[]): Promise<void> {
    return this.current.transferLeadership(among)
  }

  async stop(): Promise<void> {
    this.#stopChecks()
    await this.#replica?.stop()
    await this.#consensus.stop()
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
