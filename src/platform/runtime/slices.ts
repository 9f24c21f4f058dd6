import { setImmediate } from 'node:timers/promises'

/** The time after which a read returns to the event loop. Raft's ticks are 100 ms apart. */
const maxSliceMs = 10

/**
 * Maps `items`, and returns to the event loop after each slice of time, so that a read whose cost grows
 * with the cluster delays no heartbeat. The work of a generator counts too. The state of the cluster
 * may change between two items.
 */
export async function mapInSlices<Item, Result>(
  items: Iterable<Item>,
  map: (item: Item) => Result,
): Promise<Result[]> {
  const results: Result[] = []
  // The caller may have used a slice already.
  await setImmediate()
  let sliceStartMs = performance.now()
  for (const item of items) {
    results.push(map(item))
    if (performance.now() - sliceStartMs < maxSliceMs) continue
    await setImmediate()
    sliceStartMs = performance.now()
  }
  return results
}
