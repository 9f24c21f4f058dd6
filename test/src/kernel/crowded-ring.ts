/** A thread that ends with more done than its ring has room for, and clients at both ends of that. */
import { openSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import { keepEstate } from '../../../src/kernel/syscalls.ts'
import { ThreadResources } from '../../../src/kernel/thread-resources.ts'
import { Ring } from '../../../src/kernel/uring/ring.ts'
import { unheard } from '../../../src/kernel/uring/ring-events.ts'
import { completions } from '../../../src/kernel/uring/ring-setup.ts'

const { memory, isClosed } = workerData as { memory: SharedArrayBuffer; isClosed: boolean }
keepEstate(new ThreadResources(memory, 0))
const ring = new Ring({ small: 512, large: 16 }, unheard)
const clients = [0, 1].map(() => openSync('/dev/null', 'r'))
for (const client of clients) {
  ring.handOver(client, -1)
  for (let at = 0; at < completions; at++) ring.whenConnected({ fd: -1, slot: 0, generation: 0 })
}
parentPort?.postMessage(clients, [])
if (isClosed) ring.close()
process.exit()
