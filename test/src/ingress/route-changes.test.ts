import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import type { IngressCounts } from '#wire/ingress-counts.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { shortDelay } from '#test/support/io/loop-recorder.ts'
import { TestNode } from './test-node.ts'
import { buildTable, endpointOf, taskAt, type TableSpec } from './test-routes.ts'
import { freePort, readAll, roundTrip, TestTasks, UdpClient } from './test-tasks.ts'

const cluster = new TestCluster()
const host = '127.0.49.2'
const http = { options: { protocol: 'http' } } as const
const request = 'GET / HTTP/1.1\r\nHost: web\r\n\r\n'
const lastRequest = 'GET / HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n'
let tasks: TestTasks
let node: TestNode
let port: number

beforeEach(async () => {
  tasks = new TestTasks()
  // The clock stands still, so a client waits for a task for as long as the test needs.
  const at = { address: host, port: await freePort() }
  node = new TestNode(await cluster.member(), at, new FakeClock())
  port = await freePort()
})

afterEach(() => {
  tasks.close()
  node.worker.stop()
})

/** Gives the port to a service with one local task. */
function publish(serviceId: string, address: string, spec: Partial<TableSpec> = {}): void {
  const task = `${serviceId}-task`
  const endpoints = [endpointOf(task, node.id)]
  node.route({ port, serviceId, endpoints, localTasks: [taskAt(task, address)], ...spec })
}

/** Starts a task that responds to each request with 204. */
const httpTask = (onConnection = (): void => {}): Promise<string> =>
  tasks.serve((socket) => {
    onConnection()
    socket.on('data', () => socket.write('HTTP/1.1 204 No Content\r\n\r\n'))
  })

/** Returns the worker's current counters. */
function counts(): IngressCounts {
  node.worker.reportCounters()
  const message = node.messages.at(-1)
  assert.equal(message?.kind, 'counters')
  return message.counts
}

/** Connects once the port is listening. */
async function connect(): Promise<Socket> {
  await shortDelay()
  return tasks.client(host, port)
}

test('passes a waiting TCP client to the service that takes over the port', async () => {
  const address = await tasks.echo()
  node.route({ port })
  const response = roundTrip(await connect(), 'hello')
  await eventually(() => assert.equal(counts().ports[0]?.open, 1))
  publish('next', address)
  assert.equal(await response, 'hello')
})

test('passes a waiting datagram to the service that takes over the port', async () => {
  const { address } = await tasks.datagramEcho('a')
  node.route({ port, protocol: 'udp' })
  const client = new UdpClient(await tasks.datagramSocket('127.0.0.1'), { host, port })
  client.send('early')
  await eventually(() => assert.equal(counts().ports[0]?.open, 1))
  publish('next', address, { protocol: 'udp' })
  await eventually(() => assert.deepEqual(client.received, ['a:early']))
})

test('passes a waiting request to the service that takes over the port, and counts it there', async () => {
  const address = await httpTask()
  node.route({ port, ...http })
  const client = await connect()
  client.write(lastRequest)
  await eventually(() => assert.equal(counts().http[0]?.inFlight, 1))
  publish('next', address, http)
  assert.match(String(await readAll(client)), /^HTTP\/1.1 204 /)
  assert.deepEqual(
    counts().http.map(({ id, requests, inFlight }) => ({ id, requests, inFlight })),
    [{ id: `next/tcp/${port}`, requests: 1, inFlight: 0 }],
  )
})

test('retries a request after its port was unpublished and published again', async () => {
  const accepted = Promise.withResolvers<Socket>()
  const address = await httpTask()
  publish('web', await tasks.serve(accepted.resolve), http)
  const client = await connect()
  client.write(lastRequest)
  const task = await accepted.promise
  await once(task, 'data')
  node.worker.receive({
    kind: 'routes',
    table: { ...buildTable(node.id, { port }), listeners: [] },
  })
  const endpoints = [endpointOf('b', node.id)]
  publish('web', address, { ...http, endpoints, localTasks: [taskAt('b', address)] })
  task.resetAndDestroy()
  assert.match(String(await readAll(client)), /^HTTP\/1.1 204 /)
  assert.equal(counts().http[0]?.inFlight, 0)
})

test('keeps pooled connections and counters across a label change and into a shutdown', async () => {
  let connections = 0
  const address = await httpTask(() => (connections += 1))
  publish('web', address, http)
  const client = await connect()
  const send = async (): Promise<void> => {
    client.write(request)
    assert.match(String(await once(client, 'data')), /^HTTP\/1.1 204 /)
  }
  await send()
  publish('web', address, { options: { protocol: 'http', balance: 'least' } })
  await send()
  node.worker.receive({ kind: 'finish' })
  await send()
  assert.equal(connections, 1)
  assert.equal(counts().http[0]?.requests, 3)
})
