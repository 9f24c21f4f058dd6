// Splits the changes of many objects into transactions that each fit a Raft entry.
import type { Change } from '#mesh/catalog/types.ts'

const maxBatchChanges = 256
const maxBatchBytes = 512 * 1024
/** Raft takes 2 MiB. The rest is left for the transaction's own fields. */
const maxAtomicBytes = 2_000_000

const bytesOf = (change: Change): number => Buffer.byteLength(JSON.stringify(change))

/** Splits changes into small transactions, and keeps their order. */
export function splitIntoBatches(changes: readonly Change[]): Change[][] {
  const batches: Change[][] = []
  let bytes = Infinity
  for (const change of changes) {
    const length = bytesOf(change)
    const isFull =
      (batches.at(-1)?.length ?? 0) >= maxBatchChanges || bytes + length > maxBatchBytes
    if (isFull) {
      batches.push([])
      bytes = 0
    }
    batches.at(-1)?.push(change)
    bytes += length
  }
  return batches
}

/** Whether Raft takes these changes as one transaction. */
export function fitsOneTransaction(changes: readonly Change[]): boolean {
  let bytes = 0
  return changes.every((change) => (bytes += bytesOf(change)) <= maxAtomicBytes)
}

/** Returns the changes as one transaction if Raft takes that, and otherwise as batches. */
export const splitIfTooLarge = (changes: Change[]): Change[][] =>
  changes.length > 0 && fitsOneTransaction(changes) ? [changes] : splitIntoBatches(changes)
