import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { decodeProxyHeader, encodeProxyHeader } from '#ingress/listener/proxy-protocol.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { TestNode } from '../test-node.ts'
import { endpointOf, buildTable, taskAt, type TableSpec } from '../test-routes.ts'
import {
  roundTrip,
  connectResult,
  closeReason,
  freePort,
  readAll,
  TestTasks,
} from '../test-tasks.ts'

const cluster = new TestCluster()
const host = '127.0.50.21'
let tasks: TestTasks
let node: TestNode
let port: number

beforeEach(async () => {
  tasks = new TestTasks()
  node = new TestNode(await cluster.member(), { address: host, port: await freePort() })
  port = await freePort()
})

afterEach(() => {
  tasks.close()
  node.worker.stop()
})

/** Routes the port to one task, with these options. */
async function serve(address: string, options: TableSpec['options'] = {}): Promise<void> {
  const endpoints = [endpointOf('a', node.id)]
  node.route({ port, endpoints, localTasks: [taskAt('a', address)], options })
  await listening()
}

const listening = (at = host): Promise<void> =>
  eventually(async () => assert.equal(await connectResult(tasks.client(at, port)), 'connected'))

/** Connects from the source address `from`. */
function clientFrom(from: string): Socket {
  const socket = connect({ host, port, localAddress: from, allowHalfOpen: true })
  socket.on('error', () => {})
  return socket
}

/**
 * Opens a connection that carries data. It retries while earlier ones still count against a limit.
 */
function opened(connecting: () => Socket): Promise<Socket> {
  return eventually(async () => {
    const socket = connecting()
    socket.write('x')
    await once(socket, 'data')
    return socket
  })
}

const latestCounts = () =>
  node.messages.findLast((message) => message.kind === 'counters')?.counts.ports[0]

test('listens only on the given IPv4 and IPv6 addresses', async () => {
  await serve(await tasks.echo())
  node.listen([
    { protocol: 'tcp', host: '127.0.50.22', port },
    { protocol: 'tcp', host: '::1', port },
  ])
  for (const at of ['127.0.50.22', '::1']) {
    await listening(at)
    assert.equal(await roundTrip(tasks.client(at, port), 'hello'), 'hello')
  }
  assert.equal(await connectResult(tasks.client(host, port)), 'ECONNREFUSED')
})

test('keeps a connection open after its address is unbound', async () => {
  await serve(await tasks.echo())
  const client = tasks.client(host, port)
  client.write('one')
  await once(client, 'data')
  node.listen([{ protocol: 'tcp', host: '127.0.50.22', port }])
  await listening('127.0.50.22')
  assert.equal(await roundTrip(client, 'two'), 'two')
})

test('resets both sides of a connection after idle-timeout', async () => {
  const atTask = Promise.withResolvers<string | undefined>()
  const address = await tasks.serve((socket) => {
    socket.write('x')
    void closeReason(socket).then(atTask.resolve)
  })
  await serve(address, { idleTimeoutMs: 300 })
  const client = tasks.client(host, port)
  await once(client, 'data')
  assert.deepEqual([await closeReason(client), await atTask.promise], ['ECONNRESET', 'ECONNRESET'])
})

test('applies a new idle-timeout to open connections', async () => {
  const address = await tasks.echo()
  await serve(address)
  const client = tasks.client(host, port)
  client.write('x')
  await once(client, 'data')
  await serve(address, { idleTimeoutMs: 200 })
  assert.equal(await closeReason(client), 'ECONNRESET')
})

for (const version of ['v1', 'v2'] as const) {
  test(`passes the addresses in a trusted proxy's PROXY ${version} header on to the task`, async () => {
    await serve(await tasks.echo(), { trust: ['127.0.50.0/24'], proxyProtocol: 'v2' })
    const header = {
      source: { host: '192.0.2.7', port: 4711 },
      destination: { host: '192.0.2.1', port: 443 },
    }
    const bytes = Buffer.concat([encodeProxyHeader(version, header), Buffer.from('payload')])
    const proxy = clientFrom('127.0.50.77')
    await once(proxy, 'connect')
    const response = readAll(proxy)
    // The header may be split anywhere, so send its start byte by byte.
    for (let at = 0; at < 20; at++) {
      proxy.write(bytes.subarray(at, at + 1))
      await new Promise((resolve) => setImmediate(resolve))
    }
    proxy.end(bytes.subarray(20))
    const received = await response
    const decoded = decodeProxyHeader(received)
    assert.ok(decoded.kind === 'header')
    assert.deepEqual(decoded.header, header)
    assert.equal(received.subarray(decoded.length).toString(), 'payload')
  })
}

test('accepts PROXY UNKNOWN from a trusted proxy', async () => {
  await serve(await tasks.echo(), { trust: ['127.0.50.77'] })
  assert.equal(await roundTrip(clientFrom('127.0.50.77'), 'PROXY UNKNOWN\r\nhello'), 'hello')
})

