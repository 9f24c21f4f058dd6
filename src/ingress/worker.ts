import { flushCompileCache } from 'node:module'
import { parentPort, workerData } from 'node:worker_threads'
import { assert } from '../../mesh/base/assert.ts'
import { trackResources } from '../kernel/syscalls.ts'
import { ThreadResources } from '../kernel/thread-resources.ts'
import { systemClock } from '../runtime/system-clock.ts'
import { systemRandom } from '../runtime/system-random.ts'
import { ConnectionLimiter } from './listener/connection-limiter.ts'
import { createWorkerLoop } from '../io/engine.ts'
import { ConnectionBalancer } from '../io/connection-balancer.ts'
import { IngressWorker } from './process/ingress-worker.ts'
import { channelsOf } from './tls/channels-of.ts'
import { NetDatagrams } from './udp/net-datagrams.ts'
import type { FromThread, ToThread, WorkerData } from './process/worker-message.ts'

/** A worker thread: one loop, one plane, and the main thread at the other end of the port. */
const port = parentPort
assert(port !== null, 'runs as a worker thread')
const tell = (message: FromThread): void => port.postMessage(message)

const { engine: chosen, options, census, shares, estates } = workerData as WorkerData
const estate = new ThreadResources(estates, census.own)
if (chosen === 'io_uring') trackResources(estate)
const ownShares = new ConnectionBalancer(shares, census.own, systemClock)
const {
  engine,
  loop,
  fallbackReason: refusal,
} = createWorkerLoop(chosen, systemClock, {
  balancer: ownShares,
  send: (guest) => {
    estate.trackInTransit(guest.client)
    tell({ kind: 'guest', ...guest })
  },
})
// Node closes what it opened itself; the ring's descriptors are the process's.
process.once('exit', () => loop.stop())
const plane = new IngressWorker(options, {
  loop,
  datagrams: new NetDatagrams(loop),
  channels: channelsOf(engine, loop, systemClock),
  clock: systemClock,
  random: systemRandom,
  limiter: new ConnectionLimiter(census.memories, census.own, census.seed),
  send: tell,
})
// Hears of a bug, and changes nothing: the thread dies of it as if nobody had listened.
process.once('uncaughtExceptionMonitor', () => plane.reportCounters())
port.on('message', (message: ToThread) => {
  if (message.kind !== 'client') return plane.receive(message)
  const { client, countedAt } = message
  if (countedAt !== null) ownShares.releaseReservation(countedAt)
  // With a ring it is in the estate until that closes it, else it is Node's from here on.
  if (engine === 'io_uring') estate.trackFd(client)
  else estate.transferToNode(client)
  loop.adopt(client)
})
flushCompileCache()
tell({ kind: 'loaded', refusal })
