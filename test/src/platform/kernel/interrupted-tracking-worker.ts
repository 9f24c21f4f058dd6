/** A worker that exits just before or just after it tracks the client of a CQE. */
import { openSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import { trackResources } from '#platform/kernel/syscalls.ts'
import { ThreadResources } from '#platform/kernel/thread-resources.ts'
import { Ring } from '#platform/kernel/uring/ring.ts'
import { noopIoEvents } from '#platform/kernel/io-engine.ts'

const { memory, isWritten } = workerData as { memory: SharedArrayBuffer; isWritten: boolean }
const client = openSync('/dev/null', 'r')

class ExitingResources extends ThreadResources {
  override trackFd(fd: number): void {
    if (fd !== client || isWritten) super.trackFd(fd)
    if (fd === client) process.exit()
  }
}

trackResources(new ExitingResources(memory, 0))
const ring = new Ring({ small: 512, large: 16 }, noopIoEvents)
// The target ring does not exist, so the client comes back in a CQE.
ring.handOff(client, -1)
parentPort?.postMessage(client, [])
ring.runOnce()
