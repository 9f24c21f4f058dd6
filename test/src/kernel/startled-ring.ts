/** A thread that ends while it writes down a client whom its ring tells of. */
import { openSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import { keepEstate } from '../../../src/kernel/syscalls.ts'
import { ThreadResources } from '../../../src/kernel/thread-resources.ts'
import { Ring } from '../../../src/kernel/uring/ring.ts'
import { unheard } from '../../../src/kernel/uring/ring-events.ts'

const { memory, isWritten } = workerData as { memory: SharedArrayBuffer; isWritten: boolean }
const client = openSync('/dev/null', 'r')

class LastEstate extends ThreadResources {
  override opened(fd: number): void {
    if (fd !== client || isWritten) super.opened(fd)
    if (fd === client) process.exit()
  }
}

keepEstate(new LastEstate(memory, 0))
const ring = new Ring({ small: 512, large: 16 }, unheard)
// There is no such ring: it comes back.
ring.handOver(client, -1)
parentPort?.postMessage(client, [])
ring.turn()
