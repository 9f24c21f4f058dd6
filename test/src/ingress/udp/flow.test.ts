import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { afterEach, beforeEach, test } from 'node:test'
import { TestCluster } from '../../../mesh/identity/test-cluster.ts'
import { eventually } from '../../../support/eventually.ts'
import { testFlowsMost, type TestNode } from '../test-node.ts'
import { endpointOf, taskAt, type TableFacts } from '../test-routes.ts'
import { closeUdp, TestTasks, UdpClient } from '../test-tasks.ts'
import { openTwoNodes } from '../two-nodes.ts'

const cluster = new TestCluster()
const addresses = ['127.0.50.11', '127.0.50.12'] as const
const [entry] = addresses
let tasks: TestTasks
let first: TestNode
let second: TestNode
let port: number

beforeEach(async () => {
  tasks = new TestTasks()
  ;({ first, second, port } = await openTwoNodes(cluster, addresses))
})

afterEach(() => {
  tasks.close()
  first.plane.stop()
  second.plane.stop()
})

const client = async (host: string = entry): Promise<UdpClient> =>
  new UdpClient(await tasks.datagramSocket('127.0.0.1'), { host, port })

/** Routes to tasks on the first node, given as addresses by name. */
const onFirst = (addresses: Readonly<Record<string, string>>, more: Partial<TableFacts> = {}) =>
  first.route({
    port,
    protocol: 'udp',
    endpoints: Object.keys(addresses).map((task) => endpointOf(task, first.id)),
    localTasks: Object.entries(addresses).map(([task, address]) => taskAt(task, address)),
    ...more,
  })

/** The service's only task runs on the second node, and clients send to the first. */
async function onSecond(address: string): Promise<void> {
  const endpoints = [endpointOf('b', second.id)]
  const shared = { port, protocol: 'udp', endpoints } as const
  first.route({ ...shared, peers: [second.peer] })
  second.route({ ...shared, peers: [first.peer], localTasks: [taskAt('b', address)] })
  await eventually(() => assert.equal(first.answers(second.id), true))
}

/** Returns the node's latest counters for its only port or task. */
const counted = (node: TestNode, what: 'ports' | 'tasks') =>
  node.said.findLast((message) => message.kind === 'counters')?.counts[what][0]

test('proxies datagrams to a local task and back', async () => {
  onFirst({ a: (await tasks.datagramEcho('a')).address })
  assert.equal(await (await client()).ask('hello'), 'a')
})

test('replies from the address that the client sent to', async () => {
  onFirst({ a: (await tasks.datagramEcho('a')).address })
  first.listen([
    { protocol: 'udp', host: entry, port },
    { protocol: 'udp', host: '127.0.50.13', port },
  ])
  const socket = await tasks.datagramSocket('127.0.0.1')
  const asked = new UdpClient(socket, { host: '127.0.50.13', port })
  const answered = once(socket, 'message') as Promise<[Buffer, { readonly address: string }]>
  assert.equal(await asked.ask('x'), 'a')
  assert.equal((await answered)[1].address, '127.0.50.13')
})

test('carries datagrams from 0 to 60,000 bytes through a tunnel in both directions', async () => {
  const seen: number[] = []
  const { socket, address } = await tasks.datagramEcho('b')
  socket.on('message', (bytes) => seen.push(bytes.length))
  await onSecond(address)
  const asking = await client()
  await asking.ask('warm')
  const sizes = [0, 1, 1472, 9000, 60_000]
  for (const size of sizes) {
    await eventually(async () => {
      asking.say(Buffer.alloc(size, 120))
      const isWhole = ({ length }: string): boolean => length === size + 2
      await eventually(() => assert.ok(asking.heard.some(isWhole)), 500)
    })
  }
  for (const size of sizes) assert.ok(seen.includes(size), String(size))
  await eventually(() => {
    const [service, task] = [counted(first, 'ports'), counted(second, 'tasks')]
    assert.ok(service !== undefined && task !== undefined)
    assert.deepEqual([service.opened, service.open, task.opened, task.open], [1, 1, 1, 1])
    assert.ok(service.bytesIn >= 70_000 && task.bytesIn >= 70_000)
  })
})

test('keeps a client on one task, and spreads clients over the tasks', async () => {
  onFirst({
    a: (await tasks.datagramEcho('a')).address,
    b: (await tasks.datagramEcho('b')).address,
  })
  const seen = new Set<string>()
  for (let at = 0; at < 12; at++) {
    const asking = await client()
    const name = await asking.ask('one')
    seen.add(name)
    for (const text of ['two', 'three']) assert.equal(await asking.ask(text), name)
  }
  assert.deepEqual([...seen].sort(), ['a', 'b'])
})

