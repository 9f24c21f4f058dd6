import type { ByteBuffer } from '../../../io/byte-buffer.ts'
import { SavedHead } from './saved-head.ts'
import { RequestHead } from './request-parser.ts'
import { ResponseHead } from './response-parser.ts'
import { ObjectPool } from '../../../io/object-pool.ts'

/** The heads of all connections of a port. */
export class HeadPool {
  /** In use only while one is being read. */
  readonly requests = new ObjectPool(() => new RequestHead(), 64)
  readonly responses = new ObjectPool(() => new ResponseHead(), 64)
  /** In use until there is an answer. */
  readonly #kept = new ObjectPool(() => new SavedHead(), 1024)

  keep(head: ByteBuffer): SavedHead {
    const kept = this.#kept.acquire()
    kept.keep(head)
    return kept
  }

  giveKept(head: SavedHead): void {
    head.forget()
    this.#kept.release(head)
  }
}
