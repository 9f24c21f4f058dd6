import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import { Libp2pTransport } from '#mesh/transport/libp2p/libp2p-transport.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { systemRandom } from '#platform/runtime/system-random.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { TestCluster } from '../../identity/test-cluster.ts'

/** Starts a TCP proxy to `port`. After `cut`, it drops all data without closing the connections. */
async function startProxy(port: number) {
  const ends: Socket[] = []
  let chunks = 0
  const server = createServer((near) => {
    const far = connect(port, '127.0.0.1')
    near.pipe(far).pipe(near)
    for (const end of [near, far]) ends.push(end.on('error', () => {}).on('data', () => chunks++))
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  return {
    address: `127.0.0.1:${(server.address() as AddressInfo).port}`,
    chunks: () => chunks,
    cut: () => ends.forEach((end) => end.unpipe().pause()),
    [Symbol.dispose]() {
      server.close()
      for (const end of ends) end.destroy()
    },
  }
}

async function start(identity: NodeIdentity, checks: FakeClock): Promise<Libp2pTransport> {
  const clock = { ...systemClock, every: checks.every.bind(checks) }
  const listen = { host: '127.0.0.1', port: 0 }
  const transport = await Libp2pTransport.create(
    { identity, listen, topics: [], isMember: () => true },
    { clock, random: systemRandom, log: silentLog },
  )
  await transport.start()
  return transport
}

test('both ends close a connection that receives nothing, and keep one with sparse traffic', async (t) => {
  const checks = new FakeClock()
  const cluster = new TestCluster()
  const dialer = await cluster.member()
  const listener = await cluster.member()
  const transports = [await start(dialer, checks), await start(listener, checks)] as const
  t.after(() => Promise.all(transports.map((each) => each.stop())))
  const [one, other] = transports
  const eachHas = (connections: number): void => {
    for (const transport of transports) assert.equal(transport.connected().length, connections)
  }
  using proxy = await startProxy(Number(other.address.split(':')[1]))
  one.setTargets([{ node: listener.nodeId, peerId: listener.peerId, address: proxy.address }])
  await eventually(() => eachHas(1))

  let requests = 0
  other.onRequest('/test/1', async (_, frame) => {
    requests++
    return frame
  })
  for (let times = 1; times <= 4; times++) {
    await checks.run(10_000)
    await one.request(listener.nodeId, '/test/1', new Uint8Array(1), 5000)
  }
  assert.equal(requests, 4)
  eachHas(1)

  // An idle connection is silent for a minute. Its ping then gets an answer.
  await checks.run(50_000)
  const before = proxy.chunks()
  await checks.run(12_000)
  await eventually(() => assert.ok(proxy.chunks() >= before + 2))
  await one.request(listener.nodeId, '/test/1', new Uint8Array(1), 5000)
  await checks.run(20_000)
  eachHas(1)

  one.setTargets([])
  proxy.cut()
  one.send(listener.nodeId, '/test/1', new Uint8Array(1))
  await eventually(async () => {
    await checks.run(1000)
    assert.equal(one.connected().length, 0)
  })
  assert.equal(other.connected().length, 1, 'the idle end has not asked yet')
  await checks.run(75_000)
  await eventually(() => eachHas(0))
})
