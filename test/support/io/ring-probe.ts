/**
 * Loaded into every thread of an ingress (`node --import`), with a folder to share with the test: a
 * worker that serves writes down how many slabs of its ring are in use, and throws when told to.
 */
import { renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { threadId } from 'node:worker_threads'
import { assert } from '../../../mesh/base/assert.ts'
import { RingLoop } from '../../../src/io/uring/ring-loop.ts'
import { orderTo, tellingOf } from './ring-probes.ts'

const folder = process.env['MESH_RING_PROBES'] ?? ''
const periodMs = 100

const { listen } = Object.getOwnPropertyDescriptors(RingLoop.prototype)
let isWatched = false
RingLoop.prototype.listen = function (this: RingLoop, ...given) {
  if (!isWatched) watch(this)
  isWatched = true
  assert(listen.value !== undefined, 'a ring listens')
  return listen.value.apply(this, given)
}

function watch(ring: RingLoop): void {
  const path = join(folder, tellingOf(process.pid, threadId))
  setInterval(() => {
    // Whoever reads it finds a whole number.
    writeFileSync(`${path}.new`, String(ring.slabsInUse))
    renameSync(`${path}.new`, path)
    if (isTold()) throw new Error('a bug, as the test wants it')
  }, periodMs)
  process.once('exit', () => rmSync(path, { force: true }))
}

/** One of the workers takes the order; the others find none. */
function isTold(): boolean {
  try {
    rmSync(join(folder, orderTo(process.pid)))
    return true
  } catch {
    return false
  }
}
