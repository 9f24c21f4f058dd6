import { deflateRawSync, inflateRawSync } from 'node:zlib'

/**
 * Number of values that are compressed together. Packing or unpacking this many events takes about
 * a millisecond.
 */
const blockLength = 200

/**
 * The latest values of a sequence, addressed by sequence number. The values must survive JSON.
 * `pack` compresses full blocks, in which similar values take a tenth of their memory as objects.
 */
export class PackedLog<Value> {
  readonly #maxLength: number
  /**
   * The blocks of values, plain or compressed, by block number. Every block but the last is full.
   */
  readonly #blocks = new Map<number, Value[] | Uint8Array>()
  /** The packed block that was read last, because readers go through the values in order. */
  #unpacked: { readonly block: Uint8Array; readonly values: readonly Value[] } | null = null
  #next = 0

  constructor(maxLength: number) {
    this.#maxLength = maxLength
  }

  /** The sequence number that the next value will have. */
  get next(): number {
    return this.#next
  }

  /** The sequence number of the oldest retained value. */
  get first(): number {
    return Math.max(0, this.#next - this.#maxLength)
  }

  push(value: Value): void {
    const last = this.#blocks.get(blockOf(this.#next))
    if (Array.isArray(last)) last.push(value)
    else this.#blocks.set(blockOf(this.#next), [value])
    this.#next += 1
    this.#blocks.delete(blockOf(this.first) - 1)
  }

  at(sequence: number): Value | undefined {
    const block = sequence < this.first ? undefined : this.#blocks.get(blockOf(sequence))
    if (!(block instanceof Uint8Array)) return block?.[sequence % blockLength]
    if (this.#unpacked?.block !== block) {
      this.#unpacked = { block, values: JSON.parse(inflateRawSync(block).toString()) as Value[] }
    }
    return this.#unpacked.values[sequence % blockLength]
  }

  /** Compresses up to `maxBlocks` full blocks, oldest first. */
  pack(maxBlocks: number): void {
    const full = [...this.#blocks].filter(
      ([, block]) => Array.isArray(block) && block.length === blockLength,
    )
    for (const [number, values] of full.slice(0, maxBlocks)) {
      // The result of zlib is a view of a larger buffer, so it is copied.
      this.#blocks.set(number, new Uint8Array(deflateRawSync(JSON.stringify(values), { level: 1 })))
    }
  }
}

const blockOf = (sequence: number): number => Math.floor(sequence / blockLength)
