// Preloaded into the threads of a node by `node-usage.ts`. Each thread listens on a socket in this
// file's folder, and answers a connection with its `ThreadUsage` after a collection.
import { Session } from 'node:inspector/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { getHeapSpaceStatistics, writeHeapSnapshot } from 'node:v8'
import { isMainThread, threadId } from 'node:worker_threads'

export interface ThreadUsage extends NodeJS.MemoryUsage {
  /** The part of `heapUsed` that is V8's machine code, bytecode and data for deoptimization. */
  readonly codeBytes: number
}

const codeSpaces = /^(?:code|trusted)_/
const snapshotDir = process.env['MESH_HEAP_SNAPSHOTS']
let measurements = 0

async function measure(): Promise<ThreadUsage> {
  const session = new Session()
  session.connect()
  await session.post('HeapProfiler.collectGarbage')
  setImmediate(() => session.disconnect())

  const codeBytes = getHeapSpaceStatistics()
    .filter((space) => codeSpaces.test(space.space_name))
    .reduce((sum, space) => sum + space.space_used_size, 0)
  const usage = { ...process.memoryUsage(), codeBytes }

  const name = `${process.pid}-${threadId}-${++measurements}.heapsnapshot`
  if (snapshotDir !== undefined) writeHeapSnapshot(join(snapshotDir, name))
  return usage
}

createServer((socket) => void measure().then((usage) => socket.end(JSON.stringify(usage))))
  .listen(join(import.meta.dirname, `${process.pid}-${isMainThread ? 'main' : threadId}.sock`))
  .unref()
