import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Json } from '#mesh/base/json.ts'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { silentLog, type Log } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { DiscoveryDriver } from '#mesh/node/gossip/discovery-driver.ts'
import {
  encodePublishedRecords,
  encodeSyncRequest,
  recordsProtocol,
  recordsTopic,
} from '#mesh/wire/discovery-message.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { MemoryNetwork, type MemoryHost } from '#test/support/fakes/memory-network.ts'
import { fakeRecordSigner } from '#test/support/fakes/record-signer.ts'

const idOf = (at: number): NodeId => nodeId(`node${at}`.padEnd(25, 'x'))

class Cluster {
  readonly clock = new FakeClock()
  readonly network: MemoryNetwork
  readonly removed = new Set<NodeId>()
  readonly managers = [idOf(0)]
  readonly drivers: DiscoveryDriver<string>[] = []
  readonly hosts: MemoryHost[] = []
  readonly warnings: object[] = []
  readonly #log: Log = {
    ...silentLog,
    child: () => this.#log,
    warn: (fields) => void this.warnings.push(fields),
  }
  verifications = 0
  readonly #random = new SeededRandom(5)

  constructor(nodes: number) {
    this.network = new MemoryNetwork({ clock: this.clock, random: this.#random })
    const targets = Array.from({ length: nodes }, (_, at) => idOf(at))
    for (const at of targets.keys()) this.start(at, targets)
  }

  start(at: number, targets: readonly NodeId[]): void {
    const self = idOf(at)
    const host = this.network.attach(self, `n${at}:1`)
    this.hosts[at] = host
    const signer = fakeRecordSigner(self, this.managers)
    this.drivers[at] = new DiscoveryDriver<string>(
      {
        transport: host.transport,
        clock: this.clock,
        random: this.#random,
        log: this.#log,
        isMember: (node) => !this.removed.has(node),
        signer: {
          ...signer,
          isSignedBy: (...args) => {
            this.verifications++
            return signer.isSignedBy(...args)
          },
        },
      },
      { self, epoch: this.clock.nowMs() },
    )
    host.transport.setTargets(targets.map((node) => ({ node, peerId: node, address: node })))
  }

  driver(at: number): DiscoveryDriver<string> {
    return this.drivers[at] as DiscoveryDriver<string>
  }

  /** Returns the records of the writer `of`, as the node `at` holds them. */
  valuesAt(at: number, of: number): Record<string, Json> {
    const records = this.driver(at)
      .records()
      .filter(({ node }) => node === idOf(of))
    return Object.fromEntries(records.map(({ key, value }) => [key, value]))
  }
}

test('a burst of records reaches all nodes within 100 ms, in one broadcast', async () => {
  const cluster = new Cluster(3)
  await cluster.clock.run(3000)
  let messages = 0
  cluster.hosts[2]?.transport.onPublished(recordsTopic, () => messages++)
  for (let at = 0; at < 50; at++) cluster.driver(0).publish(`task/${at}`, { state: 'running' })
  await cluster.clock.run(100)
  assert.equal(Object.keys(cluster.valuesAt(1, 0)).length, 50)
  assert.equal(messages, 1)
})

test('a watcher receives the current records, then each change once, and local ones at once', async () => {
  const cluster = new Cluster(2)
  await cluster.clock.run(1000)
  cluster.driver(0).publish('x', 1)
  const batches: string[][] = [[], []]
  for (const [at, seen] of batches.entries()) {
    cluster.driver(at).watch((records) => {
      seen.push(records.map(({ key, value }) => `${key}=${JSON.stringify(value)}`).join())
    })
  }
  assert.deepEqual(batches, [['x=1'], ['']])
  cluster.driver(0).publish('x', 2)
  assert.deepEqual(batches[0], ['x=1', 'x=2'])
  cluster.driver(0).publish('x', null)
  await cluster.clock.run(15_000)
  assert.deepEqual(batches, [
    ['x=1', 'x=2', 'x=null'],
    ['', 'x=null'],
  ])
})

test('the next broadcast reveals a lost one, which is then repaired from the writer', async () => {
  const cluster = new Cluster(3)
  await cluster.clock.run(3000)
  cluster.network.lossPercent = 100
  cluster.driver(0).publish('lost', 1)
  await cluster.clock.run(200)
  cluster.network.lossPercent = 0
  assert.deepEqual(cluster.valuesAt(1, 0), {})
  cluster.driver(0).publish('next', 2)
  await cluster.clock.run(1000)
  assert.deepEqual(cluster.valuesAt(1, 0), { lost: 1, next: 2 })
})

test('anti-entropy repairs the loss of the last broadcast', async () => {
  const cluster = new Cluster(4)
  await cluster.clock.run(3000)
  cluster.network.lossPercent = 100
  cluster.driver(0).publish('lost', 1)
  await cluster.clock.run(60_000)
  for (const at of [1, 2, 3]) assert.deepEqual(cluster.valuesAt(at, 0), { lost: 1 })
})

test('all records converge after a partition heals', async () => {
  const cluster = new Cluster(4)
  await cluster.clock.run(3000)
  cluster.network.partition([idOf(0), idOf(1)], [idOf(2), idOf(3)])
  for (const at of [0, 1, 2, 3]) {
    for (let key = 0; key < 300; key++) cluster.driver(at).publish(`k${key}`, 'v'.repeat(500))
  }
  await cluster.clock.run(5000)
  assert.deepEqual(cluster.valuesAt(0, 3), {})
  cluster.network.heal()
  await cluster.clock.run(2000)
  for (const at of [0, 1, 2, 3]) assert.equal(cluster.driver(at).records().length, 1200)
})

test('after a restart, old records stay for the grace period and then expire', async () => {
  const cluster = new Cluster(3)
  await cluster.clock.run(1000)
  cluster.driver(0).publish('adopted', 1)
  cluster.driver(0).publish('lost', 1)
  await cluster.clock.run(1000)
  cluster.driver(0).stop()
  cluster.network.crash(idOf(0), 'refused')
  await cluster.clock.run(3000)
  assert.deepEqual(cluster.valuesAt(1, 0), { adopted: 1, lost: 1 })
  cluster.start(0, [idOf(1), idOf(2)])
  cluster.driver(0).publish('adopted', 2)
  await cluster.clock.run(500)
  assert.deepEqual(cluster.valuesAt(1, 0), { adopted: 2, lost: 1 })
  await cluster.clock.run(5000)
  assert.deepEqual(cluster.valuesAt(1, 0), { adopted: 2 })
  assert.deepEqual(cluster.valuesAt(0, 0), { adopted: 2 })
})

test('drops the records of a removed node, and anti-entropy does not restore them', async () => {
  const cluster = new Cluster(3)
  await cluster.clock.run(1000)
  cluster.driver(2).publish('x', 1)
  await cluster.clock.run(1000)
  cluster.removed.add(idOf(2))
  await cluster.clock.run(1500)
  for (const at of [0, 1]) assert.deepEqual(cluster.valuesAt(at, 2), {})
  await cluster.clock.run(30_000)
  for (const at of [0, 1]) assert.deepEqual(cluster.valuesAt(at, 2), {})
})

test('two peers that disagree about a member do not sync in a loop', async () => {
  const cluster = new Cluster(2)
  await cluster.clock.run(3000)
  let requests = 0
  const { transport } = cluster.hosts[1] as MemoryHost
  const request = transport.request.bind(transport)
  transport.request = (...pending) => {
    requests++
    return request(...pending)
  }
  // Node 0 ignores the records of node 1, but node 1 accepts those of node 0.
  cluster.removed.add(idOf(1))
  cluster.driver(1).publish('x', 1)
  cluster.driver(0).publish('x', 1)
  await cluster.clock.run(60_000)
  assert.ok(requests > 0 && requests < 40, `${requests} requests in a minute`)
})

test('rejects malformed broadcasts and requests, and keeps working', async () => {
  const cluster = new Cluster(2)
  await cluster.clock.run(1000)
  const { transport } = cluster.hosts[1] as MemoryHost
  transport.publish(recordsTopic, Uint8Array.of(1, 2, 3))
  const refused = assert.rejects(
    transport.request(idOf(0), recordsProtocol, Uint8Array.of(0x7b), 1000),
  )
  await cluster.clock.run(100)
  await refused
  cluster.driver(1).publish('x', 1)
  await cluster.clock.run(100)
  assert.deepEqual(cluster.valuesAt(0, 1), { x: 1 })
})

test('a worker cannot forge or relay the records of another node', async () => {
  const cluster = new Cluster(4)
  await cluster.clock.run(1000)
  cluster.driver(3).publish('x', 1)
  const { transport } = cluster.hosts[1] as MemoryHost
  const forger = fakeRecordSigner(idOf(1), [])
  for (const epoch of [2 ** 52, cluster.clock.nowMs() + 1000]) {
    const records = [{ version: 1, key: 'x', value: 'forged' }]
    const range = { node: idOf(3), epoch, since: 0, through: 1, isComplete: true, records }
    const digest = [{ node: idOf(3), epoch, through: 1 }]
    const request = encodeSyncRequest({ groups: [], digest, ranges: [range] })
    for (const to of [0, 2, 3]) {
      const pending = transport.request(idOf(to), recordsProtocol, request, 1000)
      await cluster.clock.run(100)
      await pending
    }
    const payload = encodePublishedRecords(range)
    transport.publish(recordsTopic, Buffer.concat([forger.sign(payload), payload]))
    await cluster.clock.run(5000)
    for (const at of [0, 1, 2, 3]) assert.deepEqual(cluster.valuesAt(at, 3), { x: 1 })
  }
  cluster.driver(3).publish('x', 2)
  await cluster.clock.run(100)
  for (const at of [0, 1, 2, 3]) assert.deepEqual(cluster.valuesAt(at, 3), { x: 2 })
})

test('a manager supplies the records of a crashed writer to a restarted node', async () => {
  const cluster = new Cluster(3)
  await cluster.clock.run(1000)
  cluster.driver(2).publish('x', 1)
  await cluster.clock.run(1000)
  cluster.driver(2).stop()
  cluster.network.crash(idOf(2), 'silent')
  cluster.start(1, [idOf(0), idOf(2)])
  await cluster.clock.run(1000)
  assert.deepEqual(cluster.valuesAt(1, 2), { x: 1 })
})

test('each node verifies a change once, and none of the marks that follow it', async () => {
  const cluster = new Cluster(3)
  await cluster.clock.run(3000)
  cluster.verifications = 0
  cluster.driver(0).publish('task/1', { state: 'running' })
  await cluster.clock.run(3000)
  assert.equal(cluster.verifications, 2)
})

test("logs a member's record that is too large, and only once", async () => {
  const cluster = new Cluster(2)
  const epoch = cluster.clock.nowMs()
  await cluster.clock.run(3000)

  for (const version of [1, 2]) {
    const records = [{ version, key: 'large', value: 'x'.repeat(17 * 1024) }]
    const range = {
      node: idOf(1),
      epoch,
      since: version - 1,
      through: version,
      isComplete: false,
      records,
    }
    const payload = encodePublishedRecords(range)
    const signature = fakeRecordSigner(idOf(1), cluster.managers).sign(payload)
    cluster.hosts[1]?.transport.publish(recordsTopic, Buffer.concat([signature, payload]))
    await cluster.clock.run(100)
  }

  assert.deepEqual(cluster.valuesAt(0, 1), {})
  assert.deepEqual(cluster.warnings, [
    { node: idOf(1), reason: 'a size limit is exceeded', detail: 'large' },
  ])
})
