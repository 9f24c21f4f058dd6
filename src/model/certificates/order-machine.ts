// The steps of one ACME order (RFC 8555 §7.1.6). Each step follows from the stored order and from
// what the CA reports, so a new leader continues wherever its predecessor stopped.
import { backoffMs } from '#mesh/base/backoff.ts'
import { isInFuture } from '#mesh/base/clock.ts'
import type { AcmeOrder, OrderFailure } from './acme-order.ts'
import type { ChallengeType } from '../edge/acme-settings.ts'

/** A problem document (RFC 8555 §6.7). */
export interface AcmeProblem {
  readonly type?: string | undefined
  readonly detail?: string | undefined
}

/** A challenge object (RFC 8555 §8). Some types have no token. */
export interface CaChallenge {
  readonly type: string
  readonly url: string
  readonly status: string
  readonly token?: string | undefined
  readonly error?: AcmeProblem | undefined
}

/** An order as the CA reports it, with its only authorization if it is pending or invalid. */
export interface CaOrder {
  readonly status: string
  readonly finalize: string
  readonly certificate?: string | undefined
  readonly error?: AcmeProblem | undefined
  readonly authorization?: { readonly status: string; readonly challenges: readonly CaChallenge[] }
}

/** What the leader does next for an ACME order. */
export type OrderStep =
  /** Store the response to the challenge, which distributes it. */
  | { readonly kind: 'publish'; readonly token: string }
  /** Wait until the response can be found, and then request the validation. */
  | { readonly kind: 'validate'; readonly url: string }
  | { readonly kind: 'finalize'; readonly url: string }
  | { readonly kind: 'download'; readonly url: string }
  | { readonly kind: 'poll' }
  | { readonly kind: 'fail'; readonly message: string }

/**
 * Decides the next step.
 *
 * @param hasRequestedValidation - This leader has done the step `validate`. A CA may report a
 *   challenge as pending while it validates.
 */
export function nextOrderStep(
  order: AcmeOrder,
  atCa: CaOrder,
  type: ChallengeType,
  hasRequestedValidation: boolean,
): OrderStep {
  const { status, authorization, certificate } = atCa
  if (status === 'ready') return { kind: 'finalize', url: atCa.finalize }
  if (status === 'processing') return { kind: 'poll' }
  if (status === 'valid' && certificate !== undefined) return { kind: 'download', url: certificate }
  if (status === 'pending' && authorization?.status === 'valid') return { kind: 'poll' }
  if (status !== 'pending' || authorization?.status !== 'pending') {
    const problem = authorization?.challenges.find(({ error }) => error)?.error ?? atCa.error
    const message = problem ? describeProblem(problem) : `the CA reports the order as ${status}`
    return { kind: 'fail', message }
  }

  const challenge = authorization.challenges.find((offered) => offered.type === type)
  if (challenge?.token === undefined) {
    const offered = authorization.challenges.map((other) => other.type).join(', ')
    return { kind: 'fail', message: `the CA does not offer ${type} for this name, only ${offered}` }
  }

  if (order.Challenge?.Token !== challenge.token || order.Challenge.Type !== type) {
    return { kind: 'publish', token: challenge.token }
  }
  if (challenge.status === 'pending' && !hasRequestedValidation) {
    return { kind: 'validate', url: challenge.url }
  }

  // step-ca leaves a challenge pending if it cannot reach the name, and only attaches the error
  // (RFC 8555 §8.2). Polling would hide that reason, and keep other names waiting.
  if (challenge.error === undefined || challenge.status === 'valid') return { kind: 'poll' }
  return { kind: 'fail', message: describeProblem(challenge.error) }
}

/** Formats a problem for the operator, such as `dns: no valid A records found`. */
export const describeProblem = ({ type = 'error', detail = 'no details' }: AcmeProblem): string =>
  `${type.replace('urn:ietf:params:acme:error:', '')}: ${detail}`

/** Why an attempt to order a certificate has failed. */
export interface OrderFault {
  readonly code: 'acme/failed'
  readonly message: string
  /**
   * The class of the failure, which chooses the back-off. `unavailable`: a server could not be
   * reached or had an internal error.
   */
  readonly reason: 'rejected' | 'unavailable' | 'rate-limited'
  /** How long the CA wants the next attempt to wait, from its Retry-After. */
  readonly retryAfterMs?: number
  /** The HTTP status of the CA's response. */
  readonly status?: number
  readonly [fact: string]: unknown
}

/** Longest wait of an attempt between two requests. For a longer wait, it gives up its place. */
export const maxPollIntervalMs = 60_000

/**
 * Whether a fault may pass within seconds, so that the attempt goes on and keeps its challenge. A CA
 * answers 404 from a replica that lags, and 409 while it validates.
 */
export function mayPass({ reason, status, retryAfterMs }: OrderFault): boolean {
  if (retryAfterMs !== undefined) return retryAfterMs <= maxPollIntervalMs
  return reason === 'unavailable' || status === 404 || status === 409
}

const hourMs = 3600 * 1000
/**
 * The first and the longest wait after the CA has rejected an order. They keep a name within the
 * five failed validations per hour that Let's Encrypt allows.
 */
const rejectedBackoff = [2 * 60_000, 6 * hourMs] as const
const unavailableBackoff = [10_000, hourMs / 2] as const
/**
 * Upper bound of the wait that a CA can demand. It is the longest window of Let's Encrypt's rate
 * limits.
 */
const maxRetryAfterMs = 7 * 24 * hourMs
const maxMessageLength = 1000

/**
 * Returns the order after a failure. The attempt is kept unless the CA rejected it, because the CA
 * may already have issued its certificate.
 */
export function failOrder(
  order: AcmeOrder,
  { message, reason, retryAfterMs }: OrderFault,
  context: { readonly nowMs: number; readonly settingsHash: number; readonly directory: string },
): AcmeOrder {
  const { nowMs, settingsHash, directory } = context
  const { Attempt, Challenge: _withdrawn, Failure: previous, ...rest } = order

  const count = previous?.SettingsHash === settingsHash ? previous.Count : 0
  const [initialMs, maxMs] = reason === 'rejected' ? rejectedBackoff : unavailableBackoff
  const demandedMs = retryAfterMs ?? (reason === 'rate-limited' ? hourMs : 0)
  const waitMs = Math.max(backoffMs(count, initialMs, maxMs), Math.min(demandedMs, maxRetryAfterMs))

  const Failure: OrderFailure = {
    Count: count + 1,
    Message: message.replace(/\p{Cc}+/gu, ' ').slice(0, maxMessageLength),
    AtMs: nowMs,
    RetryAtMs: nowMs + waitMs,
    SettingsHash: settingsHash,
    ...(demandedMs > 0 && { LimitedBy: directory }),
  }
  return { ...rest, ...(reason !== 'rejected' && Attempt && { Attempt }), Failure }
}

/**
 * Whether an order still waits after a failure. A failure that is dated in the future, by a clock
 * that was ahead, delays nothing.
 */
export const isBackingOff = (failure: OrderFailure | undefined, nowMs: number): boolean =>
  failure !== undefined && nowMs < failure.RetryAtMs && !isInFuture(failure.AtMs, nowMs)

/** Returns the order after `cert renew`. It skips the back-off, but no wait that the CA demanded. */
export function forceOrder(name: string, order: AcmeOrder | undefined): AcmeOrder {
  const failure = order?.Failure
  const isSkipped = failure !== undefined && failure.LimitedBy === undefined
  const Failure = isSkipped ? { Failure: { ...failure, RetryAtMs: 0 } } : {}
  return { ...order, Name: name, IsForced: true, ...Failure }
}
