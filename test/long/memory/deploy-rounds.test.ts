// Compares what the processes of a node hold after many rounds of deploy, update and remove with what
// they held after few. `MESH_HEAP_SNAPSHOTS=FOLDER` also saves their heaps at both times.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect } from 'node:net'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { DaemonCluster, sleep, type Daemon } from '#test/support/daemon.ts'
import { LanEngine } from '#test/support/docker/lan-engine.ts'
import { SwarmApi } from '#test/support/docker/swarm-api.ts'
import { swarmUnavailable } from '#test/support/docker/swarm-engines.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { ok } from '#test/support/meshctl.ts'
import { NamespaceSockets } from '#test/support/namespace-sockets.ts'
import { Lan, type LanHost } from '#test/support/namespaces.ts'
import { edgePort, runRound, type RoundTarget } from './deploy-round.ts'
import {
  countKernelObjects,
  maxLogBytes,
  UsageMeter,
  type Figures,
  type Usage,
} from './node-usage.ts'

const rounds = Number(process.env['MESH_DEPLOY_ROUNDS'] ?? 300)
/**
 * The pause before each measurement. Gossip remembers messages for two minutes, so after a shorter
 * pause the heap also depends on the rate of the rounds.
 */
const restMs = 1000 * Number(process.env['MESH_DEPLOY_REST_SECONDS'] ?? 5)

const maxDaemonHeapRatio = 1.1
const mib = 2 ** 20
/** The growth that is tolerated for any number of rounds. */
const slack: Readonly<Record<Exclude<keyof Usage, 'residentBytes'>, number>> = {
  // Mostly compiled code.
  heapBytes: 4 * mib,
  codeBytes: 4 * mib,
  // The Raft log between two snapshots.
  bufferBytes: 3 * mib,
  // Connection pools.
  descriptors: 8,
  logBytes: maxLogBytes,
  otherBytes: mib / 16,
  otherFiles: 2,
}

test(`${rounds} rounds on a manager and a worker hold no more than 100`, async (t) => {
  await using cluster = new DaemonCluster()
  const meter = new UsageMeter(join(cluster.dir, 'probe'))
  const manager = await cluster.startNode('manager', { prefix: meter.prefix })
  await cluster.startNode('worker', { prefix: meter.prefix })
  const soak = await Soak.start(manager, 10, {
    hasContainers: false,
    replicas: 2,
    async connect(port) {
      const socket = connect({ host: manager.address, port })
      await once(socket, 'connect')
      return socket
    },
  })
  await soak.runTo(100)
  const before = await meter.measure(cluster.daemons)
  await soak.runTo(rounds)
  const after = await meter.measure(cluster.daemons)
  assertNoGrowth(t, before, after)
  for (const { pid } of cluster.daemons) {
    const heapOf = ({ heapBytes }: Usage): number =>
      Object.entries(heapBytes).find(([name]) => name.includes(` ${pid},`))?.[1] ?? Number.NaN
    const ratio = heapOf(after) / heapOf(before)
    t.diagnostic(`the heap of daemon ${pid} is ${ratio.toFixed(3)} of that after 100 rounds`)
    assert.ok(ratio <= maxDaemonHeapRatio, `the heap of a daemon grew by a factor of ${ratio}`)
  }
})

/** A round with containers takes ten times as long. */
const engineRounds = Math.ceil(rounds / 10)

test(
  `${engineRounds} rounds on a Docker engine hold no more than 8, and leave no rules`,
  { skip: swarmUnavailable() ?? false },
  async (t) => {
    const net = '198.18.93'
    await using scope = new AsyncDisposableStack()
    const lan = scope.use(new Lan('rounds', [[`${net}.1`], [`${net}.2`]]))
    const [host, outside] = lan.hosts as [LanHost, LanHost]
    const cluster = scope.use(new DaemonCluster(net))
    const engine = new LanEngine({ name: 'n1', host, dir: join(cluster.dir, 'e'), flags: [] })
    scope.defer(() => engine.stop())
    await engine.start()
    const meter = new UsageMeter(join(cluster.dir, 'probe'))
    const manager = await cluster.startNode('manager', {
      runtime: 'docker',
      dockerSocket: engine.socket,
      prefix: [...host.prefix, ...meter.prefix],
      flags: ['--ingress-user', 'root'],
    })
    scope.defer(() => manager.stop())
    const sockets = scope.use(new NamespaceSockets(outside.prefix))
    const soak = await Soak.start(manager, 4, {
      hasContainers: true,
      replicas: 1,
      connect: (port) => sockets.connect({ from: `${net}.2`, host: manager.address, port }),
    })
    const countObjects = async (): Promise<Figures> => {
      assert.equal(await engine.docker('ps', '-aq'), '')
      assert.doesNotMatch(await engine.docker('network', 'ls'), /round-/)
      return countKernelObjects(engine.prefix)
    }
    await soak.runTo(8)
    const objects = await eventually(countObjects)
    const before = await meter.measure([manager])
    await soak.runTo(engineRounds)
    await eventually(async () => assert.deepEqual(await countObjects(), objects), 120_000, 1000)
    t.diagnostic(`both times: ${JSON.stringify(objects)}`)
    assertNoGrowth(t, before, await meter.measure([manager]))
  },
)

/** Runs rounds on a cluster, several at a time. */
class Soak {
  readonly #target: RoundTarget
  readonly #concurrency: number
  #next = 0

  private constructor(target: RoundTarget, concurrency: number) {
    this.#target = target
    this.#concurrency = concurrency
  }

  static async start(
    manager: Daemon,
    concurrency: number,
    target: Omit<RoundTarget, 'api'>,
  ): Promise<Soak> {
    await ok(
      manager,
      'edge',
      'update',
      `--entrypoint-add=web=${edgePort},websecure=${edgePort + 1}`,
    )
    await ok(manager, 'edge', 'enable')
    return new Soak({ ...target, api: new SwarmApi(manager.socketPath) }, concurrency)
  }

  /** Resolves when that many rounds have run in all, and the cluster has rested. */
  async runTo(total: number): Promise<void> {
    const work = async (): Promise<void> => {
      while (this.#next < total) await runRound(this.#target, this.#next++)
    }
    await Promise.all(Array.from({ length: this.#concurrency }, work))
    const hasNoTasks = async (): Promise<boolean> =>
      (await this.#target.api.call('GET', '/tasks')).trim() === '[]'
    await waitFor('all tasks are gone', hasNoTasks)
    await sleep(restMs)
  }
}

function assertNoGrowth(t: TestContext, before: Usage, after: Usage): void {
  const excess: string[] = []
  for (const kind of Object.keys(before) as (keyof Usage)[]) {
    assert.deepEqual(
      Object.keys(after[kind]),
      Object.keys(before[kind]),
      'the processes are the same',
    )
    for (const [name, first] of Object.entries(before[kind])) {
      const last = after[kind][name] ?? Number.NaN
      const line = `${kind} of ${name}: ${first} → ${last}`
      t.diagnostic(line)
      if (kind !== 'residentBytes' && !(last - first <= slack[kind])) excess.push(line)
    }
  }
  assert.deepEqual(excess, [])
}
