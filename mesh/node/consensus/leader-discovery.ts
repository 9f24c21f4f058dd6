import type { Clock } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Transport } from '../../transport/transport.ts'

/**
 * Time without contact with a leader after which Raft messages of unknown managers are accepted.
 * Longer than an election, so that the known managers can elect a leader first.
 */
const leaderTimeoutMs = 1500

export interface LeaderDiscoveryDeps {
  readonly transport: Pick<Transport, 'managers'>
  readonly clock: Clock
}

/**
 * Lets a manager with a stale catalog accept Raft messages from a leader that it does not know.
 *
 * While a manager was down, all the managers it knows may have been replaced. It can learn the new
 * ones only from their messages. So when no leader is in contact, it accepts any peer that the
 * transport considers a manager by its certificate. Raft's own checks still apply to the messages.
 */
export class LeaderDiscovery {
  readonly #deps: LeaderDiscoveryDeps
  #lastContact: { readonly leader: NodeId | null; readonly atMs: number }

  constructor(deps: LeaderDiscoveryDeps) {
    this.#deps = deps
    this.#lastContact = { leader: null, atMs: deps.clock.monotonicMs() }
  }

  /**
   * Records that the leader was heard just now. Call it for each message from the leader, whether
   * or not the catalog lists that node.
   */
  recordContact(leader: NodeId): void {
    this.#lastContact = { leader, atMs: this.#deps.clock.monotonicMs() }
  }

  /** Whether to accept Raft messages from a node that the catalog does not list as a manager. */
  mayBeLeader(node: NodeId): boolean {
    const { transport, clock } = this.#deps
    const { leader, atMs } = this.#lastContact
    const isLeaderless = clock.monotonicMs() - atMs >= leaderTimeoutMs
    return (isLeaderless || node === leader) && transport.managers().includes(node)
  }
}
