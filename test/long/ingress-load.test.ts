// Load tests of two real ingress processes. Clients connect to the first; the only task is behind
// the second.

import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { after, before, test } from 'node:test'
import {
  encodeCount,
  encodeTunnelFrame,
  frameType,
  type FrameType,
} from '#ingress/tunnel/tunnel-frame.ts'
import { openFrame, RawPeer } from '../support/io/raw-peer.ts'
import { endpointOf, buildTable, taskAt } from '../src/ingress/test-routes.ts'
import { roundTrip, freePort, TestTasks } from '../src/ingress/test-tasks.ts'
import { eventually } from '../support/eventually.ts'
import { IngressPair } from '../support/ingress-pair.ts'
import { testEngine } from '../support/io/test-loop.ts'

const entryHost = '127.0.50.51'
const taskHost = '127.0.50.52'
const tasks = new TestTasks()
let pair: IngressPair
let port: number

before(async () => {
  port = await freePort()
  pair = await IngressPair.start([entryHost, taskHost], { engine: testEngine, workers: 1 })
  const [first, second] = pair.nodes
  const endpoints = [endpointOf('b', second.identity.nodeId)]
  const localTasks = [taskAt('b', await tasks.serve(serve))]
  first.supervisor.setRoutes(
    buildTable(first.identity.nodeId, { port, endpoints, peers: [first.peer] }),
  )
  second.supervisor.setRoutes(
    buildTable(second.identity.nodeId, { port, endpoints, peers: [second.peer], localTasks }),
  )
  await eventually(async () => assert.equal(await roundTrip(client(), 'ready'), 'ready'))
})

after(async () => {
  tasks.close()
  await pair[Symbol.asyncDispose]()
})

const floodBytes = 32 * 1024 * 1024
const page = Buffer.alloc(200 * 1024)

/** The task: it sends 32 MB for `flood`, 200 kB for `page`, and echoes anything else. */
function serve(socket: Socket): void {
  socket.once('data', (bytes: Buffer) => {
    if (bytes.toString() === 'flood') socket.end(Buffer.alloc(floodBytes))
    else if (bytes.toString() === 'page') socket.end(page)
    else {
      socket.write(bytes)
      socket.pipe(socket)
    }
  })
  socket.once('end', () => socket.end())
}

const client = (): Socket => tasks.client(entryHost, port)

/** Returns the SHA-256 of everything that the socket receives until its end. */
async function digestOf(socket: Socket): Promise<string> {
  const hash = createHash('sha256')
  for await (const chunk of socket) hash.update(chunk as Buffer)
  return hash.digest('hex')
}

/** Sends `bytes` of random data with back-pressure, and returns their SHA-256. */
async function send(socket: Socket, bytes: number): Promise<string> {
  const hash = createHash('sha256')
  const block = randomBytes(1024 * 1024)
  for (let sent = 0; sent < bytes; sent += block.length) {
    const chunk = Buffer.from(block)
    chunk.writeUInt32BE(sent / block.length)
    hash.update(chunk)
    if (!socket.write(chunk)) await once(socket, 'drain')
  }
  socket.end()
  return hash.digest('hex')
}

test('a thousand open connections take at most 64 MB of each ingress, five thousand 200 MB', async (t) => {
  const idle = pair.resourceUsage()
  const sockets: Socket[] = []
  for (const [count, maxBytes] of [
    [1000, 64 * 2 ** 20],
    [5000, 200 * 2 ** 20],
  ] as const) {
    while (sockets.length < count) {
      const batch = Array.from({ length: 100 }, () => client())
      sockets.push(...batch)
      for (const socket of batch) socket.write('x')
      await Promise.all(batch.map((socket) => once(socket, 'data')))
    }
    await new Promise((resolve) => setTimeout(resolve, 1000))
    pair.resourceUsage().forEach((use, at) => {
      const grown = use.rssBytes - (idle[at]?.rssBytes ?? 0)
      t.diagnostic(`${count} connections: ${Math.round(grown / 2 ** 20)} MB more`)
      assert.ok(grown <= maxBytes, `${Math.round(grown / 2 ** 20)} MB with ${count}`)
    })
  }
  for (const socket of sockets) socket.destroy()
  await eventually(() => {
    pair.resourceUsage().forEach((use, at) => {
      assert.ok(use.descriptors <= (idle[at]?.descriptors ?? 0) + 8, `${use.descriptors} left`)
    })
  })
})

test('200 MB each way through two nodes arrive as they were sent', async () => {
  const socket = client()
  const received = digestOf(socket)
  const sent = await send(socket, 200 * 1024 * 1024)
  assert.equal(await received, sent)
})

test('clients that do not read delay no other client and lose no data', async () => {
  const stuck = Array.from({ length: 20 }, () => {
    const socket = client()
    socket.pause()
    socket.write('flood')
    return socket
  })
  await new Promise((resolve) => setTimeout(resolve, 1000))
  const quick = client()
  const received = digestOf(quick)
  const sent = await send(quick, 20 * 1024 * 1024)
  assert.equal(await received, sent)
  for (let at = 0; at < 100; at++) assert.equal(await roundTrip(client(), `q${at}`), `q${at}`)
  const lengths = stuck.map(async (socket) => {
    let length = 0
    for await (const chunk of socket) length += (chunk as Buffer).length
    return length
  })
  assert.deepEqual(
    await Promise.all(lengths),
    stuck.map(() => floodBytes),
  )
})

for (const credit of [0, 12_000]) {
  const creditText = credit === 0 ? 'none' : `${credit / 1000} kB of each`
  test(`buffers little for a peer that requests thousands of responses and reads ${creditText}`, async (t) => {
    const before = pair.resourceUsage()[1]?.rssBytes ?? 0
    const { dataPathPort } = pair
    const peer = await RawPeer.dial(pair.nodes[0], { address: taskHost, dataPathPort })
    const count = 2000
    const countFrames = (type: FrameType): number =>
      peer.frameTypes.filter((frameKind) => frameKind === type).length
    for (let stream = 1; stream <= count; stream++) peer.send(openFrame(stream, 'b'))
    await eventually(() => assert.equal(countFrames(frameType.ready), count))
    for (let stream = 1; stream <= count; stream++) {
      peer.send(encodeTunnelFrame(stream, frameType.credit, encodeCount(credit)))
      peer.send(encodeTunnelFrame(stream, frameType.data, Buffer.from('page')))
    }
    await new Promise((resolve) => setTimeout(resolve, 3000))
    const grownMegabytes = ((pair.resourceUsage()[1]?.rssBytes ?? 0) - before) / 2 ** 20
    t.diagnostic(`${Math.round(grownMegabytes)} MB more for ${count} responses of 200 KB`)
    const dataFrames = peer.frames.filter(({ type }) => type === frameType.data)
    const dataBytes = dataFrames.reduce((sum, { payload }) => sum + payload.length, 0)
    assert.ok(dataBytes <= count * credit, 'more data was sent than the credit allows')
    assert.ok(dataBytes >= (count * credit) / 2, 'less than half of the credit was used')
    assert.ok(grownMegabytes < 120, `${Math.round(grownMegabytes)} MB more`)
    await eventually(async () =>
      assert.equal(await roundTrip(client(), 'and others'), 'and others'),
    )
    peer.close()
  })
}
