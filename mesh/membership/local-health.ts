import type { NodeId } from '../base/ids.ts'

/**
 * How long a late ack counts towards the health score. A quick return to full speed would overload
 * the cluster again.
 */
const lateAckMs = 60_000
/**
 * Points of health score for each whole probe timeout that an ack took. More than one, because the
 * next pause may be longer than the pauses seen so far.
 */
const lateAckPoints = 2
/**
 * How many members must ack late before the cluster counts as slow. Fewer members may be slow for
 * reasons of their own, or hostile.
 */
const minLateMembers = 3

interface LateAck {
  readonly score: number
  readonly atMs: number
}

/**
 * Lifeguard's Local Health Multiplier (Dadgar, Phillips and Currey 2018), which memberlist calls
 * awareness.
 *
 * A node that receives no acks, or whose event loop is late, may itself be the problem. It then
 * probes less often and waits longer, so that it suspects fewer healthy members.
 *
 * Lifeguard forgets with each ack, also a late one. If the whole cluster is slow, the false suspicions
 * then go on, and refuting them takes the CPU time that the next ack lacks. So late acks count too.
 */
export class LocalHealth {
  readonly #maxScore: number
  readonly #stallStepMs: number
  #probeScore = 0
  #stallScore = 0
  #latencyScore = 0
  /** The highest recent score of each member whose ack was late. */
  readonly #lateAcks = new Map<NodeId, LateAck>()

  /** @param stallStepMs - Each multiple of this much event loop delay, or round-trip time, adds one point. */
  constructor(levels: number, stallStepMs: number) {
    this.#maxScore = levels - 1
    this.#stallStepMs = stallStepMs
  }

  /** The local health score, from 0 (healthy) to `levels - 1`. */
  get score(): number {
    return Math.min(
      this.#maxScore,
      this.#probeScore + Math.max(this.#stallScore, this.#latencyScore),
    )
  }

  /**
   * The factor by which waits are lengthened because the cluster is slow. It is 1 unless several
   * members ack late. A member that is gone sends no ack, and so cannot raise it.
   */
  get latencyFactor(): number {
    return this.#latencyScore + 1
  }

  /**
   * The factor by which waits are lengthened because of late acks or this process's own event loop
   * delay. It is at least `latencyFactor`. Lost acks do not raise it.
   */
  get slowdown(): number {
    return Math.max(this.#latencyScore, this.#stallScore) + 1
  }

  /** Records the round-trip time of a direct ping. */
  recordAck(member: NodeId, roundTripMs: number, nowMs: number): void {
    const score = Math.min(
      this.#maxScore,
      lateAckPoints * Math.floor(roundTripMs / this.#stallStepMs),
    )
    if (score === 0 && this.#lateAcks.size === 0) return
    for (const [id, { atMs }] of this.#lateAcks) {
      if (nowMs - atMs > lateAckMs) this.#lateAcks.delete(id)
    }
    if (score >= (this.#lateAcks.get(member)?.score ?? 1)) {
      this.#lateAcks.set(member, { score, atMs: nowMs })
    }
    const scores = [...this.#lateAcks.values()].map((late) => late.score)
    this.#latencyScore = scores.toSorted((left, right) => right - left)[minLateMembers - 1] ?? 0
  }

  /** Multiplies a timeout or period by `score + 1`. */
  scale(durationMs: number): number {
    return durationMs * (this.score + 1)
  }

  penalize(points: number): void {
    this.#probeScore = Math.min(this.#maxScore, this.#probeScore + points)
  }

  reward(): void {
    this.#probeScore = Math.max(0, this.#probeScore - 1)
  }

  /** Replaces the previous sample of the event loop delay. */
  recordStall(delayMs: number): void {
    this.#stallScore = Math.min(this.#maxScore, Math.floor(delayMs / this.#stallStepMs))
  }
}
