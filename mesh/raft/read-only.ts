import { noBytes } from './message.ts'
import { jointCommitted, type JointVoters } from './tracker/quorum.ts'
import type { Message, RaftId } from './types.ts'

/**
 * Most reads that may wait for a quorum to confirm the leader. Further reads are dropped, and their
 * callers retry.
 */
const maxPendingReads = 4096

/** A read request that waits for a quorum to confirm the leader. */
export interface PendingRead {
  readonly request: Message
  /** The commit index when the request arrived. The read must reflect at least this index. */
  readonly index: number
}

/**
 * The leader's queue of pending ReadIndex requests. A read is confirmed when a quorum has
 * acknowledged a heartbeat sent after the read arrived. Reads are numbered and each heartbeat
 * carries the latest number, so one round confirms all pending reads.
 */
export class ReadOnly {
  readonly #acks = new Map<RaftId, number>()
  #pending: PendingRead[] = []
  #confirmed = 0

  /** Queues a read. Returns false if the queue is full. */
  add(request: Message, index: number): boolean {
    if (this.#pending.length >= maxPendingReads) return false
    this.#pending.push({ request, index })
    return true
  }

  /** Returns the context for the next heartbeat. It is empty if no read is pending. */
  heartbeatContext(): Uint8Array {
    return this.#pending.length === 0
      ? noBytes
      : encodeNumber(this.#confirmed + this.#pending.length)
  }

  /** Records that `from` responded to a heartbeat with this context. */
  acknowledge(from: RaftId, context: Uint8Array): void {
    if (context.length !== numberBytes) return
    this.#acks.set(from, Math.max(this.#acks.get(from) ?? 0, decodeNumber(context)))
  }

  /** Removes and returns the reads that a quorum has confirmed. */
  takeConfirmed(voters: JointVoters): readonly PendingRead[] {
    const confirmed = jointCommitted(voters, (voter) => this.#acks.get(voter))
    if (confirmed <= this.#confirmed) return []
    const reads = this.#pending.splice(0, confirmed - this.#confirmed)
    this.#confirmed += reads.length
    return reads
  }
}

const numberBytes = 8

function encodeNumber(value: number): Uint8Array {
  const bytes = new Uint8Array(numberBytes)
  new DataView(bytes.buffer).setBigUint64(0, BigInt(value), true)
  return bytes
}

function decodeNumber(bytes: Uint8Array): number {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
  return Number(view.getBigUint64(0, true))
}
