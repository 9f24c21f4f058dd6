import { slabBytes } from '../../kernel/arena.ts'
import type { IovecBuilder } from '../../kernel/uring/iovec-builder.ts'
import type { Slab } from '../loop.ts'
import type { SliceQueue } from './slice-queue.ts'
import type { RingConnection } from './ring-connection.ts'
import type { SlabAllocator } from './slab-allocator.ts'

/** Less than this is rather copied than given a slab, or a send, of its own. */
const shortBytes = 16 * 1024

/** Makes sends of what waits for a peer. The kernel takes nothing but what lies in the arena. */
export class SendBatcher {
  readonly #book: SlabAllocator
  readonly #gathering: IovecBuilder

  constructor(book: SlabAllocator, gathering: IovecBuilder) {
    this.#book = book
    this.#gathering = gathering
  }

  push(queue: SliceQueue, slab: Slab, offset: number, length: number): void {
    const last = queue.count - 1
    if (last >= 0 && length < shortBytes) {
      const end = queue.offset(last) + queue.length(last)
      if (this.#book.join(queue.slab(last), end, { slab, offset, length })) {
        return queue.extend(length)
      }
    }
    queue.push(slab, offset, length)
  }

  /** Gathers the first pieces as they lie, or a copy of them; false when there is no slab for that. */
  pack(connection: RingConnection): boolean {
    const { outgoing } = connection
    const gathering = this.#gathering
    for (let at = 0; at < outgoing.count && gathering.hasCapacity; at++) {
      const place = this.#book.placeOf(outgoing.slab(at))
      if (place < 0) break
      gathering.add(place, outgoing.offset(at), outgoing.length(at))
    }
    const isWorthIt = gathering.bytes >= Math.min(outgoing.bytes, shortBytes)
    connection.sendingCopy = isWorthIt ? -1 : this.#gatherCopy(outgoing)
    connection.sendingBytes = gathering.bytes
    return gathering.count > 0
  }

  /** So many bytes have left; gives back the slabs that left whole. */
  sent(queue: SliceQueue, bytes: number): void {
    // An owner who hears of it may end the connection, and empty its queue.
    for (let rest = bytes; rest > 0 && !queue.isEmpty;) {
      const length = queue.length(0)
      if (rest < length) return queue.skip(rest)
      rest -= length
      this.#book.release(queue.shift())
    }
  }

  /** By somebody who wants to hear that it has left. */
  isAwaited(queue: SliceQueue): boolean {
    for (let at = 0; at < queue.count; at++) if (this.#book.isAwaited(queue.slab(at))) return true
    return false
  }

  /** In the place of what was gathered; where it lies. -1: there is no slab, and all is as it was. */
  #gatherCopy(queue: SliceQueue): number {
    const { arena } = this.#book
    const place = (queue.bytes > slabBytes ? arena.acquireLarge() : null) ?? arena.acquire()
    if (place === null) return -1
    this.#gathering.clear()
    this.#gathering.add(place, 0, queue.copyInto(arena.view(place), this.#book))
    return place
  }
}
