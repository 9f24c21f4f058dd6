import assert from 'node:assert/strict'
import { once } from 'node:events'
import { afterEach, beforeEach, test } from 'node:test'
import { decodeProxyHeader } from '#ingress/listener/proxy-protocol.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { TestNode } from '../test-node.ts'
import { endpointOf, taskAt } from '../test-routes.ts'
import {
  connectResult,
  roundTrip,
  closeReason,
  freePort,
  readAll,
  TestTasks,
} from '../test-tasks.ts'

const cluster = new TestCluster()
const host = '127.0.0.1'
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

/** Routes to local tasks, given as addresses by name, and waits until the port accepts. */
async function routeTo(addresses: Readonly<Record<string, string>>): Promise<void> {
  const names = Object.keys(addresses)
  node.route({
    port,
    endpoints: names.map((task) => endpointOf(task, node.id)),
    localTasks: names.map((task) => taskAt(task, addresses[task] ?? '')),
  })
  await listening()
}

async function listening(): Promise<void> {
  await eventually(async () => {
    const socket = tasks.client(host, port)
    await once(socket, 'connect')
    socket.destroy()
  })
}

test('copies data and half-closes in both directions', async () => {
  await routeTo({ a: await tasks.echo() })
  assert.equal(await roundTrip(tasks.client(host, port), 'hello'), 'hello')
})

test('spreads clients over the tasks', async () => {
  await routeTo({ a: await tasks.named('a'), b: await tasks.named('b') })
  const seen = new Set<string>()
  for (let at = 0; at < 40; at++) seen.add(await roundTrip(tasks.client(host, port), ''))
  assert.deepEqual([...seen].sort(), ['a', 'b'])
})

test('sends a connection to the task with fewer open ones', async () => {
  const held = { a: 0, b: 0 }
  const hold = (name: 'a' | 'b') =>
    tasks.serve((socket) => {
      held[name] += 1
      socket.write('x')
    })
  await routeTo({ a: await hold('a'), b: await hold('b') })
  await eventually(() => assert.equal(held.a + held.b, 1))
  for (let at = 0; at < 20; at++) await once(tasks.client(host, port), 'data')
  assert.ok(Math.abs(held.a - held.b) <= 2, JSON.stringify(held))
})

test('tries another task if one refuses', async () => {
  const dead = `${host}:${await freePort()}`
  await routeTo({ a: dead, b: dead, c: await tasks.named('c') })
  for (let at = 0; at < 10; at++) assert.equal(await roundTrip(tasks.client(host, port), 'x'), 'c')
})

test('resets the client after three failed dials', async () => {
  const dead = `${host}:${await freePort()}`
  let isReached = false
  await routeTo({ a: dead, b: dead, c: dead, d: dead })
  const served = await tasks.serve(() => {
    isReached = true
  })
  assert.ok(served)
  assert.equal(await closeReason(tasks.client(host, port)), 'ECONNRESET')
  assert.equal(isReached, false)
})

test('serves a client that connected while the only task was restarting', async () => {
  const taskPort = await freePort()
  await routeTo({ a: `${host}:${taskPort}` })
  const client = tasks.client(host, port)
  const response = roundTrip(client, 'hello')
  await once(client, 'connect')
  await new Promise((resolve) => setTimeout(resolve, 50))
  await tasks.serve((socket) => socket.pipe(socket), taskPort)
  assert.equal(await response, 'hello')
})

test('makes a client wait for the first task to appear', async () => {
  node.route({ port })
  await listening()
  const response = roundTrip(tasks.client(host, port), 'hello')
  const address = await tasks.echo()
  await new Promise((resolve) => setTimeout(resolve, 100))
  await routeTo({ a: address })
  assert.equal(await response, 'hello')
})

test('resets a client after one second without a task', async () => {
  node.route({ port })
  await listening()
  const startMs = performance.now()
  assert.equal(await closeReason(tasks.client(host, port)), 'ECONNRESET')
  assert.ok(performance.now() - startMs > 900)
})

test('forwards resets in both directions', async () => {
  const resetting = await tasks.serve((socket) => {
    socket.once('data', () => socket.resetAndDestroy())
  })
  await routeTo({ a: resetting })
  const first = tasks.client(host, port)
  first.write('x')
  assert.equal(await closeReason(first), 'ECONNRESET')

  const atTask = Promise.withResolvers<string | undefined>()
  const address = await tasks.serve((socket) => {
    socket.write('x')
    void closeReason(socket).then(atTask.resolve)
  })
  await routeTo({ b: address })
  const client = tasks.client(host, port)
  await once(client, 'data')
  client.resetAndDestroy()
  assert.equal(await atTask.promise, 'ECONNRESET')
})

test('applies back-pressure to the client of a task that does not read', async () => {
  const stopped = await tasks.serve((socket) => socket.pause())
  await routeTo({ a: stopped })
  const client = tasks.client(host, port)
  const chunk = Buffer.alloc(256 * 1024)
  let sent = 0
  for (let at = 0; at < 400 && client.writableLength === 0; at++) {
    client.write(chunk)
    sent += chunk.length
    await new Promise((resolve) => setTimeout(resolve, 2))
  }
  assert.ok(client.writableLength > 0, `${sent} bytes were accepted`)
})

for (const version of ['v1', 'v2'] as const) {
  test(`sends a PROXY ${version} header with the client's address before its data`, async () => {
    const address = await tasks.echo()
    node.route({
      port,
      options: { proxyProtocol: version },
      endpoints: [endpointOf('a', node.id)],
      localTasks: [taskAt('a', address)],
    })
    await listening()
    const client = tasks.client(host, port)
    await once(client, 'connect')
    const source = { host, port: client.localPort }
    const response = readAll(client)
    client.end('payload')
    const bytes = await response
    const decoded = decodeProxyHeader(bytes)
    assert.ok(decoded.kind === 'header')
    assert.deepEqual(decoded.header, { source, destination: { host, port } })
    assert.equal(bytes.subarray(decoded.length).toString(), 'payload')
  })
}

test('keeps open connections when the port closes, and refuses new ones', async () => {
  await routeTo({ a: await tasks.echo() })
  const client = tasks.client(host, port)
  client.write('one')
  await once(client, 'data')
  node.listen([])
  await eventually(async () => {
    assert.equal(await connectResult(tasks.client(host, port)), 'ECONNREFUSED')
  })
  assert.equal(await roundTrip(client, 'two'), 'two')
})

test('sends no new connection to a draining task, and reports when the last one ends', async () => {
  await routeTo({ a: await tasks.echo() })
  const client = tasks.client(host, port)
  client.write('x')
  await once(client, 'data')
  node.worker.receive({ kind: 'drain', task: 'a' })
  await eventually(() => assert.equal(node.openConnections('a'), 1))
  assert.equal(await closeReason(tasks.client(host, port)), 'ECONNRESET')
  assert.equal(await roundTrip(client, 'bye'), 'bye')
  await eventually(() => assert.equal(node.openConnections('a'), 0))
})

test('counts traffic for each published port and each task', async () => {
  await routeTo({ a: await tasks.echo() })
  await roundTrip(tasks.client(host, port), 'hello')
  await eventually(() => {
    const last = node.messages.findLast((message) => message.kind === 'counters')
    const service = last?.counts.ports[0]
    const task = last?.counts.tasks[0]
    assert.deepEqual(
      [service?.id, service?.bytesIn, service?.bytesOut, service?.open],
      [`service-web/tcp/${port}`, 5, 5, 0],
    )
    assert.deepEqual([task?.id, task?.bytesIn, task?.bytesOut, task?.open], ['a', 5, 5, 0])
  })
})
