import { sleep } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import { MeshError } from '../../base/mesh-error.ts'
import { LogThrottle } from '../../base/rate-limit.ts'
import type { MembershipDriver } from '../gossip/membership-driver.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'

const maxChallenges = 5
const challengeIntervalMs = 100
const checkPeriodMs = 10_000

export interface DuplicateIdentityDeps extends Pick<MeshNodeDeps, 'clock' | 'log' | 'fatal'> {
  readonly self: NodeId
  /** The gossip address of this process. */
  readonly address: () => string
  /** The gossip address that the cluster has recorded for this node. */
  readonly knownAddress: () => string | undefined
  /**
   * Returns the node that listens at an address, or null. It probes over TCP, because UDP may be
   * blocked where the duplicate runs.
   */
  readonly probeIdentity: (address: string) => Promise<NodeId | null>
}

/**
 * Detects two processes with one node identity, for example after a disk was cloned. They would
 * vote twice and take each other's traffic, so the one that is not at the recorded address must
 * exit.
 */
export class DuplicateIdentityDetector {
  readonly #deps: DuplicateIdentityDeps
  readonly #logThrottle: LogThrottle

  constructor(deps: DuplicateIdentityDeps) {
    this.#deps = deps
    this.#logThrottle = new LogThrottle(deps.clock)
  }

  /**
   * Checks that no other process runs with this node's identity at its recorded address. Call it
   * before the node acts in the cluster.
   *
   * @throws MeshError `membership/identity-in-use` if this node responds at its recorded address.
   */
  async checkAtStart(
    membership: Pick<MembershipDriver, 'challenge' | 'onDuplicateIdentity'>,
  ): Promise<void> {
    const { self, clock } = this.#deps
    const known = this.#otherKnownAddress()
    if (known === null) return

    const isTakenOverTcp = this.#isTaken(known)
    let isFound = false
    membership.onDuplicateIdentity(() => {
      isFound = true
    })
    for (let attempt = 0; attempt < maxChallenges && !isFound; attempt++) {
      membership.challenge(known)
      await sleep(clock, challengeIntervalMs)
    }
    if (isFound || (await isTakenOverTcp)) {
      throw new MeshError({ code: 'membership/identity-in-use', node: self, at: known })
    }
  }

  /**
   * Repeats the check while the recorded address differs from this one, because the original may
   * have been unreachable at the start. Returns a cancel function.
   */
  watch(): () => void {
    return this.#deps.clock.every(checkPeriodMs, () => {
      const known = this.#otherKnownAddress()
      if (known === null) return
      void this.#isTaken(known).then((isTaken) => {
        if (isTaken && this.#otherKnownAddress() === known) this.onDuplicate(known)
      })
    })
  }

  /** Returns the recorded address if it differs from that of this process. */
  #otherKnownAddress(): string | null {
    const known = this.#deps.knownAddress()
    return known === undefined || known === this.#deps.address() ? null : known
  }

  async #isTaken(address: string): Promise<boolean> {
    return (await this.#deps.probeIdentity(address)) === this.#deps.self
  }

  /**
   * Ends this process if it is the copy. If neither is at the recorded address, the smaller address
   * stays.
   */
  onDuplicate(at: string): void {
    const { self: node, knownAddress, log, fatal } = this.#deps
    const address = this.#deps.address()
    const known = knownAddress()
    const isOriginal = known === address || (known !== at && address < at)
    if (!isOriginal) return fatal(new MeshError({ code: 'membership/identity-in-use', node, at }))
    if (!this.#logThrottle.shouldLog(node)) return
    log.error({ at }, "another process runs with a copy of this node's identity: stop it")
  }
}
