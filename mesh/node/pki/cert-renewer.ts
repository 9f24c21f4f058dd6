import { unreachable } from '../../base/assert.ts'
import { backoffMs, jitterMs } from '../../base/backoff.ts'
import { MeshError } from '../../base/mesh-error.ts'
import { Poller } from '../../base/poller.ts'
import type { RenewalIssued, RenewalReply } from '../../wire/renewal-message.ts'
import type { MeshNodeDeps } from '../mesh-node-options.ts'

/**
 * Delay from a change to the check of whether a renewal is needed. The check is not immediate,
 * because a log replay passes through outdated states.
 */
const checkMs = 500
/**
 * Interval of the renewal check while nothing changes. It is needed because no event shows that the
 * wall clock has reached the renewal time, or that a feed has ended.
 */
const idleCheckMs = 5000
const initialRetryMs = 1000
const maxRetryMs = 60_000
/**
 * How long a node must be disconnected before it requests a certificate. Longer than an election or
 * a manager restart.
 */
const disconnectedMs = 5000
/**
 * How many issued certificates that change nothing a disconnected node discards. After that it
 * takes the new certificate anyway, in case peers refuse its current certificate.
 */
const maxRedundantReplies = 5

/**
 * Longest random delay before a node renews under a new issuer. All nodes learn of the issuer at
 * once, and the delay spreads their requests.
 */
const maxIssuerDelayMs = 3000

/** Why a node requests a new certificate. */
export type RenewalReason =
  | 'due'
  | 'not-yet-valid'
  | 'role-changed'
  | 'issuer-changed'
  | 'disconnected'

export interface CertRenewerDeps extends Pick<MeshNodeDeps, 'clock' | 'random' | 'log'> {
  /** The wall-clock time at which the current certificate is due for renewal. */
  readonly renewAtMs: () => number
  /** Whether the certificate was issued by a clock that was ahead, so that peers refuse it. */
  readonly isNotYetValid: () => boolean
  /** Whether the node's role or Raft id in the catalog differs from that in use. */
  readonly hasOtherRole: () => boolean
  /** Whether the catalog's signing CA differs from the certificate's issuer. */
  readonly hasOtherIssuer: () => boolean
  /** Whether the node is in contact with a leader or has a catalog feed. */
  readonly isConnected: () => boolean
  /** Sends a renewal request to a manager. Resolves with null if no manager is known. */
  readonly request: (reason: RenewalReason) => Promise<RenewalReply | null>
  /** Whether the reply states nothing that the node does not have already. */
  readonly isRedundant: (reply: RenewalIssued) => boolean
  readonly onIssued: (reply: RenewalIssued) => Promise<void>
  /** Called once, if a manager replies that this node was removed. */
  readonly onRemoved: () => void
}

/**
 * Decides when this node requests a new certificate: when it is due, or when the role or the
 * issuing CA has changed.
 *
 * It also requests one while it is disconnected. That is how a node learns that it was demoted or
 * removed while it was down.
 */
export class CertRenewer {
  readonly #deps: CertRenewerDeps
  readonly #checks: Poller
  #failures = 0
  /** The reason that the last check found. */
  #reason: RenewalReason | null = null
  /** How many replies with nothing new have arrived since the node was last connected. */
  #redundantReplies = 0
  #notBeforeMs = 0
  #issuerNotBeforeMs: number | null = null
  #disconnectedAtMs: number | null
  #isRequesting = false
  #isStopped = false

