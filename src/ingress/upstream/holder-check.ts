import type { Clock } from '#mesh/base/clock.ts'
import type { AddressHolder } from '#model/edge/container-record.ts'
import { isHolderPresent } from '#platform/kernel/address-holder.ts'

/**
 * How long the kernel's answer is used again, so that the cost does not grow with the traffic. An
 * engine needs many times as long to give an address to another container.
 */
const maxAnswerAgeMs = 2

/**
 * Returns a function that tells whether a stand-alone container still has its address. After one
 * "no" the answer is final, because a later process may get the same pid.
 */
export function createHolderCheck(holder: AddressHolder, clock: Clock): () => boolean {
  let isPresent = true
  let askedAtMs = Number.NEGATIVE_INFINITY
  return () => {
    const nowMs = clock.monotonicMs()
    if (isPresent && nowMs - askedAtMs >= maxAnswerAgeMs) {
      askedAtMs = nowMs
      isPresent = isHolderPresent(holder)
    }
    return isPresent
  }
}
