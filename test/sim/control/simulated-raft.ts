import { sleep, type Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Random } from '#mesh/base/random.ts'
import type { ApplyResult, Transaction } from '#mesh/catalog/types.ts'
import type { LeaderView } from '#mesh/node/mesh-node.ts'
import type { CatalogFeeds } from './catalog-feeds.ts'
import type { CommittedLog } from './committed-log.ts'
import type { Connectivity } from './connectivity.ts'

/** The parts of the simulation that the Raft model uses. */
export interface SimulatedRaftDeps {
  readonly clock: Clock
  readonly random: Random
  readonly connectivity: Connectivity
  readonly log: CommittedLog
  readonly feeds: CatalogFeeds
  readonly managers: readonly NodeId[]
}

const tickMs = 100
/** The election timeout. A random delay of up to the same length is added. */
const electionMs = 600
/** How long a deposed or isolated leader may still believe that it leads. */
const staleLeaderMs = 1500
const proposalTimeoutMs = 4000
const lateMs = 3000
const noLeader: LeaderView = { leader: null, isSelf: false, term: 0 }

/**
 * Models Raft as its callers see it, with its faults: leaders change, a deposed leader learns of
 * that late, and a response is lost although the write was or will be committed.
 */
export class SimulatedRaft {
  readonly #deps: SimulatedRaftDeps
  readonly #views = new Map<NodeId, LeaderView>()
  readonly #watchers = new Map<NodeId, Set<(view: LeaderView) => void>>()
  #leader: NodeId | null = null
  #term = 0
  #silentSinceMs: number | null = null
  /** The percentage of writes whose response is lost. Half of those are committed late. */
  lossPercent = 0
  elections = 0

  constructor(deps: SimulatedRaftDeps) {
    this.#deps = deps
    deps.clock.every(tickMs, () => this.#tick())
  }

  get leader(): NodeId | null {
    return this.#leader
  }

  view(node: NodeId): LeaderView {
    return this.#views.get(node) ?? noLeader
  }

  watch(node: NodeId, listener: (view: LeaderView) => void): () => void {
    const listeners = this.#watchers.getOrInsert(node, new Set()).add(listener)
    listener(this.view(node))
    return () => void listeners.delete(listener)
  }

  /** Drops the state of a node whose daemon has stopped. */
  onCrash(node: NodeId): void {
    this.#watchers.delete(node)
    this.#views.delete(node)
    if (this.#leader === node) this.#leader = null
  }

  /** Elects another manager. The previous leader learns of it after a delay. */
  replaceLeader(): void {
    const { random } = this.#deps
    const others = this.#electable().filter((node) => node !== this.#leader)
    const next = others[random.below(Math.max(1, others.length))]
    if (next !== undefined) this.#elect(next)
  }

  async propose(from: NodeId, transaction: Transaction): Promise<ApplyResult> {
    const { log, feeds, random } = this.#deps
    await this.#networkDelay()
    if (!this.#isConnected(from)) {
      await sleep(this.#deps.clock, proposalTimeoutMs)
      throw proposalError(transaction, this.view(from).isSelf)
    }
    const isLost = random.below(100) < this.lossPercent
    // The entry may be in a log already when its proposer times out.
    if (isLost && random.below(2) === 0) {
      const lateByMs = proposalTimeoutMs + random.below(lateMs)
      this.#deps.clock.after(lateByMs, () => void log.append(transaction))
      await sleep(this.#deps.clock, proposalTimeoutMs)
      throw proposalError(transaction, true)
    }
    const result = log.append(transaction)
    if (isLost) {
      await sleep(this.#deps.clock, proposalTimeoutMs)
      throw proposalError(transaction, true)
    }
    await feeds.applied(from, result.index)
    return result
  }

  async barrier(from: NodeId): Promise<void> {
    const { log, feeds } = this.#deps
    await this.#networkDelay()
    if (!this.#isConnected(from)) {
      await sleep(this.#deps.clock, proposalTimeoutMs)
      throw new MeshError({ code: 'raft/no-leader', unreachable: [] })
    }
    await feeds.applied(from, log.index)
  }

  /** Whether the node can reach a leader that has a majority. */
  #isConnected(node: NodeId): boolean {
    const leader = this.#leader
    if (leader === null || !this.#hasMajority(leader)) return false
    return leader === node || this.#deps.connectivity.reaches(leader, node)
  }

  #hasMajority(node: NodeId): boolean {
    const { connectivity, managers } = this.#deps
    const reachable = managers.filter((other) => connectivity.reaches(node, other))
    return reachable.length > managers.length / 2
  }

  #electable(): NodeId[] {
    return this.#deps.managers.filter((node) => this.#hasMajority(node))
  }

  #tick(): void {
    const { clock, random } = this.#deps
    const hasQuorum = this.#leader !== null && this.#hasMajority(this.#leader)
    if (hasQuorum) this.#silentSinceMs = null
    else this.#silentSinceMs ??= clock.monotonicMs() + random.below(electionMs)
    this.#announceLeader()
    if (this.#silentSinceMs === null) return
    if (clock.monotonicMs() - this.#silentSinceMs < electionMs) return
    const candidates = this.#electable()
    const next = candidates[random.below(Math.max(1, candidates.length))]
    if (next !== undefined) this.#elect(next)
  }

  #elect(next: NodeId): void {
    const { clock, random } = this.#deps
    const former = this.#leader
    this.#leader = next
    this.#term++
    this.elections++
    this.#silentSinceMs = null
    this.#setView(next, { leader: next, isSelf: true, term: this.#term })
    if (former === null || former === next) return
    clock.after(random.below(staleLeaderMs), () => this.#stepDown(former))
  }

  #stepDown(former: NodeId): void {
    if (former === this.#leader || !this.#deps.connectivity.isUp(former)) return
    if (this.view(former).isSelf) this.#setView(former, { ...noLeader, term: this.#term })
  }

  /** Each follower learns the leader as soon as it can reach it. */
  #announceLeader(): void {
    const { connectivity, managers, clock, random } = this.#deps
    for (const node of managers) {
      const view = this.view(node)
      if (!connectivity.isUp(node) || node === this.#leader) continue
      if (view.isSelf) {
        clock.after(staleLeaderMs + random.below(staleLeaderMs), () => this.#stepDown(node))
        continue
      }
      const leader = this.#isConnected(node) ? this.#leader : null
      if (leader !== view.leader) this.#setView(node, { leader, isSelf: false, term: this.#term })
    }
  }

  #setView(node: NodeId, view: LeaderView): void {
    this.#views.set(node, view)
    for (const listener of this.#watchers.get(node) ?? []) listener(view)
  }

  #networkDelay(): Promise<void> {
    return sleep(this.#deps.clock, 1 + this.#deps.random.below(30))
  }
}

function proposalError({ request }: Transaction, isSent: boolean): MeshError {
  if (!isSent) return new MeshError({ code: 'raft/no-leader', unreachable: [] })
  return new MeshError({ code: 'raft/outcome-unknown', request })
}
