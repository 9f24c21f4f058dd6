import { flushCompileCache } from 'node:module'
import { parentPort, workerData } from 'node:worker_threads'
import { assert } from '../../mesh/base/assert.ts'
import { keepEstate } from '../kernel/calls.ts'
import { Estate } from '../kernel/estate.ts'
import { systemClock } from '../runtime/system-clock.ts'
import { systemRandom } from '../runtime/system-random.ts'
import { Census } from './census.ts'
import { workerLoopOf } from './loop/engine.ts'
import { Shares } from './loop/shares.ts'
import { Plane } from './plane.ts'
import { channelsOf } from './tunnel/channels-of.ts'
import { NetDatagrams } from './udp/net-datagrams.ts'
import type { FromThread, ToThread, WorkerData } from './worker-message.ts'

/** A worker thread: one loop, one plane, and the main thread at the other end of the port. */
const port = parentPort
assert(port !== null, 'runs as a worker thread')
const tell = (message: FromThread): void => port.postMessage(message)

const { engine: chosen, options, census, shares, estates } = workerData as WorkerData
const estate = new Estate(estates, census.own)
if (chosen === 'ring') keepEstate(estate)
const ownShares = new Shares(shares, census.own, systemClock)
const { engine, loop, refusal } = workerLoopOf(chosen, systemClock, {
  shares: ownShares,
  send: (guest) => {
    estate.onItsWay(guest.client)
    tell({ kind: 'guest', ...guest })
  },
})
// Node closes what it opened itself; the ring's descriptors are the process's.
process.once('exit', () => loop.stop())
const plane = new Plane(options, {
  loop,
  datagrams: new NetDatagrams(loop),
  channels: channelsOf(engine, loop, systemClock),
  clock: systemClock,
  random: systemRandom,
  census: new Census(census.memories, census.own, census.seed),
  tell,
})
// Hears of a bug, and changes nothing: the thread dies of it as if nobody had listened.
process.once('uncaughtExceptionMonitor', () => plane.tellCounters())
port.on('message', (message: ToThread) => {
  if (message.kind !== 'client') return plane.receive(message)
  const { client, countedAt } = message
  if (countedAt !== null) ownShares.received(countedAt)
  // With a ring it is in the estate until that closes it, else it is Node's from here on.
  if (engine === 'ring') estate.opened(client)
  else estate.leave(client)
  loop.adopt(client)
})
flushCompileCache()
tell({ kind: 'loaded', refusal })
