/**
 * libp2p under stress: many nodes in one process on loopback join at once, a third of them restarts
 * at once, connections are cut at random; then all must be connected and gossiping again soon, and
 * nothing may have leaked.
 */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { silentLog } from '../../mesh/base/log.ts'
import { SeededRandom, shuffled } from '../../mesh/base/random.ts'
import type { NodeIdentity } from '../../mesh/identity/node-identity.ts'
import { DiscoveryDriver } from '../../mesh/node/gossip/discovery-driver.ts'
import { createRecordSigner } from '../../mesh/node/gossip/record-signer.ts'
import { Libp2pTransport } from '../../mesh/transport/libp2p/libp2p-transport.ts'
import type { DialTarget } from '../../mesh/transport/transport.ts'
import { recordsTopic } from '../../mesh/wire/discovery-message.ts'
import { systemClock } from '../../src/runtime/system-clock.ts'
import { systemRandom } from '../../src/runtime/system-random.ts'
import { TestCluster } from '../mesh/identity/test-cluster.ts'

const count = Number(process.env['MESH_STRESS_NODES'] ?? '12')
const cutSeconds = Number(process.env['MESH_STRESS_SECONDS'] ?? '60')
const recoveryMs = 10_000
/** Each two nodes shake hands, and all of them in this one process. */
const patienceMs = Math.max(30_000, count ** 2 * 40)
/** Every few seconds, again and again. */
const cutsPerRestart = count
/** One each way for the gossip and the two protocols of records; as many may come and go. */
const streamsPerConnection = 12
const host = '127.0.52.99'
const firstPort = 21_000

/** What a comparison of two moments needs: the heap without garbage. */
function heapBytes(): number {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  collect()
  return process.memoryUsage().heapUsed
}

/** Time without that for which others held the processor: they make this slower, not wrong. */
function ownMs(): number {
  const [, waitedNs] = readFileSync('/proc/self/schedstat', 'utf8').split(' ')
  return performance.now() - Number(waitedNs) / 1e6
}

async function eventually(what: string, check: () => boolean): Promise<void> {
  const deadlineMs = ownMs() + patienceMs
  while (!check()) {
    assert.ok(ownMs() < deadlineMs, `not within ${patienceMs} ms: ${what}`)
    await sleep(100)
  }
}

const sockets = (): number =>
  process.getActiveResourcesInfo().filter((name) => name.includes('TCPSocketWrap')).length

/** Nodes that know one another, on a port each. */
class Swarm implements AsyncDisposable {
  readonly #identities: readonly NodeIdentity[]
  readonly #targets: readonly DialTarget[]
  readonly #members: Parameters<typeof createRecordSigner>[1]['members']
  readonly #transports: Libp2pTransport[] = []
  readonly #drivers: DiscoveryDriver[] = []
  /** Pairs that may not be connected just now. */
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
    this.#drivers[at] = new DiscoveryDriver(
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

  /** Of all nodes together. */
  get streams(): number {
    return this.#transports.reduce((sum, transport) => sum + transport.streamCount, 0)
  }

  /** Breaks the connection of two nodes, as if somebody had pulled the cable for a moment. */
  cut(one: number, other: number): void {
    const peer = this.#identities[other]?.nodeId
    const pair = `${this.#identities[one]?.nodeId} ${peer}`
    this.#cut.add(pair)
    this.#transports[one]?.recheckPeers()
    this.#cut.delete(pair)
  }

  /** All are connected to all, and what each says now reaches each; answers how long that took. */
  async isWhole(what: string): Promise<number> {
    const startedMs = ownMs()
    const word = ++this.#round
    await eventually(`${what}: all are connected`, () =>
      this.#transports.every((transport) => transport.connected().length === this.size - 1),
    )
    for (const driver of this.#drivers) driver.publish('word', word)
    await eventually(`${what}: all hear of all`, () =>
      this.#drivers.every((driver) => {
        const heard = driver.records().filter(({ key, value }) => key === 'word' && value === word)
        return heard.length === this.size
      }),
    )
    return Math.round(ownMs() - startedMs)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#identities.map((_, at) => this.stop(at)))
  }
}

const random = new SeededRandom(Number(process.env['MESH_SEED'] ?? '7'))
const cluster = new TestCluster()
const identities: NodeIdentity[] = []
while (identities.length < count) identities.push(await cluster.member())
await using swarm = new Swarm(identities)
const all = identities.map((_, at) => at)
const say = (what: string, ms: number): void => console.log(`${what}: whole after ${ms} ms`)

await Promise.all(all.map((at) => swarm.start(at)))
say('all joined at once', await swarm.isWhole('a start'))
const heapBefore = heapBytes()

const third = shuffled(all, random).slice(0, Math.floor(count / 3))
await Promise.all(third.map((at) => swarm.stop(at)))
await Promise.all(third.map((at) => swarm.start(at)))
say('a third restarted at once', await swarm.isWhole('a restart'))

const untilMs = performance.now() + cutSeconds * 1000
let cuts = 0
let restarts = 0
for (; performance.now() < untilMs; cuts++) {
  const [one = 0, other = 1] = shuffled(all, random)
  swarm.cut(one, other)
  await sleep(2000 / count)
  if (cuts % cutsPerRestart !== 0) continue
  await swarm.stop(one)
  await swarm.start(one)
  restarts++
}
const churn = `${cuts} connections cut and ${restarts} nodes restarted in ${cutSeconds} s`
const recoveredMs = await swarm.isWhole('the churn')
say(churn, recoveredMs)
assert.ok(recoveredMs <= recoveryMs, `${recoveredMs} ms`)

// Two nodes that dial each other at once have two connections; never more.
await sleep(1000)
const open = sockets()
const pairs = count * (count - 1)
console.log(`${open} ends of connections for ${pairs / 2} pairs of nodes`)
assert.ok(open >= pairs && open <= 2 * pairs, `${open}`)
console.log(`${swarm.streams} ends of streams`)
assert.ok(swarm.streams <= open * streamsPerConnection, `${swarm.streams}`)
const grownBytes = heapBytes() - heapBefore
console.log(`the heap grew by ${Math.round(grownBytes / 1024)} KiB`)
assert.ok(grownBytes < 16_000_000 + heapBefore / 2, `${grownBytes} bytes`)
