import type { NodeId } from '../../base/ids.ts'
import type { DriverDeps } from '../../base/log.ts'
import { Poller } from '../../base/poller.ts'
import type { Random } from '../../base/random.ts'
import type { MemberAddress } from '../../catalog/policy.ts'

/**
 * Largest number of workers at which every worker connects to all members. Up to this size, a
 * partial view would save almost nothing.
 */
const maxWorkersOfFullView = 6
/**
 * How many other workers a worker dials. With two random choices for each node, a graph is almost
 * always connected (Fenner and Frieze 1982).
 */
const neighbourCount = 2
const checkMs = 1000
/**
 * Checks, one a second, without a connection to a manager after which a worker connects to all
 * members. Longer than a manager's restart, and shorter than the time that a restarted node waits
 * for records.
 */
const maxChecksWithoutManager = 10

export interface ActiveViewDeps extends Pick<DriverDeps, 'clock'> {
  readonly self: NodeId
  readonly random: Random
  readonly hasManagerConnection: () => boolean
  /** Whether this node or its peers respond late. More handshakes would then make that worse. */
  readonly isSlow: () => boolean
  /** Called when `select` would now return other members. */
  readonly onChange: () => void
}

/**
 * Chooses the members to which this node keeps a libp2p connection, like HyParView's active view
 * (Leitão, Pereira and Rodrigues 2007). A worker needs the managers, and a few workers through which
 * broadcasts spread, so its cost does not grow with the cluster.
 *
 * It also connects to the members that UDP does not reach, because SWIM then needs TCP. Without a
 * manager it connects to all members, because only a manager may pass on the records of others.
 */
export class ActiveView {
  readonly #deps: ActiveViewDeps
  readonly #neighbours = new Set<NodeId>()
  readonly #withoutUdp = new Set<NodeId>()
  readonly #dead = new Set<NodeId>()
  readonly #checks: Poller
  #checksWithoutManager = 0

  constructor(deps: ActiveViewDeps) {
    this.#deps = deps
    this.#checks = new Poller(deps.clock, { periodMs: checkMs, check: () => this.#check() })
  }

  /** Returns the ids of the members to dial. Earlier choices stay, so a join changes no other node's. */
  select(members: readonly MemberAddress[]): ReadonlySet<NodeId> {
    const { self, random } = this.#deps
    const all = new Set(members.map(({ node }) => node))
    for (const known of [this.#neighbours, this.#withoutUdp, this.#dead]) {
      for (const node of known) if (!all.has(node)) known.delete(node)
    }

    const needed = new Set(members.filter(isNeededByAll).map(({ node }) => node))
    const workers = all.difference(needed)
    const isAlone = this.#checksWithoutManager >= maxChecksWithoutManager
    if (!workers.has(self) || workers.size <= maxWorkersOfFullView || isAlone) return all

    const candidates = [...workers.difference(this.#neighbours).difference(this.#dead)].filter(
      (node) => node !== self,
    )
    while (this.#neighbours.size < neighbourCount && candidates.length > 0) {
      for (const node of candidates.splice(random.below(candidates.length), 1)) {
        this.#neighbours.add(node)
      }
    }
    return needed.union(this.#neighbours).union(this.#withoutUdp)
  }

  /** Takes SWIM's verdict on a member. A dead neighbour is replaced. */
  setAlive(node: NodeId, isAlive: boolean): void {
    if (isAlive) this.#dead.delete(node)
    else this.#dead.add(node)
    const isReplaced = !isAlive && !this.#deps.isSlow() && this.#neighbours.delete(node)
    if (isReplaced || this.#neighbours.size < neighbourCount) this.#deps.onChange()
  }

  /**
   * Adds a member that UDP does not reach to the members to dial. Call it when the member has acked
   * a probe only through a relay.
   */
  addWithoutUdp(node: NodeId): void {
    if (this.#withoutUdp.has(node)) return
    this.#withoutUdp.add(node)
    this.#deps.onChange()
  }

  /**
   * Schedules a check of whether a manager is connected. Call it when a connection opens or closes.
   */
  checkSoon(): void {
    this.#checks.wake()
  }

  stop(): void {
    this.#checks.stop()
  }

  /** Returns whether this node still lacks a manager. */
  #check(): boolean {
    const { hasManagerConnection, isSlow, onChange } = this.#deps
    const wasAlone = this.#checksWithoutManager >= maxChecksWithoutManager
    const hasManager = hasManagerConnection()
    if (hasManager) this.#checksWithoutManager = 0
    else if (!isSlow()) this.#checksWithoutManager++
    const isAlone = this.#checksWithoutManager >= maxChecksWithoutManager
    if (isAlone !== wasAlone) onChange()
    return !hasManager
  }
}

/**
 * Whether every node must connect to this member: a manager, or an outbound-only member. An
 * outbound-only member gets no UDP, so SWIM needs a connection to it.
 */
const isNeededByAll = ({ role, isOutboundOnly }: MemberAddress): boolean =>
  role === 'manager' || isOutboundOnly === true
