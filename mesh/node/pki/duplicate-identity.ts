import type { Clock } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Log } from '../../base/log.ts'
import { MeshError } from '../../base/mesh-error.ts'
import type { MembershipDriver } from '../gossip/membership-driver.ts'

const tries = 5
const answerMs = 100
const repeatMs = 60_000
const lookPeriodMs = 10_000

export interface DuplicateIdentityDeps {
  readonly self: NodeId
  /** Where this process is, and where the cluster says that the node is. */
  readonly address: () => string
  readonly knownAddress: () => string | undefined
  /** Asks by a connection: packets may be blocked where a copy runs. */
  readonly whoAnswers: (address: string) => Promise<NodeId | null>
  readonly clock: Clock
  readonly log: Log
  readonly fatal: (error: Error) => void
}

/**
 * Two processes with one identity (a copied disk, a restored machine) would vote twice and take each
 * other's traffic: one of them must go. It is the one that is not where the cluster knows the node.
 */
export class DuplicateIdentityDetector {
  readonly #deps: DuplicateIdentityDeps
  #saidAtMs = -Infinity

  constructor(deps: DuplicateIdentityDeps) {
    this.#deps = deps
  }

  /** Before anything is said in this node's name: rejects when somebody answers at its known address. */
  async refuse(membership: Pick<MembershipDriver, 'challenge' | 'onTwin'>): Promise<void> {
    const { self, clock } = this.#deps
    const known = this.#elsewhere()
    if (known === null) return
    const isAnswered = this.#isTaken(known)
    let isFound = false
    membership.onTwin(() => {
      isFound = true
    })
    for (let tried = 0; tried < tries && !isFound; tried++) {
      membership.challenge(known)
      await new Promise<void>((resolve) => void clock.after(answerMs, resolve))
    }
    if (isFound || (await isAnswered))
      throw new MeshError({ code: 'membership/identity-in-use', node: self, at: known })
  }

  /**
   * Whoever could not ask when it started, or moved since, asks again for as long as the cluster knows
   * the node at another address. Returns the function that ends it.
   */
  watch(): () => void {
    return this.#deps.clock.every(lookPeriodMs, () => {
      const known = this.#elsewhere()
      if (known === null) return
      void this.#isTaken(known).then((isTaken) => {
        if (isTaken && this.#elsewhere() === known) this.found(known)
      })
    })
  }

  /** Where the cluster says that this node is, when that is not here. */
  #elsewhere(): string | null {
    const known = this.#deps.knownAddress()
    return known === undefined || known === this.#deps.address() ? null : known
  }

  async #isTaken(address: string): Promise<boolean> {
    return (await this.#deps.whoAnswers(address)) === this.#deps.self
  }

  found(at: string): void {
    const { self: node, knownAddress, clock, log, fatal } = this.#deps
    const address = this.#deps.address()
    const known = knownAddress()
    const isOurs = known === address || (known !== at && address < at)
    if (!isOurs) return fatal(new MeshError({ code: 'membership/identity-in-use', node, at }))
    const nowMs = clock.monotonicMs()
    if (nowMs - this.#saidAtMs < repeatMs) return
    this.#saidAtMs = nowMs
    log.error({ at }, "another process runs with a copy of this node's identity: stop it")
  }
}
