import assert from 'node:assert/strict'
import { createServer, get, type IncomingMessage, type ServerResponse } from 'node:http'
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { closingSignal, sendList, StreamLimiter } from '#api/server/streaming.ts'

/** Fetches a list of `count` numbers, and counts the event loop iterations meanwhile. */
async function fetchList(
  count: number,
): Promise<{ readonly numbers: unknown; readonly iterations: number }> {
  const items = Array.from({ length: count }, (_, number) => number)
  let iterations = 0
  const timer = setInterval(() => iterations++, 0)
  const server = createServer((_, res) => {
    void sendList({ res }, items, (number) => ({ number, filler: 'x'.repeat(10_000) }) as never)
  }).listen(0, '127.0.0.1')
  try {
    await once(server, 'listening')
    const { port } = server.address() as AddressInfo
    iterations = 0
    const response = await fetch(`http://127.0.0.1:${port}/`)
    assert.equal(response.headers.get('content-type'), 'application/json')
    const numbers: unknown = await response.json()
    return { numbers: (numbers as { number: number }[]).map(({ number }) => number), iterations }
  } finally {
    clearInterval(timer)
    server.close()
    server.closeAllConnections()
  }
}

for (const count of [0, 1, 100, 101, 2000]) {
  test(`a list of ${count} items arrives complete`, async () => {
    const { numbers } = await fetchList(count)
    assert.deepEqual(
      numbers,
      Array.from({ length: count }, (_, number) => number),
    )
  })
}

test('yields to the event loop while it sends a long list', async () => {
  const { iterations } = await fetchList(2000)
  assert.ok(iterations >= 20, `only ${iterations} event loop iterations`)
})

test('a client that left before its stream began holds no slot, and its stream ends', async () => {
  await using server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const client = get({ host: '127.0.0.1', port }).on('error', () => {})
  const [req, res] = (await once(server, 'request')) as [IncomingMessage, ServerResponse]
  client.destroy()
  await once(res, 'close')

  const limiter = new StreamLimiter()
  for (let count = 0; count < 1000; count++) assert.doesNotThrow(() => limiter.acquire(res))
  assert.equal(closingSignal(req, res).aborted, true)
})
