import { copyFilled, copyOf, type ByteBuffer } from '../../../io/byte-buffer.ts'

/** Most heads fit. */
const roomBytes = 1024
const noBytes = new Uint8Array(0)

/** A request's head, until nobody will have to be sent it again. */
export class SavedHead implements ByteBuffer {
  length = 0
  readonly #room = new Uint8Array(roomBytes)
  /** One that does not fit has memory of its own. */
  #large: Uint8Array = noBytes

  get bytes(): Uint8Array {
    return this.length > roomBytes ? this.#large : this.#room
  }

  keep(head: ByteBuffer): void {
    this.length = head.length
    if (head.length > roomBytes) this.#large = copyOf(head)
    else copyFilled(head, this.#room, 0)
  }

  forget(): void {
    this.length = 0
    this.#large = noBytes
  }
}
