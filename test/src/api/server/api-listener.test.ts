import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { createApiServer, expectHandOvers, handOver } from '#api/server/api-listener.ts'

test('a connection that was handed over ends if it sends no request', async (t) => {
  const server = createApiServer((_, response) => response.end())
  Object.assign(server, { headersTimeout: 50, connectionsCheckingInterval: 10 })
  using _ = expectHandOvers(server)
  const listener = createServer((socket) => handOver(server, socket)).listen(0, '127.0.0.1')
  t.after(() => listener.close())
  await once(listener, 'listening')
  const { port } = listener.address() as AddressInfo
  assert.match(await text(connect(port, '127.0.0.1')), /^HTTP\/1.1 408 /)
})
