import { assert } from '../base/assert.ts'
import type { Entry } from './types.ts'

/**
 * Returns the entry's protobuf size in bytes, so that size limits mean the same as in etcd. Fields
 * with a zero value are left out, as in the entries that etcd creates.
 */
export function entrySize(entry: Entry): number {
  const kind = entry.kind === 'normal' ? 0 : 2
  const { length } = entry.data
  const data = length === 0 ? 0 : 1 + varintLength(length) + length
  return kind + 1 + varintLength(entry.term) + 1 + varintLength(entry.index) + data
}

/** Returns the sum of `entrySize` over `entries`. */
export function entriesSize(entries: readonly Entry[]): number {
  return entries.reduce((size, entry) => size + entrySize(entry), 0)
}

/**
 * Returns the total size of the entries' data. An empty entry has size 0, so no size limit can drop
 * it.
 */
export function payloadSize(entries: readonly Entry[]): number {
  return entries.reduce((size, entry) => size + entry.data.length, 0)
}

/** Returns the longest prefix within `maxBytes`, but at least one entry. */
export const limitSize = (entries: readonly Entry[], maxBytes: number): readonly Entry[] =>
  sliceWithin(entries, { from: 0, to: entries.length }, maxBytes)

/** Like `limitSize`, for the range [from, to) of a long array. It copies only the result. */
export function sliceWithin(
  entries: readonly Entry[],
  { from, to }: { readonly from: number; readonly to: number },
  maxBytes: number,
): readonly Entry[] {
  let size = 0
  for (let at = from; at < to; at++) {
    const entry = entries[at]
    assert(entry !== undefined, `no entry at ${at}`)
    size += entrySize(entry)
    if (at > from && size > maxBytes) return entries.slice(from, at)
  }
  return entries.slice(from, to)
}

function varintLength(value: number): number {
  let length = 1
  for (let rest = value; rest >= 128; rest = Math.floor(rest / 128)) length++
  return length
}
