import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { beforeEach, test } from 'node:test'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { DaemonDetours } from '#node/ingress-control/daemon-detours.ts'
import type { ToIngress } from '#wire/ingress-message.ts'
import { buildTable } from '#test/src/ingress/test-routes.ts'
import { freePort } from '#test/src/ingress/test-tasks.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const self = nodeId('self')
const peer = nodeId('peer')
const relay = nodeId('relay')
const target = { node: peer, port: 'control' } as const
const peers = [
  { node: peer, address: '10.0.0.2:4789' },
  { node: relay, address: '[2001:db8::3]:4789' },
]
let clock: FakeClock
let detours: DaemonDetours
let sent: ToIngress[]

beforeEach(() => {
  clock = new FakeClock()
  sent = []
  detours = new DaemonDetours(clock, {
    control: { host: '0.0.0.0', port: 2377 },
    gossip: { host: '0.0.0.0', port: 7946 },
    dataPath: { host: '10.0.0.1', port: 4789 },
  })
  const table = buildTable(self, { port: 80, peers })
  detours.attach({ table: () => table, send: (message) => sent.push(message) > 0 })
})

/** Returns the address that the daemon dials if the ingress names `named` as the relay. */
async function addressFor(named: NodeId): Promise<unknown> {
  const ticket = detours.request(target)
  const request = sent.at(-1)
  assert.ok(request?.kind === 'detour-request')
  const grant = { relay: named, token: '00'.repeat(16) }
  detours.onGrant({ kind: 'detour-grant', id: request.id, grant })
  return (await ticket)?.relay
}

test("a ticket leads only to a member's data path, whatever the ingress names", async () => {
  detours.setWay(peer, true, relay)
  assert.deepEqual(await addressFor(relay), { host: '2001:db8::3', port: 4789 })
  assert.deepEqual(await addressFor(self), { host: '10.0.0.1', port: 4789 })
  assert.equal(await addressFor(nodeId('stranger')), undefined)
})

test('a direct peer needs no ticket, and a silent ingress grants none', async () => {
  detours.setWay(peer, true, undefined)
  assert.equal(await detours.request(target), null)
  assert.equal(sent.length, 1)
  detours.setWay(peer, true, self)
  const ticket = detours.request(target)
  await clock.run(3000)
  assert.equal(await ticket, null)
})

test('connections move only for a way that lasts', async () => {
  const moves: NodeId[] = []
  detours.onChange((node, movedAtMs) => movedAtMs !== null && moves.push(node))
  for (const way of [undefined, relay, undefined]) detours.setWay(peer, true, way)
  await clock.run(5000)
  assert.deepEqual(moves, [])
  detours.setWay(peer, true, relay)
  await clock.run(5000)
  assert.deepEqual(moves, [peer])
  detours.setWay(relay, true, peer)
  await clock.run(5000)
  assert.deepEqual(moves, [peer, relay], 'a link can fail before the first report')
})

test('one blocked port takes a detour until a probe finds it open', async () => {
  const port = await freePort()
  detours.setWay(peer, true, undefined)
  detours.reportFailure(target, `127.0.0.1:${port}`)
  assert.deepEqual(await addressFor(self), { host: '10.0.0.1', port: 4789 })
  assert.equal(detours.isNeeded({ node: peer, port: 'gossip' }), false)
  await using server = createServer((socket) => socket.destroy()).listen(port, '127.0.0.1')
  await once(server, 'listening')
  await eventually(() => {
    void detours.request(target)
    assert.equal(detours.isNeeded(target), false)
  })
})

test('idle connections are stale after a detour returns, and after a new gossip connection', async () => {
  detours.setWay(peer, true, self)
  detours.setWay(relay, true, undefined)
  await clock.run(5000)
  const stale: NodeId[] = []
  detours.onStale((node) => stale.push(node))
  for (const isReachable of [false, true]) {
    detours.setWay(peer, isReachable, self)
    detours.setWay(relay, isReachable, undefined)
  }
  assert.deepEqual(stale, [peer], 'a late PONG on a direct way changes nothing')
  detours.reportConnection(relay)
  assert.deepEqual(stale, [peer, relay])
})

test('the way to a node is probed every second while the daemon has connections to it', () => {
  const stops = [detours.watch(peer), detours.watch(peer)]
  for (const stop of stops) {
    clock.advance(2000)
    stop()
  }
  clock.advance(5000)
  assert.equal(sent.filter(({ kind }) => kind === 'probe-peer').length, 4)
})

test('dials with small segments after a timeout, and replaces such connections when that ends', () => {
  const moved: NodeId[] = []
  detours.onChange((node) => moved.push(node))
  for (const node of [peer, relay]) detours.reportHandshakeTimeout(node)
  assert.deepEqual(sent.at(-1), { kind: 'probe-peer', node: relay, hasTimedOut: true })
  assert.notEqual(detours.socketFactoryFor(peer), undefined)
  for (const node of [peer, relay]) detours.setSmallSegments(node, false)
  assert.deepEqual([detours.socketFactoryFor(peer), moved], [undefined, [peer]])
})

const countRequests = (): number => sent.filter(({ kind }) => kind === 'detour-request').length

test('after a failed detour, a port gets tickets only while it does not accept a direct dial', async () => {
  const server = createServer((socket) => socket.destroy()).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const address = `127.0.0.1:${(server.address() as AddressInfo).port}`
  detours.setWay(peer, true, relay)
  detours.reportEnded(target, address)
  assert.equal(await detours.request(target), null)
  assert.equal(countRequests(), 0)
  // The port accepts, and the handshake fails.
  detours.reportFailure(target, address)
  assert.ok(await addressFor(relay))
  detours.reportEnded(target, address)
  server.close()
  void detours.request(target)
  await eventually(() => assert.equal(countRequests(), 2))
})
