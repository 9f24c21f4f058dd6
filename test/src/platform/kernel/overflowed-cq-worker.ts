/**
 * A worker that exits with an overflowed completion queue. One client is in the queue, one beyond
 * it.
 */
import { openSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import { trackResources } from '#platform/kernel/syscalls.ts'
import { ThreadResources } from '#platform/kernel/thread-resources.ts'
import { cqEntries } from '#platform/kernel/uring/ring-setup.ts'
import { Ring } from '#platform/kernel/uring/ring.ts'
import { noopIoEvents } from '#platform/kernel/io-engine.ts'

const { memory, isClosed } = workerData as { memory: SharedArrayBuffer; isClosed: boolean }
trackResources(new ThreadResources(memory, 0))
const ring = new Ring({ small: 512, large: 16 }, noopIoEvents)
const clients = [0, 1].map(() => openSync('/dev/null', 'r'))
for (const client of clients) {
  ring.handOff(client, -1)
  for (let at = 0; at < cqEntries; at++) ring.pollConnected({ fd: -1, slot: 0, generation: 0 })
}
parentPort?.postMessage(clients, [])
if (isClosed) ring.close()
process.exit()
