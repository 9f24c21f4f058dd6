import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import { SeededRandom, type Random } from '#mesh/base/random.ts'
import { eventually } from '#test/support/eventually.ts'
import { chunked } from '#test/support/fuzz.ts'
import { mutate, pick } from '#test/support/fuzz-mutations.ts'
import { TestHttpListener } from './test-listener.ts'

const requests = [
  'GET / HTTP/1.1\r\nHost: web\r\n\r\n',
  'GET /1 HTTP/1.1\r\nHost: web\r\n\r\nGET /2 HTTP/1.1\r\nHost: web\r\n\r\nGET /3 HTTP/1.1\r\nHost: web\r\n\r\n',
  'POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 5\r\n\r\nhelloHEAD / HTTP/1.1\r\nHost: web\r\n\r\n',
  'PUT / HTTP/1.1\r\nHost: web\r\nTransfer-Encoding: chunked\r\n\r\n5;a\r\nhello\r\n0\r\nA: b\r\n\r\n',
  'POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n',
  'GET /w HTTP/1.1\r\nHost: web\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nbytes',
  'GET / HTTP/1.0\r\n\r\n',
].map((text) => Buffer.from(text, 'latin1'))

const responses = [
  'HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok',
  'HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n',
  'HTTP/1.1 204 No Content\r\n\r\n',
  'HTTP/1.1 200 OK\r\n\r\nuntil the end',
  'HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nbytes',
  'HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nshort',
].map((text) => Buffer.from(text, 'latin1'))

/** Closes, resets or half-closes a socket at random. */
const disconnect = (socket: Socket, random: Random): void => {
  const way = random.below(4)
  if (way === 0) socket.destroy()
  else if (way === 1 && !socket.writableEnded) socket.resetAndDestroy()
  else socket.end()
}

/** Writes a message of the corpus, sometimes mutated, in random pieces with random delays. */
async function writeRandomMessage(
  socket: Socket,
  corpus: readonly Buffer[],
  random: Random,
): Promise<void> {
  const bytes = random.below(3) === 0 ? mutate(corpus, random) : pick(corpus, random)
  for (const chunk of chunked(bytes, random)) {
    if (socket.destroyed) return
    socket.write(chunk)
    if (random.below(4) === 0) await new Promise((resolve) => setTimeout(resolve, random.below(5)))
  }
}

test('leaks no connection or counter under random behaviour of clients and tasks', async () => {
  const random = new SeededRandom(49)
  const proxy = await TestHttpListener.open()
  const task = (): Promise<string> =>
    proxy.tasks.serve((socket) => {
      socket.on('data', () => {
        void writeRandomMessage(socket, responses, random).then(() => {
          if (random.below(4) === 0) disconnect(socket, random)
        })
      })
      socket.on('end', () => socket.end())
    })
  const limits = {
    bodyTimeoutMs: 200,
    responseTimeoutMs: 200,
    headTimeoutMs: 200,
    idleTimeoutMs: 400,
  }
  proxy.route({ a: await task(), b: await task() }, { ...limits, keepAliveTimeoutMs: 1000 })
  try {
    const client = async (): Promise<void> => {
      for (let at = 0; at < 20; at++) {
        const socket = proxy.client()
        socket.resume()
        await writeRandomMessage(socket, requests, random)
        await new Promise((resolve) => setTimeout(resolve, random.below(20)))
        disconnect(socket, random)
      }
    }
    await Promise.all(Array.from({ length: 16 }, client))
    const { upstream } = proxy
    await eventually(() => assert.equal(proxy.manager.openConnections, 0))
    assert.equal(upstream.counters.inFlight, 0)
    for (const host of upstream.hosts) assert.equal(host.counters.inFlight, 0)
    assert.ok(upstream.counters.requests > 100)
    proxy.routes.markDraining('a')
    proxy.routes.markDraining('b')
    proxy.manager.onRoutesChanged()
    await eventually(() => {
      assert.equal(proxy.traffic.openOf('a') + proxy.traffic.openOf('b'), 0)
    })
  } finally {
    proxy.close()
  }
})