  constructor(deps: CertRenewerDeps) {
    this.#deps = deps
    this.#disconnectedAtMs = deps.clock.monotonicMs()
    this.#checks = new Poller(deps.clock, {
      periodMs: checkMs,
      idlePeriodMs: idleCheckMs,
      check: () => this.#check(),
    })
  }

  /**
   * Schedules a check of whether a renewal is needed. Call it when the catalog, the leader or a
   * connection has changed.
   */
  checkSoon(): void {
    this.#checks.wake()
  }

  stop(): void {
    this.#isStopped = true
    this.#checks.stop()
  }

  /**
   * Requests a certificate if there is a reason to. Returns whether a renewal is in progress or may
   * soon be needed.
   */
  #check(): boolean {
    const { clock, isConnected } = this.#deps
    const nowMs = clock.monotonicMs()
    this.#disconnectedAtMs = isConnected() ? null : (this.#disconnectedAtMs ?? nowMs)
    if (this.#disconnectedAtMs === null) this.#redundantReplies = 0
    if (this.#isStopped || this.#isRequesting) return true

    const reason = this.#renewalReason(nowMs)
    // A change of role does not inherit the back-off of an earlier outage.
    if (reason === 'role-changed' && this.#reason !== reason) {
      this.#failures = 0
      this.#notBeforeMs = 0
    }
    this.#reason = reason
    if (nowMs < this.#notBeforeMs) return true

    if (reason === null) this.#failures = 0
    else void this.#attempt(reason)
    return reason !== null || this.#disconnectedAtMs !== null || this.#issuerNotBeforeMs !== null
  }

  #renewalReason(nowMs: number): RenewalReason | null {
    const { clock, renewAtMs, hasOtherRole } = this.#deps
    if (hasOtherRole()) return 'role-changed'
    if (clock.nowMs() >= renewAtMs()) return 'due'
    if (this.#deps.isNotYetValid()) return 'not-yet-valid'
    if (this.#isTimeForIssuer(nowMs)) return 'issuer-changed'
    return nowMs - (this.#disconnectedAtMs ?? nowMs) >= disconnectedMs ? 'disconnected' : null
  }

  #isTimeForIssuer(nowMs: number): boolean {
    const { hasOtherIssuer, isConnected, random } = this.#deps
    if (!isConnected() || !hasOtherIssuer()) this.#issuerNotBeforeMs = null
    else this.#issuerNotBeforeMs ??= nowMs + random.below(maxIssuerDelayMs)
    return this.#issuerNotBeforeMs !== null && nowMs >= this.#issuerNotBeforeMs
  }

  async #attempt(reason: RenewalReason): Promise<void> {
    this.#isRequesting = true
    const isSuccess = await this.#request(reason)
    this.#isRequesting = false
    // A reply does not reconnect the node, so requests of a disconnected node keep backing off.
    // Nor does it correct a local clock that is behind.
    const mayRecur = reason === 'disconnected' || this.#deps.isNotYetValid()
    this.#failures = isSuccess && !mayRecur ? 0 : this.#failures + 1
    const { clock, random } = this.#deps
    const delayMs = backoffMs(this.#failures - 1, initialRetryMs, maxRetryMs)
    this.#notBeforeMs = clock.monotonicMs() + jitterMs(delayMs, random)
  }

  async #request(reason: RenewalReason): Promise<boolean> {
    const { log, request } = this.#deps
    try {
      const reply = await request(reason)
      return reply !== null && !this.#isStopped && (await this.#handleReply(reply, reason))
    } catch (error) {
      if (!(error instanceof MeshError)) throw error
      log.info({ trigger: reason, fault: error.fault }, 'certificate renewal failed; retrying')
      return false
    }
  }

  async #handleReply(reply: RenewalReply, reason: RenewalReason): Promise<boolean> {
    const { log, onIssued, onRemoved } = this.#deps
    switch (reply.kind) {
      case 'issued': {
        // The cause may be an overload, and a new certificate would replace the tunnels to all peers.
        const isRedundant = reason === 'disconnected' && this.#deps.isRedundant(reply)
        if (isRedundant && this.#redundantReplies++ < maxRedundantReplies) return true
        await onIssued(reply)
        log.info({ trigger: reason, role: reply.role }, 'certificate renewed')
        return true
      }
      case 'removed':
        this.stop()
        onRemoved()
        return true
      case 'wait':
        log.debug({ trigger: reason, reason: reply.reason }, 'certificate renewal postponed')
        return true
      case 'refused':
        log.warn({ trigger: reason, reason: reply.reason }, 'a manager refused a certificate')
        return false
      default:
        return unreachable(reply)
    }
  }
}
