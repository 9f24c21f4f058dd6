/**
 * How many recent elections leave the election timeout as it is. A lost leader and one split vote
 * are ordinary.
 */
const ordinaryElections = 2
const maxDoublings = 3
/** Ticks without an election after which the count of recent elections falls by one. */
const decayTicks = 600

/**
 * Lengthens the election timeout while elections repeat. Raft makes progress only if a round trip
 * and its fsyncs take much less than the timeout (Raft paper §5.6), which does not hold on a machine
 * whose CPU or disk is overloaded. All times are in ticks.
 */
export class ElectionBackoff {
  readonly #baseTicks: number
  #elections = 0
  #ticksSinceElection = Infinity

  constructor(baseTicks: number) {
    this.#baseTicks = baseTicks
  }

  /** The timeout to use: the base, doubled up to three times. */
  get electionTicks(): number {
    return this.#baseTicks * 2 ** Math.max(0, this.#elections - ordinaryElections)
  }

  tick(count = 1): void {
    const before = this.#ticksSinceElection
    this.#ticksSinceElection += count
    if (this.#elections === 0) return
    const decays = Math.floor((before + count) / decayTicks) - Math.floor(before / decayTicks)
    this.#elections = Math.max(0, this.#elections - decays)
  }

  /** Records a campaign, or a change of term or leader. Those within one timeout count once. */
  recordElection(): void {
    if (this.#ticksSinceElection < this.electionTicks) return
    this.#ticksSinceElection = 0
    this.#elections = Math.min(this.#elections + 1, ordinaryElections + maxDoublings)
  }

  /** Returns to the base. Call it when a manager stops or returns, which explains an election. */
  reset(): void {
    this.#elections = 0
  }
}
