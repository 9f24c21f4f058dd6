import { assert } from '../../../mesh/base/assert.ts'
import type { TlsCalls } from './openssl-calls.ts'

/** BIO_get_mem_ptr, BIO_set_mem_eof_return. */
const control = { memory: 115, atEnd: 130 } as const
const tryAgain = -1n
/** `BUF_MEM` of openssl/buffer.h: its length and capacity in words, its pointer in double words. */
const bufMem = { bytes: 24, length: 0, data: 1, max: 4 } as const
const nothing: Uint8Array = new Uint8Array(1)

/**
 * A read-only memory BIO that is pointed at what was received: OpenSSL reads it where it lies. To
 * write it into an ordinary one would cost a call, a clearing and a copy.
 */
export class ReadBio {
  /** For a session, which frees it; from then on nothing here may be used. */
  readonly bio: bigint
  readonly #calls: TlsCalls
  readonly #words: Int32Array
  readonly #pointers: BigUint64Array
  /** Kept from the collector while OpenSSL has its address. */
  #lent = nothing

  constructor(calls: TlsCalls) {
    this.#calls = calls
    this.bio = calls.BIO_new_mem_buf(this.#lent, 0)
    assert(this.bio !== 0n, 'OpenSSL has memory')
    calls.BIO_ctrl(this.bio, control.atEnd, tryAgain, 0n)
    const found = new BigUint64Array(1)
    calls.BIO_ctrl(this.bio, control.memory, 0n, found)
    const memory = calls.view(found[0] ?? 0n, bufMem.bytes)
    this.#words = new Int32Array(memory)
    this.#pointers = new BigUint64Array(memory)
  }

  get isEmpty(): boolean {
    return this.#words[bufMem.length] === 0
  }

  lend(bytes: Uint8Array, offset: number, length: number): void {
    assert(this.isEmpty, 'all that came before was read')
    this.#lent = bytes
    this.#pointers[bufMem.data] = this.#calls.address(bytes, offset, length)
    this.#words[bufMem.length] = length
    this.#words[bufMem.max] = length
  }
}
