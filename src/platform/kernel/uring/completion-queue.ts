/**
 * The kind of an operation. The low word of `user_data` (the tag) holds it above the 20-bit slot.
 */
export const opKind = {
  receive: 0,
  send: 1,
  writable: 2,
  accept: 3,
  ready: 4,
  handoff: 5,
  handoffFailed: 6,
  tap: 7,
  nodeEvent: 8,
  tick: 9,
  ignored: 10,
} as const

/**
 * Most rounds of `drainClients`. Each round drains a full queue, and 64 queues hold more CQEs than
 * a process has descriptors.
 */
const maxDrainRounds = 64

/**
 * The completion queue's fields in the ring mapping, as 32-bit word offsets, and its index mask.
 */
export interface CqOffsets {
  readonly cqHead: number
  readonly cqTail: number
  readonly cqMask: number
  readonly cqes: number
}

/**
 * The word offsets of the completion queue's fields, and of the submission queue's head and tail.
 */
export interface RingOffsets extends CqOffsets {
  readonly sqHead: number
  readonly sqTail: number
}

/** The addresses of a ring's two mappings: the queues, and the array of SQEs. */
export interface RingMappings {
  readonly queues: bigint
  readonly sqes: bigint
}

/** The consumer side of io_uring's completion queue (CQ). See io_uring(7). */
export class CompletionQueue {
  readonly #words: Int32Array
  readonly #offsets: CqOffsets
  /**
   * The count of consumed CQEs. It may be in shared memory, so that a CQE whose handler kills the
   * thread is not processed again by `ThreadResources.reclaim`.
   */
  readonly #head: Int32Array

  constructor(words: Int32Array, offsets: CqOffsets, head: Int32Array) {
    this.#words = words
    this.#offsets = offsets
    this.#head = head
  }

  /** The position after the last CQE that the kernel has posted. */
  get tail(): number {
    return Atomics.load(this.#words, this.#offsets.cqTail)
  }

  get head(): number {
    return this.#head[0] ?? 0
  }

  /**
   * The client socket that only the next CQE refers to, or a negative number if it has none. A CQE
   * carries a client after an accept, a hand-off from another ring, or a failed hand-off.
   */
  get nextClient(): number {
    const at = this.#nextAt()
    const kind = (this.#words[at] ?? 0) >>> 20
    if (kind === opKind.handoffFailed) return this.#words[at + 1] ?? -1
    return kind === opKind.accept || kind === opKind.handoff ? (this.#words[at + 2] ?? -1) : -1
  }

  /**
   * Consumes a CQE and returns its word offset. Its words are tag, generation, `res` and `flags`.
   */
  consume(): number {
    const next = this.#nextAt()
    this.#head[0] = this.head + 1
    return next
  }

  /** Publishes the head, so that the kernel may overwrite the consumed CQEs. */
  advance(): void {
    Atomics.store(this.#words, this.#offsets.cqHead, this.head)
  }

  /** Consumes all CQEs and yields their client sockets. `flushOverflow` must enter the ring. */
  *drainClients(flushOverflow: () => void): Generator<number> {
    for (let round = 0; round < maxDrainRounds && this.head !== this.tail; round++) {
      const { tail } = this
      while (this.head !== tail) {
        const client = this.nextClient
        this.consume()
        if (client >= 0) yield client
      }
      this.advance()
      flushOverflow()
    }
  }

  #nextAt(): number {
    const { cqes, cqMask } = this.#offsets
    return cqes + ((this.head & cqMask) << 2)
  }
}
