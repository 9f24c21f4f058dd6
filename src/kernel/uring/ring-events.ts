/** What the kernel says of one operation; the same object each time. */
export interface Completion {
  /** A count of bytes, a descriptor or a set of events; negative: an errno. */
  value: number
  hasMore: boolean
  /** -1: none. Whoever is told owns it. */
  slab: number
  /** More bytes wait already. */
  isNonEmpty: boolean
}

export interface RingEvents {
  /** The generation is that of the listener. */
  onAccepted(generation: number, completion: Completion): void
  /** A client that another ring gave, which is expected; or one that comes back. */
  onGuest(fd: number, isExpected: boolean): void
  onReceived(slot: number, generation: number, completion: Completion): void
  /** Of a long send, and of any that was not taken whole. */
  onSent(slot: number, generation: number, value: number): void
  onWritable(slot: number, generation: number, value: number): void
  onReady(slot: number, generation: number): void
  /** There is a reason to `turn`. */
  onWake(): void
}

const nothing = (): void => {}

/** For whoever wants to hear of a few things only. */
export const unheard: RingEvents = {
  onAccepted: nothing,
  onReceived: nothing,
  onSent: nothing,
  onWritable: nothing,
  onReady: nothing,
  onGuest: nothing,
  onWake: nothing,
}
