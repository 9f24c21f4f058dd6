// Preloaded into the threads of a node by `node-usage.ts`. Each thread listens on a socket in this
// file's folder, and answers a connection with its `process.memoryUsage()` after a collection.
import { Session } from 'node:inspector/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { writeHeapSnapshot } from 'node:v8'
import { isMainThread, threadId } from 'node:worker_threads'

const snapshotDir = process.env['MESH_HEAP_SNAPSHOTS']
let measurements = 0

async function measure(): Promise<NodeJS.MemoryUsage> {
  const session = new Session()
  session.connect()
  await session.post('HeapProfiler.collectGarbage')
  setImmediate(() => session.disconnect())
  const usage = process.memoryUsage()
  const name = `${process.pid}-${threadId}-${++measurements}.heapsnapshot`
  if (snapshotDir !== undefined) writeHeapSnapshot(join(snapshotDir, name))
  return usage
}

createServer((socket) => void measure().then((usage) => socket.end(JSON.stringify(usage))))
  .listen(join(import.meta.dirname, `${process.pid}-${isMainThread ? 'main' : threadId}.sock`))
  .unref()
