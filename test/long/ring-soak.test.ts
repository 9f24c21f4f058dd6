import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type Server } from 'node:http'
import { connect, type AddressInfo } from 'node:net'
import { availableParallelism } from 'node:os'
import { test } from 'node:test'
import { SeededRandom } from '../../mesh/base/random.ts'
import { probeRing } from '../../src/kernel/uring/ring-probe.ts'
import type { ListenerConfig } from '../../src/routing/route-table.ts'
import { endpointOf, tableOf, taskAt } from '../src/ingress/test-routes.ts'
import { ask, freePort, TestTasks } from '../src/ingress/test-tasks.ts'
import { sleep } from '../support/daemon.ts'
import { eventually } from '../support/eventually.ts'
import { BulkClients, type BulkFailure, type BulkTarget } from '../support/load/bulk-clients.ts'
import { IngressPair, type PairNode, type ResourceUsage } from '../support/ingress-pair.ts'
import { MachineLoad } from '../support/load/process-cost.ts'
import { RingInspector } from '../support/io/ring-inspector.ts'
import {
  runEchoClient,
  runHttpEchoClient,
  TruncatedError,
  runAbortingClient,
} from '../support/load/chaos-clients.ts'

/** Two real ingresses, each with tasks for TCP and HTTP; more comes to both than they can carry. */
const hosts = ['127.0.58.1', '127.0.58.2'] as const
const seconds = Number(process.env['MESH_RING_SECONDS'] ?? '12')
const random = new SeededRandom(Number(process.env['MESH_SEED'] ?? '1'))
const manners = { random, waitMs: 1000 }
const workers = 2
const clients = 40
const hungryClients = 16
/** Of the cores that the workers can fill. */
const busyMin = 0.75
const changePeriodMs = 300
const troublePeriodMs = 5000
/** An ingress opens some by itself: a tunnel more, a file. */
const spareDescriptors = 8
/** For a process to start and be reached by the other node, on a machine that has no time. */
const recoveryLimitMs = 60_000

interface Span {
  readonly fromMs: number
  readonly toMs: number
}

interface Services {
  readonly tcp: { readonly port: number; readonly address: string }
  readonly http: { readonly port: number; readonly address: string }
  /** Of a service that comes and goes. */
  readonly guestPort: number
  /** Whose clients always come to the other node than their task. */
  readonly hungry: { readonly port: number; readonly clients: BulkClients }
}

/** Clients one after the other in many lanes; some leave when they like. */
class Load implements AsyncDisposable {
  served = 0
  /** When those who behaved were not served to the end, and why. */
  readonly cuts: BulkFailure[] = []
  readonly #services: Services
  readonly #lanes: readonly Promise<void>[]
  #isOver = false

  constructor(services: Services) {
    this.#services = services
    this.#lanes = Array.from({ length: clients }, () => this.#lane())
  }

  async end(): Promise<void> {
    this.#isOver = true
    await Promise.all(this.#lanes)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.end()
  }

  async #lane(): Promise<void> {
    while (!this.#isOver) {
      const fromMs = performance.now()
      try {
        await this.#one()
      } catch (error) {
        if (!(error instanceof TruncatedError) && !(error instanceof Error && 'syscall' in error)) {
          if ((error as NodeJS.ErrnoException).code !== 'ECONNRESET') throw error
        }
        this.cuts.push({ fromMs, toMs: performance.now(), reason: String(error) })
      }
    }
  }

  async #one(): Promise<void> {
    const { tcp, http, guestPort } = this.#services
    const host = hosts[random.below(2)] ?? hosts[0]
    const open = (port: number) =>
      connect({ host, port, allowHalfOpen: true }).on('error', () => {})
    const way = random.below(8)
    if (way === 0) return runAbortingClient(open(guestPort), random)
    if (way === 1) return runAbortingClient(open(tcp.port), random)
    if (way === 2) return runAbortingClient(open(http.port), random, upload)
    if (way < 6) await runEchoClient(open(tcp.port), manners)
    else await runHttpEchoClient(`http://${host}:${http.port}/`, manners)
    this.served += 1
  }
}

const upload = 'POST / HTTP/1.1\r\nHost: mesh\r\nContent-Length: 1000000\r\n\r\n'

const hungryPlaces = (port: number): BulkTarget[] =>
  Array.from({ length: hungryClients }, (_, at) => ({ host: hosts[at % 2] ?? '', port }))

type Trouble = (node: PairNode, probes: RingInspector) => void

const pidOf = (node: PairNode): number => node.supervisor.pid ?? 0

