import type { Clock } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Transport } from '../../transport/transport.ts'

/** Longer than an election: those that we know had their chance. */
const patienceMs = 1500

export interface LeaderDiscoveryDeps {
  readonly transport: Pick<Transport, 'managers'>
  readonly clock: Clock
}

/**
 * A manager that was away knows only the managers of its time. By now they may be gone, all of them,
 * or as ignorant as itself; and from those that lead it could never learn who they are if it did not
 * listen to them. So when no leader is heard, a manager's certificate is enough, until the catalog
 * names its owner, unless it was a worker after the certificate was issued. Raft holds what a
 * stranger says against its own rules, like anybody's word.
 */
export class LeaderDiscovery {
  readonly #deps: LeaderDiscoveryDeps
  #heard: { readonly leader: NodeId | null; readonly atMs: number }

  constructor(deps: LeaderDiscoveryDeps) {
    this.#deps = deps
    this.#heard = { leader: null, atMs: deps.clock.monotonicMs() }
  }

  /** To be called with each message of whoever leads, known or not. */
  heard(leader: NodeId): void {
    this.#heard = { leader, atMs: this.#deps.clock.monotonicMs() }
  }

  mayBe(node: NodeId): boolean {
    const { transport, clock } = this.#deps
    const { leader, atMs } = this.#heard
    const isLooking = clock.monotonicMs() - atMs >= patienceMs
    return (isLooking || node === leader) && transport.managers().includes(node)
  }
}
