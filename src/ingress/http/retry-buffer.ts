import type { BodyReader } from './h1/body-reader.ts'
import { empty } from './h1/empty.ts'

/** More of a body than this is not kept. */
const bytesMax = 64 * 1024

/** What a task was sent of a request's body, as long as another one may be sent the same. */
export class RetryBuffer {
  readonly pieces: Uint8Array[] = []
  isPossible = false

  /** RFC 9110 §9.2.2: what was perhaps done may be done again only if that makes no difference. */
  begin(isIdempotent: boolean): void {
    this.isPossible = isIdempotent
  }

  /** What the body has just read of this memory. */
  keep(memory: Uint8Array, { dataBytes, passing, tail }: BodyReader): void {
    if (!this.isPossible) return
    if (dataBytes > bytesMax) {
      this.isPossible = false
      this.forget()
      return
    }
    for (let at = 0; at < passing.length; at += 2) {
      this.pieces.push(memory.slice(passing[at] ?? 0, passing[at + 1] ?? 0))
    }
    if (tail !== null) this.pieces.push(tail)
  }

  forget(): void {
    empty(this.pieces)
  }
}
