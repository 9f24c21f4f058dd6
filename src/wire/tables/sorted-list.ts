// Updates and compares long immutable lists of which few items change.
import { jsonEqual } from '#model/json-equal.ts'

/** Orders by UTF-16 code units, which is the same on every node. */
export const compareText = (left: string, right: string): number =>
  left < right ? -1 : Number(left > right)

/** Binary search: the number of leading items that satisfy `isBefore`. */
export function partitionPoint<T>(items: readonly T[], isBefore: (item: T) => boolean): number {
  let low = 0
  for (let high = items.length; low < high;) {
    const middle = (low + high) >>> 1
    if (isBefore(items[middle] as T)) low = middle + 1
    else high = middle
  }
  return low
}

/** Beyond this many changes, sorting the whole list is faster than moving its items for each. */
const maxSplices = 64

/** Returns a sorted copy with the changes, or `list` itself if there are none. */
export function updateSorted<Item>(
  list: readonly Item[],
  { removed, added }: { readonly removed: readonly Item[]; readonly added: readonly Item[] },
  compare: (left: Item, right: Item) => number,
): readonly Item[] {
  const count = removed.length + added.length
  if (count === 0) return list
  if (count > maxSplices) {
    const gone = new Set(removed)
    return [...list.filter((item) => !gone.has(item)), ...added].sort(compare)
  }
  const items = list.slice()
  const lowerBound = (item: Item): number =>
    partitionPoint(items, (other) => compare(other, item) < 0)
  for (const item of removed) items.splice(items.indexOf(item, lowerBound(item)), 1)
  for (const item of added) items.splice(lowerBound(item), 0, item)
  return items
}

/** Returns the items that were added or changed, and those whose key is gone. */
export function diffByKey<Item>(
  before: readonly Item[],
  after: readonly Item[],
  keyOf: (item: Item) => unknown,
): { readonly changed: Item[]; readonly removed: Item[] } {
  // Identical items at both ends need no lookup. Usually those are all but one.
  const shorter = Math.min(before.length, after.length)
  let head = before === after ? shorter : 0
  let tail = 0
  while (head < shorter && before[head] === after[head]) head++
  const lastBefore = before.length - 1
  const lastAfter = after.length - 1
  while (head + tail < shorter && before[lastBefore - tail] === after[lastAfter - tail]) tail++
  const previous = new Map(before.slice(head, before.length - tail).map((it) => [keyOf(it), it]))
  const middle = after.slice(head, after.length - tail)
  const changed = middle.filter((item) => !jsonEqual(previous.get(keyOf(item)), item))
  for (const item of middle) previous.delete(keyOf(item))
  return { changed, removed: [...previous.values()] }
}
