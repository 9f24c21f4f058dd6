import { reviewBulkUsage, type BulkUsage } from '../balancing/bulk-traffic.ts'
import type { Lane } from './lane.ts'

/** The bulk lane of one flow. */
interface Pin extends BulkUsage {
  readonly flow: number
  readonly lane: Lane
  /** Whether this side has pinned the flow, and so repeats its PIN. */
  readonly isOwn: boolean
  /** For a pin of the peer: the ticks since its last PIN. */
  ticks: number
}

const maxPins = 1024
/**
 * The ticks without a PIN after which a pin of the peer ends: two repetitions in a row are then
 * missing.
 */
const maxPinTicks = 3

/**
 * Keeps the flows that build a queue on a bulk lane, so that the others wait neither behind their
 * packets nor for their retransmissions. Flows are known by their hash.
 *
 * The sender of such a flow dials a bulk lane, and sends PIN on it every second. The peer then uses
 * that lane for the other direction, which keeps the flow in one worker thread on each side. A move
 * reorders a few packets, once.
 */
export class BulkFlows {
  readonly #isFollower: boolean
  readonly #ownLane: () => Lane
  readonly #pins = new Map<number, Pin>()

  /**
   * Creates the state for one peer, without pins.
   *
   * @param isFollower - This side gives way if both have pinned a flow.
   * @param ownLane - Returns this side's bulk lane, and dials it if necessary.
   */
  constructor(isFollower: boolean, ownLane: () => Lane) {
    this.#isFollower = isFollower
    this.#ownLane = ownLane
  }

  /** Counts a packet of `bytes`. Returns its bulk lane, or null unless it has one that works. */
  route(flow: number, bytes: number): Lane | null {
    const pin = this.#pins.size === 0 ? undefined : this.#pins.get(flow)
    if (pin === undefined) return null
    pin.sentBytes += bytes
    return pin.lane.isUsable && pin.lane.isConfirmed ? pin.lane : null
  }

  /** Moves a flow that this side sends to its bulk lane. */
  pin(flow: number): void {
    if (this.#pins.get(flow)?.lane.isUsable === true || this.#pins.size >= maxPins) return
    const lane = this.#ownLane()
    this.#pins.set(flow, { flow, lane, isOwn: true, ticks: 0, sentBytes: 0, isNew: true })
    lane.pin(flow)
  }

  /** Handles a PIN that has arrived on `lane`. */
  follow(lane: Lane, flow: number): void {
    const known = this.#pins.get(flow)
    const keepsOwn = known?.isOwn === true && known.lane.isUsable && !this.#isFollower
    if (keepsOwn || (known === undefined && this.#pins.size >= maxPins)) return
    this.#pins.set(flow, { flow, lane, isOwn: false, ticks: 0, sentBytes: 0, isNew: true })
  }

  /** Ends or repeats the pins. Call it every second. */
  tick(): void {
    if (this.#pins.size === 0) return
    const own = [...this.#pins.values()].filter(({ isOwn }) => isOwn)
    for (const { flow } of reviewBulkUsage(own)) this.#pins.delete(flow)
    for (const pin of this.#pins.values()) {
      const isExpired = !pin.isOwn && ++pin.ticks >= maxPinTicks
      if (isExpired || !pin.lane.isUsable) this.#pins.delete(pin.flow)
      else if (pin.isOwn) pin.lane.pin(pin.flow)
    }
  }
}
