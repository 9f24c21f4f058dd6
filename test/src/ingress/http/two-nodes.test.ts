import assert from 'node:assert/strict'
import { createHash, randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { Agent, createServer, request, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { TestNode } from '../test-node.ts'
import { endpointOf, taskAt } from '../test-routes.ts'
import { openTwoNodes, waitForTunnels } from '../two-nodes.ts'

const cluster = new TestCluster()
const addresses = ['127.0.49.1', '127.0.49.2'] as const
const [entry] = addresses
let first: TestNode
let second: TestNode
let port: number
let server: Server
let agent: Agent
/** The number of connections that the task has accepted. */
let accepted: number

beforeEach(async () => {
  ;({ first, second, port } = await openTwoNodes(cluster, addresses))
  agent = new Agent({ keepAlive: true })
  accepted = 0
  server = createServer({ maxHeaderSize: 2 ** 21 }, (req, res) => {
    if (req.url === '/headers') res.end(JSON.stringify(req.headers))
    else req.pipe(res)
  })
  server.on('connection', () => (accepted += 1))
  server.on('upgrade', (_req, socket) => {
    socket.write(
      'HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n',
    )
    socket.on('error', () => {})
    socket.pipe(socket)
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  await route()
})

afterEach(() => {
  agent.destroy()
  server.close()
  server.closeAllConnections()
  first.worker.stop()
  second.worker.stop()
})

/** The service's only task runs on the second node, and clients connect to the first. */
async function route(): Promise<void> {
  const endpoints = [endpointOf('b', second.id)]
  const options = { protocol: 'http', maxHeadBytes: 2 ** 20 } as const
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  first.route({ port, endpoints, options, peers: [second.peer] })
  const localTasks = [taskAt('b', address)]
  second.route({ port, endpoints, options, peers: [first.peer], localTasks })
  await waitForTunnels({ first, second })
}

async function fetchBody(path: string, body?: Buffer): Promise<Buffer> {
  const req = request({ host: entry, port, agent, path, method: body ? 'POST' : 'GET' })
  req.end(body)
  const [res] = await once(req, 'response')
  assert.equal(res.statusCode, 200)
  const chunks: Buffer[] = []
  for await (const chunk of res) chunks.push(chunk as Buffer)
  return Buffer.concat(chunks)
}

const digest = (bytes: Buffer): string => createHash('sha256').update(bytes).digest('hex')

test("reuses one tunnel stream for several requests, and forwards the client's address", async () => {
  for (let at = 0; at < 5; at++) {
    const headers = JSON.parse(String(await fetchBody('/headers'))) as Record<string, string>
    assert.equal(headers['x-forwarded-for'], '127.0.0.1')
    assert.equal(headers['host'], `${entry}:${port}`)
  }
  assert.equal(accepted, 1)
})

test('transfers 16 MB in each direction unchanged', async () => {
  const body = randomBytes(16 * 1024 * 1024)
  assert.equal(digest(await fetchBody('/echo', body)), digest(body))
})

test('carries a head that is larger than the window of a stream', async () => {
  const cookie = 'x'.repeat(1_000_000)
  const [res] = await once(
    request({ host: entry, port, agent, headers: { cookie } }).end(),
    'response',
  )
  assert.equal(res.statusCode, 200)
})

test('carries a WebSocket through the tunnel', async () => {
  const req = request({
    host: entry,
    port,
    path: '/',
    headers: { Connection: 'Upgrade', Upgrade: 'websocket' },
  })
  req.end()
  const [, socket] = await once(req, 'upgrade')
  socket.write('ping')
  const [pong] = await once(socket, 'data')
  assert.equal(String(pong), 'ping')
  socket.destroy()
})

test('closes pooled connections when a remote task drains, and fails no request', async () => {
  await fetchBody('/headers')
  second.worker.receive({ kind: 'drain', task: 'b' })
  await eventually(() => assert.equal(second.openConnections('b'), 0))
  const other = createServer((_req, res) => res.end('other')).listen(0, '127.0.0.1')
  await once(other, 'listening')
  try {
    const address = `127.0.0.1:${(other.address() as AddressInfo).port}`
    const endpoints = [endpointOf('b', second.id), endpointOf('c', second.id)]
    const options = { protocol: 'http' } as const
    second.route({
      port,
      endpoints,
      options,
      peers: [first.peer],
      localTasks: [taskAt('c', address)],
    })
    first.route({ port, endpoints, options, peers: [second.peer] })
    for (let at = 0; at < 5; at++) assert.equal(String(await fetchBody('/headers')), 'other')
  } finally {
    other.close()
    other.closeAllConnections()
  }
})

test('completes a graceful shutdown although a client keeps its connection open', async () => {
  await fetchBody('/headers')
  first.worker.receive({ kind: 'finish' })
  await eventually(() => {
    assert.ok(first.messages.some((message) => message.kind === 'finished'))
  })
})