test('serves more clients than the flow limit without exceeding its descriptors', async () => {
  onFirst({ a: (await tasks.datagramEcho('a')).address })
  await (await client()).ask('first')
  const before = readdirSync('/proc/self/fd').length
  const crowd = testFlowsMost + 10
  for (let at = 0; at < crowd; at++) assert.equal(await (await client()).ask('x'), 'a')
  await eventually(() => {
    const own = readdirSync('/proc/self/fd').length - before - crowd
    assert.ok(own <= testFlowsMost / 2, `${own} of the node`)
  })
})

test('moves a flow at once when its local or remote task drains or is removed', async () => {
  const b = await tasks.datagramEcho('b')
  await onSecond(b.address)
  const asking = await client()
  assert.equal(await asking.ask('one'), 'b')
  const a = await tasks.datagramEcho('a')
  const both = [endpointOf('b', second.id), endpointOf('a', first.id)]
  const shared = { port, protocol: 'udp', endpoints: both } as const
  first.route({ ...shared, peers: [second.peer], localTasks: [taskAt('a', a.address)] })
  assert.equal(await asking.ask('two'), 'b')
  second.plane.receive({ kind: 'drain', task: 'b' })
  await eventually(() => assert.equal(second.openConnections('b'), 0))
  assert.equal(await asking.ask('three'), 'a')
  first.route({
    ...shared,
    endpoints: [endpointOf('c', first.id)],
    localTasks: [taskAt('c', (await tasks.datagramEcho('c')).address)],
  })
  assert.equal(await asking.ask('four'), 'c')
})

test('moves a flow away from a killed task that is still in the routes', async () => {
  const b = await tasks.datagramEcho('b')
  await onSecond(b.address)
  const a = await tasks.datagramEcho('a')
  const asking = await client()
  assert.equal(await asking.ask('one'), 'b')
  first.route({
    ...{ port, protocol: 'udp', peers: [second.peer], localTasks: [taskAt('a', a.address)] },
    endpoints: [endpointOf('b', second.id), endpointOf('a', first.id)],
  })
  closeUdp(b.socket)
  assert.equal(await asking.ask('two'), 'a')
})

test('moves the flows of a lost peer', async () => {
  await onSecond((await tasks.datagramEcho('b')).address)
  const a = await tasks.datagramEcho('a')
  const asking = await client()
  assert.equal(await asking.ask('one'), 'b')
  first.route({
    ...{ port, protocol: 'udp', peers: [second.peer], localTasks: [taskAt('a', a.address)] },
    endpoints: [endpointOf('b', second.id), endpointOf('a', first.id)],
  })
  second.plane.stop()
  assert.equal(await asking.ask('two'), 'a')
})

test('holds a datagram briefly until the first task appears', async () => {
  first.route({ port, protocol: 'udp' })
  const asking = await client()
  asking.say('early')
  const { address } = await tasks.datagramEcho('a')
  await new Promise((resolve) => setTimeout(resolve, 100))
  onFirst({ a: address })
  await eventually(() => assert.deepEqual(asking.heard, ['a:early']))
})

test('closes a flow on both nodes after its idle timeout', async () => {
  const { address } = await tasks.datagramEcho('b')
  const endpoints = [endpointOf('b', second.id)]
  const options = { idleTimeoutMs: 200 }
  first.route({ port, protocol: 'udp', endpoints, options, peers: [second.peer] })
  second.route({ port, protocol: 'udp', peers: [first.peer], localTasks: [taskAt('b', address)] })
  await eventually(() => assert.equal(first.answers(second.id), true))
  assert.equal(await (await client()).ask('x'), 'b')
  await eventually(() => {
    assert.equal(counted(first, 'ports')?.open, 0)
    assert.equal(counted(second, 'tasks')?.open, 0)
    assert.equal(counted(second, 'tasks')?.opened, 1)
  })
})

test('applies max-connections-per-source to flows, without affecting other sources', async () => {
  const { address } = await tasks.datagramEcho('a')
  onFirst({ a: address }, { options: { maxConnectionsPerSource: 2 } })
  const [one, two, three] = await Promise.all([client(), client(), client()])
  assert.equal(await one.ask('x'), 'a')
  assert.equal(await two.ask('x'), 'a')
  three.say('x')
  const other = new UdpClient(await tasks.datagramSocket('127.0.50.99'), { host: entry, port })
  assert.equal(await other.ask('x'), 'a')
  assert.deepEqual(three.heard, [])
  await eventually(() => assert.ok((counted(first, 'ports')?.dropped ?? 0) >= 1))
})
