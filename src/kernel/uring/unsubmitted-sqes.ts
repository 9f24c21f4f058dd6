import { operation } from './opcodes.ts'

/** Where in a ring's memory it is counted what was asked for: how much the kernel took, and of what. */
export interface SqOffsets {
  readonly headAt: number
  readonly tailAt: number
}

/** What becomes of a descriptor once the kernel hears of it. */
export interface PendingClose {
  readonly fd: number
  /** Of a client: where it goes; null: it is closed. */
  readonly ring: number | null
}

/**
 * Partings that the kernel has not taken: their descriptors are still open, and nobody else's. It
 * moves the head on before the call returns that hands over, so none is missed or found again.
 */
export function* untaken(
  words: Int32Array,
  entries: Int32Array,
  { headAt, tailAt }: SqOffsets,
): Generator<PendingClose> {
  const head = Atomics.load(words, headAt)
  const count = (Atomics.load(words, tailAt) - head) | 0
  for (let each = 0; each < count; each++) {
    const at = ((head + each) << 4) & (entries.length - 1)
    const what = (entries[at] ?? 0) & 0xff
    if (what === operation.close) yield { fd: entries[at + 1] ?? -1, ring: null }
    if (what === operation.message) yield { fd: entries[at + 9] ?? -1, ring: entries[at + 1] ?? 0 }
  }
}