interface Phase {
  readonly what: string
  readonly trouble: Trouble | null
  /** How much more a process may take than after the phase before; null: it is a new one, or was. */
  readonly growthMaxBytes: number | null
}

const kill: Trouble = (node) => void process.kill(pidOf(node), 'SIGKILL')
const phases: readonly Phase[] = [
  { what: 'ingresses are killed', trouble: kill, growthMaxBytes: null },
  { what: 'only services change', trouble: null, growthMaxBytes: null },
  { what: 'services go on changing', trouble: null, growthMaxBytes: 32 * 2 ** 20 },
  {
    what: 'workers die',
    trouble: (node, probes) => probes.crashWorker(pidOf(node)),
    // A new thread does not take the very memory that a dead one gave back.
    growthMaxBytes: 64 * 2 ** 20,
  },
]

interface Life {
  readonly told: string
  readonly unexplained: readonly BulkFailure[]
  readonly effort: Effort
}

/** Who used how many cores meanwhile. */
interface Effort {
  readonly ingresses: number
  /** With their tasks: all that this process does. */
  readonly clients: number
  readonly machine: number
}

class Scene {
  readonly #pair: IngressPair
  readonly #probes: RingInspector
  readonly #services: Services
  /** That were ever seen in use by one worker. */
  mostSlabs = 0

  constructor(pair: IngressPair, probes: RingInspector, services: Services) {
    this.#pair = pair
    this.#probes = probes
    this.#services = services
  }

