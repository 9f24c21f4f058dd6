/**
 * Stress test of the libp2p transport, with many nodes in one process. All join at once, a third
 * restart at once, and connections are cut at random. After each phase they must reconnect and
 * gossip again, without leaking sockets, streams or memory.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom, shuffled } from '#mesh/base/random.ts'
import type { NodeIdentity } from '#mesh/identity/node-identity.ts'
import { DiscoveryDriver } from '#mesh/node/gossip/discovery-driver.ts'
import { createRecordSigner } from '#mesh/node/gossip/record-signer.ts'
import { Libp2pTransport } from '#mesh/transport/libp2p/libp2p-transport.ts'
import type { DialTarget } from '#mesh/transport/transport.ts'
import { recordsTopic } from '#mesh/wire/discovery-message.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { systemRandom } from '#platform/runtime/system-random.ts'
import { TestCluster } from '../mesh/identity/test-cluster.ts'

const count = Number(process.env['MESH_STRESS_NODES'] ?? '12')
const cutSeconds = Number(process.env['MESH_STRESS_SECONDS'] ?? '60')
const recoveryMs = 10_000
/** Grows quadratically, because this process performs a handshake for each pair of nodes. */
const timeoutMs = Math.max(30_000, count ** 2 * 40)
/** One node restarts every few seconds. */
const cutsPerRestart = count
/**
 * One in each direction for gossipsub and the two record protocols, doubled for streams in
 * transition.
 */
const streamsPerConnection = 12
const host = '127.0.52.99'
const firstPort = 21_000

/** Returns the heap size after a garbage collection. */
function heapBytes(): number {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  collect()
  return process.memoryUsage().heapUsed
}

/**
 * Monotonic time minus the time spent waiting for a CPU, so that a busy machine does not fail the
 * test.
 */
function scheduledMs(): number {
  const [, waitedNs] = readFileSync('/proc/self/schedstat', 'utf8').split(' ')
  return performance.now() - Number(waitedNs) / 1e6
}

async function eventually(what: string, check: () => boolean): Promise<void> {
  const deadlineMs = scheduledMs() + timeoutMs
  while (!check()) {
    assert.ok(scheduledMs() < deadlineMs, `not within ${timeoutMs} ms: ${what}`)
    await sleep(100)
  }
}

const sockets = (): number =>
  process.getActiveResourcesInfo().filter((name) => name.includes('TCPSocketWrap')).length

/** Fully connected nodes, each on its own port. */
class StressCluster implements AsyncDisposable {
  readonly #identities: readonly NodeIdentity[]
  readonly #targets: readonly DialTarget[]
  readonly #members: Parameters<typeof createRecordSigner>[1]['members']
  readonly #transports: Libp2pTransport[] = []
  readonly #drivers: DiscoveryDriver<string>[] = []
  /** Pairs whose connection is being refused. */
  readonly #cut = new Set<string>()
  #round = 0