test('resets a trusted proxy that sends no PROXY header, and logs the reason', async () => {
  let isReached = false
  const address = await tasks.serve((socket) => socket.on('data', () => (isReached = true)))
  await serve(address, { trust: ['127.0.50.77'] })
  const proxy = clientFrom('127.0.50.77')
  const end = closeReason(proxy)
  proxy.write('GET / HTTP/1.1\r\n\r\n')
  assert.equal(await end, 'ECONNRESET')
  assert.equal(isReached, false)
  assert.match(node.warnings().join('\n'), /refused at a published port: no PROXY header: /)
})

test('makes the PROXY header optional for HTTP, and exempts the proxy from the source limit', async () => {
  const heads: string[] = []
  const address = await tasks.serve((socket) => {
    socket.on('data', (head) => {
      heads.push(String(head))
      socket.write('HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n')
    })
  })
  await serve(address, {
    protocol: 'http',
    trust: ['127.0.50.77'],
    maxConnectionsPerSource: 1,
  })
  const clientOf = async (proxyHeader: string): Promise<string | undefined> => {
    const proxy = clientFrom('127.0.50.77')
    proxy.write(`${proxyHeader}GET / HTTP/1.1\r\nHost: web\r\n\r\n`)
    await once(proxy, 'data')
    return /^X-Forwarded-For: (.*)\r$/m.exec(heads.at(-1) ?? '')?.[1]
  }
  assert.equal(await clientOf('PROXY TCP4 192.0.2.7 192.0.2.1 1 2\r\n'), '192.0.2.7')
  for (let time = 0; time < 3; time++) assert.equal(await clientOf(''), '127.0.50.77')
})

test('forwards a PROXY header from an untrusted client as plain data', async () => {
  await serve(await tasks.echo(), { trust: ['10.0.0.0/8', 'fd00::/8'] })
  const header = 'PROXY TCP4 192.0.2.7 192.0.2.1 1 2\r\n'
  assert.equal(await roundTrip(tasks.client(host, port), header), header)
})

test('rejects connections above max-connections until one closes', async () => {
  await serve(await tasks.echo())
  await serve(await tasks.echo(), { maxConnections: 2 })
  const one = await opened(() => tasks.client(host, port))
  const two = await opened(() => tasks.client(host, port))
  assert.equal(await closeReason(tasks.client(host, port)), 'ECONNRESET')
  assert.equal(await roundTrip(one, 'y'), 'y')
  await eventually(async () => assert.equal(await roundTrip(tasks.client(host, port), 'z'), 'z'))
  assert.equal(await roundTrip(two, 'y'), 'y')
  await eventually(() => assert.ok((latestCounts()?.failed ?? 0) >= 1))
})

test('applies max-connections-per-source, also to clients behind a proxy', async () => {
  const limits = { maxConnectionsPerSource: 1, trust: ['127.0.50.77'] }
  await serve(await tasks.echo())
  await serve(await tasks.echo(), limits)
  const first = await opened(() => clientFrom('127.0.50.31'))
  assert.equal(await closeReason(clientFrom('127.0.50.31')), 'ECONNRESET')
  assert.equal(await roundTrip(clientFrom('127.0.50.32'), 'x'), 'x')
  const behind = (client: string): Socket => {
    const proxy = clientFrom('127.0.50.77')
    proxy.write(`PROXY TCP4 ${client} 192.0.2.1 1 2\r\nx`)
    return proxy
  }
  const held = behind('192.0.2.7')
  await once(held, 'data')
  assert.equal(await closeReason(behind('192.0.2.7')), 'ECONNRESET')
  await once(behind('192.0.2.8'), 'data')
  for (const socket of [first, held]) socket.destroy()
})

test('reports a listener whose set-up throws, new or open, and serves the other ports', async () => {
  const localTasks = [taskAt('a', await tasks.echo())]
  const table = buildTable(node.id, { port, endpoints: [endpointOf('a', node.id)], localTasks })
  const [good] = table.listeners
  assert.ok(good !== undefined)
  const open = await freePort()
  const added = await freePort()
  const options = { ...good.options, trust: ['010.0.0.1'] }
  for (const listeners of [
    [{ ...good, port: open }],
    [...[open, added].map((each) => ({ ...good, port: each, options })), good],
  ]) {
    node.worker.receive({ kind: 'routes', table: { ...table, listeners } })
    node.listen(listeners.map((each) => ({ protocol: 'tcp', host, port: each.port })))
  }
  const failed = node.messages.filter((message) => message.kind === 'listener-failed')
  assert.deepEqual(
    failed.map(({ listener }) => listener.port),
    [open, added],
  )
  assert.match(failed[0]?.error ?? '', /010\.0\.0\.1/)
  await listening()
  assert.equal(await roundTrip(tasks.client(host, port), 'hello'), 'hello')
})
