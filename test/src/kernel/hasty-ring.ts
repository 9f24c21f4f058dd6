/** A thread that ends before the kernel has taken all that it was asked for. */
import { openSync } from 'node:fs'
import { parentPort, workerData } from 'node:worker_threads'
import { keepEstate, nativeCalls } from '../../../src/kernel/syscalls.ts'
import { ThreadResources } from '../../../src/kernel/thread-resources.ts'
import { Ring } from '../../../src/kernel/uring/ring.ts'
import { unheard } from '../../../src/kernel/uring/ring-events.ts'

const estate = new ThreadResources(workerData as SharedArrayBuffer, 0)
keepEstate(estate)
const ring = new Ring({ small: 512, large: 16 }, unheard)
const open = (): number => {
  const fd = openSync('/dev/null', 'r')
  estate.opened(fd)
  return fd
}
const [closed, closing, client] = [open(), open(), open()]
ring.closeDescriptor(closed)
ring.turn()
// Somebody else has that number now.
nativeCalls()?.dup3(closing, closed, 0)
ring.closeDescriptor(closing)
ring.handOver(client, ring.number)
parentPort?.postMessage({ closed, closing, client, ring: ring.number }, [])
process.exit()
