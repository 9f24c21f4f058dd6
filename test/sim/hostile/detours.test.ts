// A hostile member sends every signal of the detour protocol, as a caller and as a relay.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { FromBroker } from '#ingress/detour/broker-message.ts'
import { DetourBroker, detourLimits } from '#ingress/detour/broker.ts'
import { maxDaemonCalls } from '#ingress/detour/callee.ts'
import { createToken, encodeSignal, type DetourSignal } from '#ingress/detour/signal.ts'
import { encodeTunnelFrame, frameType } from '#ingress/tunnel/tunnel-frame.ts'
import { parseHostPort } from '#mesh/base/host-port.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { TestNode } from '#test/src/ingress/test-node.ts'
import { endpointOf, taskAt } from '#test/src/ingress/test-routes.ts'
import { freePort, roundTrip, TestTasks } from '#test/src/ingress/test-tasks.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { RawPeer } from '#test/support/io/raw-peer.ts'

const idOf = (name: string): NodeId => nodeId(name.padEnd(25, '0'))
const hostile = idOf('hostile')
const honest = idOf('honest')
const callee = idOf('callee')

/** A relay's broker with one worker, on which `callee` answers calls. */
function openBroker() {
  const clock = new FakeClock()
  const posted: FromBroker[] = []
  const openFds = new Set<number>()
  const limited = new Set<NodeId>()
  const broker = new DetourBroker<'worker'>({
    clock,
    workers: () => ['worker'],
    post: (_worker, message) => posted.push(message),
    closeFd: (fd) => assert.ok(openFds.delete(fd), 'a descriptor is closed once'),
    onFound: () => {},
    onLimited: (member) => limited.add(member),
  })
  broker.receive('worker', { kind: 'callable', node: callee, isCallable: true })
  let lastFd = 0
  /** Returns the tokens of the callee and of the caller, or none if the request is denied. */
  const request = (caller: NodeId, to = callee): string[] => {
    const parties = { caller, callee: to, port: 'control' } as const
    broker.receive('worker', {
      kind: 'request',
      id: 1,
      ...parties,
      affinity: 0,
      wantsSocket: false,
    })
    return posted.splice(0).flatMap((message) => ('token' in message ? (message.token ?? []) : []))
  }
  /** Returns the detour that the connection has completed, if any. */
  const arrive = (token: string) => {
    openFds.add(++lastFd)
    broker.receive('worker', { kind: 'arrived', token, end: { fd: lastFd, rest: Buffer.of() } })
    const join = posted.splice(0).find((message) => message.kind === 'join')
    for (const { fd } of join?.ends ?? []) assert.ok(openFds.delete(fd))
    return join
  }
  return { broker, clock, openFds, limited, request, arrive }
}

test('a member that opens detours without end reaches its limit, and others are still served', async () => {
  const { broker, clock, limited, request, arrive } = openBroker()
  const joins: number[] = []
  for (let second = 0; second < 30; second++) {
    const before = joins.length
    for (let count = 0; count < 1000; count++) {
      joins.push(...request(hostile).flatMap((token) => arrive(token)?.id ?? []))
    }
    assert.ok(joins.length - before <= (second === 0 ? detourLimits.burst : detourLimits.perSecond))
    assert.equal(request(honest).length, 2)
    await clock.run(1000)
  }
  assert.equal(joins.length, detourLimits.perMember)
  assert.deepEqual([...limited], [hostile])
  broker.receive('worker', { kind: 'closed', id: joins[0] ?? 0 })
  assert.equal(request(hostile).length, 2)
  assert.equal(request(hostile).length, 0)
})

test('guessed, repeated and late tokens join nothing, and no descriptor stays open', async () => {
  const { clock, openFds, request, arrive } = openBroker()
  const random = new SeededRandom(1)
  const spent: string[] = [createToken()]
  for (let round = 0; round < 300; round++) {
    const [ofCallee = '', ofCaller = ''] = request(honest)
    const own = request(hostile)
    assert.deepEqual(request(hostile, idOf('stranger')), [])
    assert.equal(arrive(ofCallee), undefined)
    for (const token of [ofCallee, own[1] ?? '', spent[random.below(spent.length)] ?? '']) {
      assert.equal(arrive(token), undefined)
    }
    const isLate = random.below(4) === 0
    await clock.run(isLate ? detourLimits.tokenLifetimeMs : 20)
    assert.equal(arrive(ofCaller)?.caller, isLate ? undefined : honest)
    spent.push(ofCallee, ofCaller, own[1] ?? '')
  }
  await clock.run(detourLimits.tokenLifetimeMs)
  assert.deepEqual([...openFds], [])
})

