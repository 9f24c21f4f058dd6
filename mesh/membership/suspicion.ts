/** The inputs of `suspicionTimeoutMs`. Confirmations do not include the first suspicion. */
export interface Suspicion {
  readonly confirmations: number
  readonly confirmationsNeeded: number
  readonly minMs: number
  readonly maxMs: number
}

/**
 * Returns how long a suspect has to refute. The timeout falls logarithmically from `maxMs` to
 * `minMs` as other members confirm the suspicion (Lifeguard's Local Health Aware Suspicion).
 */
export function suspicionTimeoutMs(suspicion: Suspicion): number {
  const { confirmations, confirmationsNeeded, minMs, maxMs } = suspicion
  if (confirmationsNeeded === 0) return minMs
  const agreement = Math.log(confirmations + 1) / Math.log(confirmationsNeeded + 1)
  return Math.max(minMs, Math.floor(maxMs - agreement * (maxMs - minMs)))
}

export interface SuspicionBase {
  readonly mult: number
  readonly probePeriodMs: number
  readonly members: number
}

/**
 * Returns the minimum suspicion timeout, which is the time that a refutation needs to spread.
 *
 * It grows with the logarithm of the cluster size, but only above 100 members. Below that, enough
 * members probe the suspect directly and receive its refutation in the ack.
 */
export function suspicionMinMs({ mult, probePeriodMs, members }: SuspicionBase): number {
  return Math.ceil(mult * probePeriodMs * Math.max(1, Math.log10(members) - 1))
}
