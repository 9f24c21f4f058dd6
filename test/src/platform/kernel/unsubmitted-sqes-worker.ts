/** A worker that exits with a close and a hand-off that were queued but not submitted. */
import { openSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import { getSyscalls, trackResources } from '#platform/kernel/syscalls.ts'
import { ThreadResources } from '#platform/kernel/thread-resources.ts'
import { Ring } from '#platform/kernel/uring/ring.ts'
import { noopIoEvents } from '#platform/kernel/io-engine.ts'

const resources = new ThreadResources(workerData as SharedArrayBuffer, 0)
trackResources(resources)
const ring = new Ring({ small: 512, large: 16 }, noopIoEvents)
const open = (): number => {
  const fd = openSync('/dev/null', 'r')
  resources.trackFd(fd)
  return fd
}
const closed = open()
const closing = open()
const client = open()
ring.closeFd(closed)
ring.runOnce()
// Reuse the closed number, so that a second close of it would be noticed.
getSyscalls()?.dup3(closing, closed, 0)
ring.closeFd(closing)
ring.handOff(client, ring.fd)
parentPort?.postMessage({ closed, closing, client, ring: ring.fd }, [])
process.exit()
