import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type Socket } from 'node:net'
import { afterEach, beforeEach, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { parseHostPort, type HostPort } from '#mesh/base/host-port.ts'
import { connectThrough } from '#mesh/transport/detours.ts'
import { encodePreface } from '#wire/detour-preface.ts'
import type { LocalTask, Peer } from '#wire/tables/route-table.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { testEngine } from '#test/support/io/test-loop.ts'
import { TestNode } from '../test-node.ts'
import { endpointOf, taskAt } from '../test-routes.ts'
import { closeReason, freePort, readAll, roundTrip, TestTasks } from '../test-tasks.ts'

const cluster = new TestCluster()
let tasks: TestTasks
let nodes: TestNode[]
let port: number
let localTasks: LocalTask[]

beforeEach(async () => {
  tasks = new TestTasks()
  nodes = []
  port = await freePort()
  localTasks = [taskAt('b', await tasks.echo())]
})

afterEach(() => {
  tasks.close()
  for (const node of nodes) node.worker.stop()
})

async function open(address = `127.0.52.${nodes.length + 1}`): Promise<TestNode> {
  const at = { address, port: await freePort(), engine: testEngine }
  const node = new TestNode(await cluster.member(), at)
  nodes.push(node)
  return node
}

/** The node at an address where nothing listens. */
const closed = (node: TestNode): Peer => ({ node: node.id, address: '127.0.52.99:1' })

/** The way to a node's data path, which can stop passing bytes without a word. */
async function linkTo(node: TestNode): Promise<{ peer: Peer; setUp(isUp: boolean): void }> {
  const sockets: Socket[] = []
  let isUp = true
  const address = await tasks.serve((inbound) => {
    if (!isUp) return
    const outbound = tasks.client(node.address, node.dataPathPort)
    inbound.pipe(outbound).pipe(inbound)
    sockets.push(inbound, outbound)
  })
  const setUp = (value: boolean): void => {
    isUp = value
    if (!isUp) for (const socket of sockets.splice(0)) socket.unpipe()
  }
  return { peer: { node: node.id, address }, setUp }
}

/** Routes the clients of `caller` to the echo task on `callee`. */
function route(caller: TestNode, callee: TestNode, peers: Peer[][]): void {
  const endpoints = [endpointOf('b', callee.id)]
  for (const [at, node] of nodes.entries()) {
    const ofNode = { port, peers: peers[at] ?? [] }
    node.route({
      ...ofNode,
      ...(node === caller && { endpoints }),
      ...(node === callee && { localTasks }),
    })
  }
}

/** Three nodes of which the first two cannot dial each other. */
async function openTriangle(relayAddress?: string): Promise<[TestNode, TestNode, TestNode]> {
  const a = await open()
  const b = await open()
  const relay = await open(relayAddress)
  route(a, b, [
    [closed(b), relay.peer],
    [closed(a), relay.peer],
    [a.peer, b.peer],
  ])
  await waitForWay(a, b, relay.id)
  return [a, b, relay]
}

const waitForWay = (from: TestNode, to: TestNode, way: string | null): Promise<void> =>
  eventually(() => assert.equal(from.wayTo(to.id), way))

async function checkEcho(entry: TestNode, words = 10): Promise<void> {
  const payload = 'words '.repeat(words)
  assert.equal(await roundTrip(tasks.client(entry.address, port), payload), payload)
}

async function exchange(socket: Socket, text: string): Promise<void> {
  socket.write(text)
  assert.equal(String((await once(socket, 'data'))[0]), text)
}

/** Starts a server that replies with its name, the client's address and what it has read. */
async function listen(name: string): Promise<HostPort> {
  const address = await tasks.serve((socket) => {
    socket.once('data', (bytes) => socket.end(`${name} ${socket.remoteAddress} ${String(bytes)}`))
  })
  return parseHostPort(address) ?? assert.fail()
}

test('a node that cannot be dialled is reached by a call-back', async () => {
  const a = await open()
  const b = await open()
  route(a, b, [[{ ...closed(b), isOutboundOnly: true }], [a.peer]])
  await waitForWay(a, b, a.id)
  await checkEcho(a, 1_000_000)
  assert.equal(b.wayTo(a.id), 'direct')
  assert.deepEqual([...a.warnings(), ...b.warnings()], [])
})

for (const relayAddress of ['127.0.52.3', '::1']) {
  test(`two nodes that cannot dial each other meet at a third one at ${relayAddress}`, async () => {
    const [a, b, relay] = await openTriangle(relayAddress)
    await waitForWay(b, a, relay.id)
    await checkEcho(a, 2_000_000)
  })
}

test('a silent link is replaced by a detour, which gives way again without breaking a connection', async () => {
  const a = await open()
  const b = await open()
  const relay = await open()
  const toA = await linkTo(a)
  const toB = await linkTo(b)
  route(a, b, [
    [toB.peer, relay.peer],
    [toA.peer, relay.peer],
    [a.peer, b.peer],
  ])
  await waitForWay(a, b, 'direct')
  for (const link of [toA, toB]) link.setUp(false)
  await waitForWay(a, b, relay.id)
  const client = tasks.client(a.address, port)
  await exchange(client, 'through the relay')
  toA.setUp(true)
  await waitForWay(a, b, a.id)
  toB.setUp(true)
  await waitForWay(a, b, 'direct')
  await waitForWay(b, a, 'direct')
  await exchange(client, 'still through the relay')
  assert.equal(relay.worker.openConnections > 0, true)
  client.destroy()
  await eventually(() => assert.equal(relay.worker.openConnections, 0))
  await checkEcho(a)
})

test('detours leave a relay that stops, and it waits for their connections', async () => {
  const a = await open()
  const b = await open()
  const first = await open()
  const second = await open()
  const relays = [first.peer, second.peer]
  const ends = [a.peer, b.peer]
  route(a, b, [[closed(b), ...relays], [closed(a), ...relays], ends, ends])
  await eventually(() => assert.notEqual(a.wayTo(b.id), null))
  const [used, other] = a.wayTo(b.id) === first.id ? [first, second] : [second, first]
  const client = tasks.client(a.address, port)
  await exchange(client, 'before')
  used.broker.stop()
  used.worker.receive({ kind: 'finish' })
  await waitForWay(a, b, other.id)
  await exchange(client, 'after')
  const hasFinished = (): boolean => used.messages.some(({ kind }) => kind === 'finished')
  assert.equal(hasFinished(), false)
  client.destroy()
  await eventually(() => assert.equal(hasFinished(), true))
})

test('a tunnel that is being opened leaves a relay that stops, too', async () => {
  const a = await open()
  const b = await open()
  const first = await open()
  const second = await open()
  const relays = [first.peer, second.peer]
  const ends = [a.peer, b.peer]
  route(a, b, [[closed(b), ...relays], [closed(a), ...relays], ends, ends])
  // The relay has joined the two connections, and their handshake takes several more iterations.
  while (first.worker.openConnections + second.worker.openConnections === 0) await setImmediate()
  const [used, other] = first.worker.openConnections > 0 ? [first, second] : [second, first]
  used.broker.stop()
  used.worker.receive({ kind: 'finish' })
  await eventually(() => assert.ok(used.messages.some(({ kind }) => kind === 'finished')))
  await waitForWay(a, b, other.id)
  await waitForWay(b, a, other.id)
})

test('detours leave a drained relay for another one, and use it if there is no other', async () => {
  const a = await open()
  const b = await open()
  const first = await open()
  const second = await open()
  const routeOver = (...relays: Peer[]): void => {
    const ends = [a.peer, b.peer]
    route(a, b, [[closed(b), ...relays], [closed(a), ...relays], ends, ends])
  }
  routeOver({ ...first.peer, isDraining: true })
  await waitForWay(a, b, first.id)
  const client = tasks.client(a.address, port)
  await exchange(client, 'before')
  routeOver({ ...first.peer, isDraining: true }, second.peer)
  await waitForWay(a, b, second.id)
  await exchange(client, 'after')
})

test('a relay ends the detours of a node that has left the cluster', async () => {
  const [a, b, relay] = await openTriangle()
  const client = tasks.client(a.address, port)
  await exchange(client, 'as a member')
  relay.route({ port, peers: [b.peer] })
  assert.equal(await closeReason(client), 'ECONNRESET')
  await waitForWay(a, b, null)
})

test("a daemon's token leads once to the port that it names, from an address of its own", async () => {
  const [a, b, relay] = await openTriangle()
  b.broker.daemon = { control: await listen('control'), gossip: await listen('gossip') }
  const sources = new Set<string>()
  for (const [id, name] of (['control', 'gossip'] as const).entries()) {
    a.worker.receive({ kind: 'detour', message: { kind: 'find', id, node: b.id, port: name } })
    const grant = await eventually(() => a.grants.get(id) ?? assert.fail())
    assert.equal(grant.relay, relay.id)
    const at = { host: relay.address, port: relay.dataPathPort }
    const ticket = { relay: at, preface: encodePreface(grant.token) }
    const socket = connectThrough(ticket)
    socket.write('hello')
    const [reached, source = '', text] = String(await readAll(socket)).split(' ')
    assert.deepEqual([reached, text], [name, 'hello'])
    assert.match(source, /^127\.(?:12[89]|1[3-9]\d|2\d\d)\./)
    sources.add(source)
    const replayed = connectThrough(ticket)
    replayed.on('data', () => assert.fail('the token worked twice'))
    await closeReason(replayed)
  }
  assert.equal(sources.size, 1)
})

test('a connection with an unknown or a partial token is closed, and the relay goes on', async () => {
  const [a, , relay] = await openTriangle()
  const preface = encodePreface('00'.repeat(16))
  for (const bytes of [preface, preface.subarray(0, 5), Buffer.concat([preface, preface])]) {
    const socket = connect(relay.dataPathPort, relay.address)
    socket.on('data', () => assert.fail('the relay replied'))
    socket.write(bytes)
    await closeReason(socket)
  }
  await checkEcho(a)
})
