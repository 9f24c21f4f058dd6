import { fnv1a, fnvBasis } from '#mesh/base/hash.ts'

/** Returns the unsigned FNV-1a hash of `text`, for comparing simulation state. */
export const digestOfText = (text: string, seed: number = fnvBasis): number =>
  fnv1a(text, seed) >>> 0

/** Like `digestOfText`, for bytes. */
export const digestOf = (bytes: Uint8Array, seed: number = fnvBasis): number =>
  digestOfText(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1'), seed)

/**
 * A running hash of all events in a simulation. Two runs of the same seed must produce the same.
 */
export class Trace {
  #hash = fnvBasis
  events = 0

  record(text: string): void {
    this.events++
    this.#hash = digestOfText(text, this.#hash)
  }

  mix(...numbers: readonly number[]): void {
    this.#hash = fnv1a(numbers.map(Math.floor).join(), this.#hash)
  }

  get hash(): string {
    return (this.#hash >>> 0).toString(16).padStart(8, '0')
  }
}
