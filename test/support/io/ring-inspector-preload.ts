/**
 * Preloaded into every thread of an ingress process (`node --import`). Each worker that listens
 * writes its ring's slab count to a folder shared with the test, and throws on request. See
 * `RingInspector`.
 */
import { renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { threadId } from 'node:worker_threads'
import { assert } from '#mesh/base/assert.ts'
import { RingLoop } from '#platform/io/ring-loop/ring-loop.ts'
import { crashRequestFile, slabCountFile } from './ring-inspector.ts'

const folder = process.env['MESH_RING_PROBES'] ?? ''
const periodMs = 100

const { listen } = Object.getOwnPropertyDescriptors(RingLoop.prototype)
let isWatched = false
RingLoop.prototype.listen = function (this: RingLoop, ...args) {
  if (!isWatched) watch(this)
  isWatched = true
  assert(listen.value !== undefined, 'RingLoop has a listen method')
  return listen.value.apply(this, args)
}

function watch(ring: RingLoop): void {
  const path = join(folder, slabCountFile(process.pid, threadId))
  setInterval(() => {
    // Rename, so that a reader never sees a partial file.
    writeFileSync(`${path}.new`, String(ring.slabsInUse))
    renameSync(`${path}.new`, path)
    if (takeCrashRequest()) throw new Error('crash requested by the test')
  }, periodMs)
  process.once('exit', () => rmSync(path, { force: true }))
}

/** Removes the request file, so that only one worker acts on it. */
function takeCrashRequest(): boolean {
  try {
    rmSync(join(folder, crashRequestFile(process.pid)))
    return true
  } catch {
    return false
  }
}
