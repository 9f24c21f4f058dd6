// Frees the buffers of a bulk transfer early. They lie outside the heap, so they do not fill the young generation.
// V8 instead marks the whole heap after every 64 MB, which took a third of a daemon's CPU time during a backup.
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'

/**
 * Bytes passed on between two collections of the young generation. Well below the 64 MB at which V8
 * marks the whole heap.
 */
const collectEveryBytes = 8 * 2 ** 20

let bytesSinceCollection = 0
let collect: NodeJS.GCFunction | undefined

/**
 * Counts data that this thread has passed on, and at times collects the young generation, in about 1 ms. It does
 * not help where buffers wait in long queues, as in HTTP/2, because those buffers reach the old generation.
 */
export function countBufferGarbage(bytes: number): void {
  bytesSinceCollection += bytes
  if (bytesSinceCollection < collectEveryBytes) return
  bytesSinceCollection = 0
  collect ??= exposeCollector()
  collect({ type: 'minor' })
}

/**
 * Returns V8's `gc` function. `--expose-gc` is set only briefly, because it invalidates the code
 * cache of Node's own modules.
 */
function exposeCollector(): NodeJS.GCFunction {
  setFlagsFromString('--expose-gc')
  const collector = runInNewContext('gc') as NodeJS.GCFunction
  setFlagsFromString('--no-expose-gc')
  return collector
}
