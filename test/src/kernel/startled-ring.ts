/** A thread that ends while it writes down a client whom its ring tells of. */
import { openSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import { trackResources } from '../../../src/kernel/syscalls.ts'
import { ThreadResources } from '../../../src/kernel/thread-resources.ts'
import { noopRingEvents, Ring } from '../../../src/kernel/uring/ring.ts'

const { memory, isWritten } = workerData as { memory: SharedArrayBuffer; isWritten: boolean }
const client = openSync('/dev/null', 'r')

class LastEstate extends ThreadResources {
  override trackFd(fd: number): void {
    if (fd !== client || isWritten) super.trackFd(fd)
    if (fd === client) process.exit()
  }
}

trackResources(new LastEstate(memory, 0))
const ring = new Ring({ small: 512, large: 16 }, noopRingEvents)
// There is no such ring: it comes back.
ring.handOff(client, -1)
parentPort?.postMessage(client, [])
ring.runOnce()