/** Three workers, of which `caller` and `target` reach each other only through `relay`. */
async function openCluster(scope: DisposableStack) {
  const cluster = new TestCluster()
  const tasks = scope.adopt(new TestTasks(), (it) => it.close())
  const port = await freePort()
  const dataPathPort = await freePort()
  const open = async (number: number): Promise<TestNode> => {
    const at = { address: `127.0.52.${number}`, port: dataPathPort }
    return scope.adopt(new TestNode(await cluster.member(), at), (it) => it.worker.stop())
  }
  const caller = await open(11)
  const target = await open(12)
  const relay = await open(13)
  // All that reaches the relay passes this server.
  const seen: Buffer[] = []
  const tap = { flipsNext: false }
  const address = await tasks.serve((inbound) => {
    const outbound = tasks.client(relay.address, dataPathPort)
    inbound.on('data', (bytes: Buffer) => {
      seen.push(bytes)
      if (tap.flipsNext && bytes.length > 1000) bytes.writeUInt8(bytes.readUInt8(500) ^ 1, 500)
    })
    inbound.pipe(outbound).pipe(inbound)
  })
  const peersOf = (other: TestNode) => [
    { node: other.id, address: '127.0.52.99:1' },
    { node: relay.id, address },
  ]
  const localTasks = [taskAt('b', await tasks.echo())]
  caller.route({ port, endpoints: [endpointOf('b', target.id)], peers: peersOf(target) })
  target.route({ port, peers: peersOf(caller), localTasks })
  relay.route({ port, peers: [caller.peer, target.peer] })
  await eventually(() => assert.equal(caller.wayTo(target.id), relay.id))
  const connect = () => tasks.client(caller.address, port)
  return { tasks, caller, target, relay, seen, tap, connect }
}

const frameOf = (signal: DetourSignal): Uint8Array =>
  encodeTunnelFrame(0, frameType.signal, encodeSignal(signal))

test('a relay sees only ciphertext, and what it changes never arrives', async () => {
  using scope = new DisposableStack()
  const { seen, tap, connect } = await openCluster(scope)
  const text = 'canary '.repeat(1000)
  assert.equal(await roundTrip(connect(), text), text)
  assert.ok(Buffer.concat(seen).length > 2 * text.length)
  assert.ok(!Buffer.concat(seen).includes('canary'))
  const client = connect()
  client.write('first')
  await once(client, 'data')
  tap.flipsNext = true
  await assert.rejects(roundTrip(client, text), /ECONNRESET/)
})

test('a member that sends every signal calls nothing but a daemon, within its limit', async () => {
  using scope = new DisposableStack()
  const { tasks, caller, target, relay, connect } = await openCluster(scope)
  const reached = { control: 0, gossip: 0 }
  const listen = async (port: keyof typeof reached) =>
    parseHostPort(await tasks.serve(() => (reached[port] += 1))) ?? assert.fail()
  target.broker.daemon = { control: await listen('control'), gossip: await listen('gossip') }
  const peer = await RawPeer.dial(caller, relay)
  const request = { node: target.id, affinity: 0 }
  const token = createToken()
  for (let id = 0; id < 100; id++) {
    // Only a relay may send these, so they have no effect.
    peer.send(frameOf({ kind: 'call', token, ...request, port: 'control' }))
    peer.send(frameOf({ kind: 'grant', id, token }), frameOf({ kind: 'deny', id }))
    peer.send(
      frameOf({ kind: 'closing' }),
      frameOf({ kind: 'offer' }),
      frameOf({ kind: 'withdraw' }),
    )
    peer.send(frameOf({ kind: 'detour', id, ...request, port: 'gossip' }))
  }
  const countReplies = () => peer.frameTypes.filter((type) => type === frameType.signal).length
  await eventually(() => assert.ok(countReplies() >= 100))
  await eventually(() => assert.ok(reached.gossip >= maxDaemonCalls.gossip))
  assert.equal(await roundTrip(connect(), 'still served'), 'still served')
  assert.deepEqual(reached, { control: 0, gossip: maxDaemonCalls.gossip })
  peer.close()
})

test('a member that has not sent a signal gets none', async () => {
  using scope = new DisposableStack()
  const { caller, relay } = await openCluster(scope)
  const peer = await RawPeer.dial(caller, relay)
  relay.worker.receive({ kind: 'retire' })
  await eventually(() => assert.equal(peer.frames.length, 2))
  assert.deepEqual(peer.frameTypes, [frameType.drain, frameType.drain])
  peer.close()
})
