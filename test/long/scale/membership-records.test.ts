import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { DiscoveryOptions } from '#mesh/discovery/limits.ts'
import { DiscoveryDriver } from '#mesh/node/gossip/discovery-driver.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'
import { MemoryNetwork } from '#test/support/fakes/memory-network.ts'
import { fakeRecordSigner } from '#test/support/fakes/record-signer.ts'

interface RecordClusterOptions {
  readonly nodes: number
  readonly seed: number
  readonly lossPercent: number
  readonly discovery?: Partial<DiscoveryOptions>
}

const name = (id: NodeId, at: number): string => `task/${id.slice(0, 6)}-${at}`

/** Runs a `DiscoveryDriver<string>` for each node, on a network that loses some broadcasts. */
class RecordCluster {
  readonly clock = new FakeClock(settleMicrotasks)
  readonly network: MemoryNetwork
  readonly ids: readonly NodeId[]
  /** The longest anti-entropy request or response, in bytes. */
  maxFrameBytes = 0
  syncBytes = 0
  readonly #drivers = new Map<NodeId, DiscoveryDriver<string>>()
  readonly #random: SeededRandom
  readonly #options: RecordClusterOptions

  constructor(options: RecordClusterOptions) {
    const { nodes, seed, lossPercent } = options
    this.#options = options
    this.#random = new SeededRandom(seed)
    const random = this.#random
    // Only broadcasts are lost. See `MemoryNetwork`.
    this.network = new MemoryNetwork({ clock: this.clock, random, lossPercent, delayMs: 2 })
    this.ids = Array.from({ length: nodes }, (_, at) => nodeId(`node${at}`.padEnd(25, 'x')))
    for (const id of this.ids) this.start(id)
  }

  driver(id: NodeId): DiscoveryDriver<string> {
    return this.#drivers.get(id) as DiscoveryDriver<string>
  }

  /** Starts or restarts a node. Records are never saved, so it starts empty. */
  start(id: NodeId): void {
    this.#drivers.get(id)?.stop()
    const { transport } = this.network.attach(id, `${id}:1`)
    const count = (frame: Uint8Array): Uint8Array => {
      this.maxFrameBytes = Math.max(this.maxFrameBytes, frame.length)
      this.syncBytes += frame.length
      return frame
    }
    const { discovery } = this.#options
    const driver = new DiscoveryDriver<string>(
      {
        transport: Object.assign(Object.create(transport) as typeof transport, {
          request: async (to: NodeId, protocol: string, frame: Uint8Array, timeoutMs: number) =>
            count(await transport.request(to, protocol, count(frame), timeoutMs)),
          onRequest: transport.onRequest.bind(transport),
          onPublished: transport.onPublished.bind(transport),
          publish: transport.publish.bind(transport),
          connected: transport.connected.bind(transport),
          onConnection: transport.onConnection.bind(transport),
        }),
        clock: this.clock,
        random: this.#random,
        log: silentLog,
        isMember: () => true,
        signer: fakeRecordSigner(id, this.ids.slice(0, 3)),
      },
      { self: id, epoch: this.clock.nowMs(), ...(discovery !== undefined && { discovery }) },
    )
    this.#drivers.set(id, driver)
    transport.setTargets(this.ids.map((node) => ({ node, peerId: node, address: node })))
  }

  /** Publishes `records` records on each node, in four bursts. */
  async publishAll(records: number, overMs: number): Promise<void> {
    const bursts = 4
    const value = { state: 'running', serving: true, targets: { '80': '127.0.0.1:49152' } }
    for (let burst = 0; burst < bursts; burst++) {
      for (const [id, driver] of this.#drivers) {
        for (let at = burst; at < records; at += bursts) {
          driver.publish(name(id, at), { ...value, generation: at })
        }
      }
      await this.clock.run(overMs / bursts)
    }
  }

  /** Returns a text that is equal on nodes that hold the same record versions. */
  fingerprintOf(id: NodeId): string {
    return this.driver(id)
      .records()
      .map(({ node, epoch, version, key }) => `${node} ${epoch} ${version} ${key}`)
      .toSorted()
      .join('\n')
  }

  countDiverged(): number {
    const [first] = this.ids
    const expected = this.fingerprintOf(first as NodeId)
    return this.ids.filter((id) => this.fingerprintOf(id) !== expected).length
  }

  count(id: NodeId): number {
    return this.driver(id).records().length
  }
}

test('10,000 records of 100 nodes converge within 3 s of the last change', async (t) => {
  const cluster = new RecordCluster({ nodes: 100, seed: 1, lossPercent: 2 })
  await cluster.clock.run(3000)
  await cluster.publishAll(100, 800)
  await cluster.clock.run(3000)
  for (const id of cluster.ids) assert.equal(cluster.count(id), 10_000)
  assert.equal(cluster.countDiverged(), 0)

  // A restarted node receives all records, in responses of limited size.
  cluster.maxFrameBytes = 0
  const returned = cluster.ids[42] as NodeId
  cluster.start(returned)
  await cluster.clock.run(3000)
  assert.equal(cluster.count(returned), 9900)
  assert.ok(cluster.maxFrameBytes < 1_200_000, `${cluster.maxFrameBytes} bytes`)
  t.diagnostic(`longest anti-entropy frame: ${cluster.maxFrameBytes} bytes`)

  // When all nodes agree, anti-entropy costs only a summary.
  await cluster.clock.run(10_000)
  cluster.syncBytes = 0
  await cluster.clock.run(10_000)
  const perNode = cluster.syncBytes / 100 / 10
  t.diagnostic(`idle anti-entropy costs ${perNode.toFixed(0)} bytes per second and node`)
  assert.ok(perNode < 300, `${perNode} B/s`)
})

test('a node converges after a partition that outlasts the tombstones', async () => {
  const cluster = new RecordCluster({
    nodes: 6,
    seed: 2,
    lossPercent: 0,
    discovery: { tombstoneMs: 5000 },
  })
  await cluster.clock.run(3000)
  await cluster.publishAll(20, 400)
  await cluster.clock.run(2000)
  const [away, ...others] = cluster.ids
  assert.ok(away !== undefined)
  cluster.network.partition([away], others)
  for (const id of others) {
    for (let at = 0; at < 10; at++) cluster.driver(id).publish(name(id, at), null)
  }
  cluster.driver(away).publish('task/new', { state: 'running' })
  await cluster.clock.run(60_000)
  assert.equal(cluster.count(away), 121, 'the partitioned node still has the deleted records')
  cluster.network.heal()
  await cluster.clock.run(3000)
  assert.equal(cluster.countDiverged(), 0)
  assert.equal(cluster.count(away), 5 * 10 + 21)
})