  constructor(identities: readonly NodeIdentity[]) {
    this.#identities = identities
    this.#members = identities.map(({ nodeId, peerId, role }) => ({ node: nodeId, peerId, role }))
    this.#targets = identities.map(({ nodeId, peerId }, at) => {
      return { node: nodeId, peerId, address: `${host}:${firstPort + at}` }
    })
  }

  get size(): number {
    return this.#identities.length
  }

  async start(at: number): Promise<void> {
    const identity = this.#identities[at] as NodeIdentity
    const transport = await Libp2pTransport.create(
      {
        identity,
        listen: { host, port: firstPort + at },
        topics: [recordsTopic],
        isMember: ({ nodeId }) => !this.#cut.has(`${identity.nodeId} ${nodeId}`),
      },
      { clock: systemClock, random: systemRandom, log: silentLog },
    )
    const deps = { transport, clock: systemClock, random: systemRandom, log: silentLog }
    this.#transports[at] = transport
    this.#drivers[at] = new DiscoveryDriver<string>(
      {
        ...deps,
        isMember: () => true,
        signer: createRecordSigner(identity, { members: this.#members }),
      },
      { self: identity.nodeId, epoch: Date.now() },
    )
    await transport.start()
    transport.setTargets(this.#targets)
  }

  async stop(at: number): Promise<void> {
    this.#drivers[at]?.stop()
    await this.#transports[at]?.stop()
  }

  /** The total over all nodes. */
  get streams(): number {
    return this.#transports.reduce((sum, transport) => sum + transport.streamCount, 0)
  }

  /** Breaks the connection between two nodes once. */
  cut(one: number, other: number): void {
    const peer = this.#identities[other]?.nodeId
    const pair = `${this.#identities[one]?.nodeId} ${peer}`
    this.#cut.add(pair)
    this.#transports[one]?.recheckPeers()
    this.#cut.delete(pair)
  }

  /**
   * Waits until all nodes are connected and a new record of each has reached all. Returns the time
   * taken.
   */
  async waitForConvergence(what: string): Promise<number> {
    const startedMs = scheduledMs()
    const round = ++this.#round
    await eventually(`${what}: all are connected`, () =>
      this.#transports.every((transport) => transport.connected().length === this.size - 1),
    )
    for (const driver of this.#drivers) driver.publish('round', round)
    await eventually(`${what}: all records arrived`, () =>
      this.#drivers.every((driver) => {
        const current = driver
          .records()
          .filter(({ key, value }) => key === 'round' && value === round)
        return current.length === this.size
      }),
    )
    return Math.round(scheduledMs() - startedMs)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#identities.map((_, at) => this.stop(at)))
  }
}

const random = new SeededRandom(Number(process.env['MESH_SEED'] ?? '7'))
const cluster = new TestCluster()
const identities: NodeIdentity[] = []
while (identities.length < count) identities.push(await cluster.member())
await using mesh = new StressCluster(identities)
const all = identities.map((_, at) => at)
const report = (what: string, ms: number): void => console.log(`${what}: converged after ${ms} ms`)

await Promise.all(all.map((at) => mesh.start(at)))
report('all joined at once', await mesh.waitForConvergence('a start'))
const heapBefore = heapBytes()

const third = shuffled(all, random).slice(0, Math.floor(count / 3))
await Promise.all(third.map((at) => mesh.stop(at)))
await Promise.all(third.map((at) => mesh.start(at)))
report('a third restarted at once', await mesh.waitForConvergence('a restart'))

const untilMs = performance.now() + cutSeconds * 1000
let cuts = 0
let restarts = 0
for (; performance.now() < untilMs; cuts++) {
  const [one = 0, other = 1] = shuffled(all, random)
  mesh.cut(one, other)
  await sleep(2000 / count)
  if (cuts % cutsPerRestart !== 0) continue
  await mesh.stop(one)
  await mesh.start(one)
  restarts++
}
const churn = `${cuts} connections cut and ${restarts} nodes restarted in ${cutSeconds} s`
const recoveredMs = await mesh.waitForConvergence('the churn')
report(churn, recoveredMs)
assert.ok(recoveredMs <= recoveryMs, `${recoveredMs} ms`)

// A pair has at most two connections, if both nodes dialed at once.
await sleep(1000)
const open = sockets()
const pairs = count * (count - 1)
console.log(`${open} ends of connections for ${pairs / 2} pairs of nodes`)
assert.ok(open >= pairs && open <= 2 * pairs, `${open}`)
console.log(`${mesh.streams} ends of streams`)
assert.ok(mesh.streams <= open * streamsPerConnection, `${mesh.streams}`)
const grownBytes = heapBytes() - heapBefore
console.log(`the heap grew by ${Math.round(grownBytes / 1024)} KiB`)
assert.ok(grownBytes < 16_000_000 + heapBefore / 2, `${grownBytes} bytes`)