  /** Under load, with a trouble every few seconds: what it was, and whom nothing explains. */
  async live(trouble: Trouble | null): Promise<Life> {
    const { hungry } = this.#services
    await using load = new Load(this.#services)
    hungry.clients.startClients(hungryPlaces(hungry.port))
    const effortSoFar = this.#measure()
    const troubles = await this.#meet(trouble)
    const effort = effortSoFar()
    const [meal] = await Promise.all([hungry.clients.stopClients(), load.end()])
    const cuts = [...load.cuts, ...meal.failures]
    const unexplained = cuts.filter(
      (cut) => !troubles.some(({ fromMs, toMs }) => cut.fromMs < toMs && cut.toMs > fromMs),
    )
    const took = troubles.map(
      ({ fromMs, toMs }) => `, well again after ${Math.round(toMs - fromMs)} ms`,
    )
    const served = `${load.served} served and ${Math.round(meal.receivedBytes / 1e6)} MB`
    return { told: `${served}, ${cuts.length} cut${took.join('')}`, unexplained, effort }
  }

  async #meet(trouble: Trouble | null): Promise<Span[]> {
    const troubles: Span[] = []
    const startedMs = performance.now()
    let nextMs = startedMs + 1000
    while (performance.now() - startedMs < (seconds * 1000) / phases.length) {
      await sleep(changePeriodMs)
      this.#change()
      if (trouble === null || performance.now() < nextMs) continue
      const fromMs = performance.now()
      trouble(this.#pair.nodes[random.below(2)] ?? this.#pair.nodes[0], this.#probes)
      await sleep(changePeriodMs)
      await this.#isWell()
      troubles.push({ fromMs, toMs: performance.now() })
      nextMs = fromMs + troublePeriodMs
    }
    return troubles
  }

  #measure(): () => Effort {
    const machine = new MachineLoad()
    const own = process.cpuUsage()
    const workedSeconds = this.#pair.totalCpuSeconds()
    return () => {
      const { user, system } = process.cpuUsage(own)
      const { seconds, busyCores } = machine
      return {
        ingresses: (this.#pair.totalCpuSeconds() - workedSeconds) / seconds,
        clients: (user + system) / 1e6 / seconds,
        machine: busyCores,
      }
    }
  }

  /** Once nobody is there any more: no slab is in use, and this is what it takes. */
  async rest(): Promise<ResourceUsage[]> {
    this.#route(this.#pair.nodes, true)
    await this.#isWell()
    await eventually(() => assert.deepEqual(new Set(this.#slabs().flat()), new Set([0])))
    return this.#pair.resourceUsage()
  }

  #slabs(): number[][] {
    return this.#pair.nodes.map((node) => this.#probes.slabsInUse(pidOf(node)))
  }

  /** All workers are there, and whoever comes to any of them is served. */
  #isWell(): Promise<void> {
    return eventually(async () => {
      const found = this.#slabs().map((each) => each.length)
      assert.deepEqual(found, [workers, workers])
      const { port } = this.#services.tcp
      const asked = Array.from({ length: 16 }, (_, at) =>
        ask(connect({ host: hosts[at % 2] ?? '', port, allowHalfOpen: true }), 'well?'),
      )
      assert.deepEqual(new Set(await Promise.all(asked)), new Set(['well?']))
    }, recoveryLimitMs)
  }

  #change(): void {
    this.mostSlabs = Math.max(this.mostSlabs, ...this.#slabs().flat())
    const { nodes } = this.#pair
    const some = nodes.filter(() => random.below(2) === 0)
    this.#route(some.length > 0 ? some : nodes, random.below(2) === 0)
  }

  /** Tells both nodes of tasks on these, and of the guest or not. */
  #route(on: readonly PairNode[], hasGuest: boolean): void {
    const { tcp, http, guestPort, hungry } = this.#services
    const localTasks = [
      taskAt('tcp', tcp.address),
      taskAt('http', http.address),
      taskAt('hungry', hungry.clients.address),
    ]
    for (const { identity, peer, supervisor } of this.#pair.nodes) {
      const afar = { port: hungry.port, endpoints: [endpointOf('hungry', peer.node)] }
      const listenerOf = (protocol: 'tcp' | 'http', port: number): readonly ListenerConfig[] => {
        const endpoints = on.map((node) => endpointOf(protocol, node.identity.nodeId))
        return tableOf(identity.nodeId, { port, endpoints, options: { protocol } }).listeners
      }
      supervisor.setRoutes({
        ...tableOf(identity.nodeId, { port: tcp.port, peers: [peer], localTasks }),
        listeners: [
          ...listenerOf('tcp', tcp.port),
          ...listenerOf('http', http.port),
          ...tableOf(identity.nodeId, afar).listeners,
          ...(hasGuest ? listenerOf('tcp', guestPort) : []),
        ],
      })
    }
  }
}

const describeEffort = ({ ingresses, clients, machine }: Effort): string =>
  `the ingresses used ${ingresses.toFixed(2)} cores, clients and tasks ${clients.toFixed(2)}, ` +
  `the whole machine ${machine.toFixed(2)} of ${availableParallelism()}`

/** It is the ingresses that could not do more, not those who ask them. */
function assertSaturated(effort: Effort): void {
  const usable = Math.min(availableParallelism(), hosts.length * workers)
  assert.ok(effort.machine >= busyMin * usable, describeEffort(effort))
  assert.ok(effort.ingresses > effort.clients, describeEffort(effort))
}

function assertKept(
  before: readonly ResourceUsage[],
  after: readonly ResourceUsage[],
  growthMaxBytes: number,
): void {
  after.forEach(({ rssBytes, descriptors }, at) => {
    assert.ok(descriptors <= (before[at]?.descriptors ?? 0) + spareDescriptors)
    assert.ok(rssBytes <= (before[at]?.rssBytes ?? 0) + growthMaxBytes)
  })
}

/** Echoes that stand for the tasks of both nodes. */
async function serve(tasks: TestTasks, web: Server, clients: BulkClients): Promise<Services> {
  await once(web.listen(0, '127.0.0.1'), 'listening')
  const address = `127.0.0.1:${(web.address() as AddressInfo).port}`
  return {
    tcp: { port: await freePort(), address: await tasks.echo() },
    http: { port: await freePort(), address },
    guestPort: await freePort(),
    hungry: { port: await freePort(), clients },
  }
}

test(
  `whatever happens to an ingress on the ring in ${seconds} s, it loses and keeps nothing`,
  { skip: probeRing() ?? false },
  async (t) => {
    using probes = new RingInspector()
    await using pair = await IngressPair.start(hosts, { engine: 'io_uring', workers })
    const tasks = new TestTasks()
    const web = createServer((asked, answer) => void asked.pipe(answer))
    t.after(() => {
      tasks.close()
      web.close()
      web.closeAllConnections()
    })
    await using hungry = await BulkClients.start()
    const scene = new Scene(pair, probes, await serve(tasks, web, hungry))
    await scene.rest()
    let before: ResourceUsage[] = []
    for (const { what, trouble, growthMaxBytes } of phases) {
      const { told, unexplained, effort } = await scene.live(trouble)
      web.closeAllConnections()
      const after = await scene.rest()
      t.diagnostic(`${what}: ${told}; then ${JSON.stringify(after)}`)
      t.diagnostic(`${what}: ${describeEffort(effort)}`)
      assert.deepEqual(unexplained, [], what)
      // Who was killed does nothing until it is back.
      if (trouble === null) assertSaturated(effort)
      if (growthMaxBytes !== null) assertKept(before, after, growthMaxBytes)
      before = after
    }
    t.diagnostic(`a worker had up to ${scene.mostSlabs} slabs in use`)
    assert.ok(scene.mostSlabs > 0, 'nobody saw a slab in use')
  },
)
