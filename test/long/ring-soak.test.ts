import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type Server } from 'node:http'
import { connect, type AddressInfo } from 'node:net'
import { availableParallelism } from 'node:os'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import type { ListenerConfig } from '#wire/tables/route-table.ts'
import { endpointOf, buildTable, taskAt } from '../src/ingress/test-routes.ts'
import { roundTrip, freePort, TestTasks } from '../src/ingress/test-tasks.ts'
import { sleep } from '../support/daemon.ts'
import { eventually } from '../support/eventually.ts'
import { IngressPair, type PairNode, type ResourceUsage } from '../support/ingress-pair.ts'
import { RingInspector } from '../support/io/ring-inspector.ts'
import { BulkClients, type BulkFailure, type BulkTarget } from '../support/load/bulk-clients.ts'
import {
  runAbortingClient,
  runEchoClient,
  runHttpEchoClient,
  TruncatedError,
} from '../support/load/chaos-clients.ts'
import { MachineLoad } from '../support/load/process-cost.ts'
import { testEngine } from '#test/support/io/test-loop.ts'

// Overloads two real ingress processes with TCP and HTTP clients while routes change and processes
// and workers crash. Only a crash may fail a client, and nothing may leak.
const hosts = ['127.0.58.1', '127.0.58.2'] as const
const seconds = Number(process.env['MESH_RING_SECONDS'] ?? '12')
const random = new SeededRandom(Number(process.env['MESH_SEED'] ?? '1'))
const clientOptions = { random, waitMs: 1000 }
const workers = 2
const clients = 40
const bulkClientCount = 16
/** The fraction of the usable cores that must be busy. */
const minBusyFraction = 0.75
const changePeriodMs = 300
const faultPeriodMs = 5000
/** An ingress may open a few more by itself, such as a second tunnel or a file. */
const spareDescriptors = 8
/** For a process to restart and be reached by the other node on an overloaded machine. */
const recoveryLimitMs = 60_000

interface Span {
  readonly fromMs: number
  readonly toMs: number
}

interface Services {
  readonly tcp: { readonly port: number; readonly address: string }
  readonly http: { readonly port: number; readonly address: string }
  /** The port of a service that is added and removed. */
  readonly transientPort: number
  /** A service whose clients are always routed through the tunnel. */
  readonly bulk: { readonly port: number; readonly clients: BulkClients }
}

/** Runs many concurrent sequences of clients, some of which abort at random. */
class ClientLoad implements AsyncDisposable {
  served = 0
  /** The well-behaved clients that were not served completely. */
  readonly failures: BulkFailure[] = []
  readonly #services: Services
  readonly #lanes: readonly Promise<void>[]
  #isStopped = false

  constructor(services: Services) {
    this.#services = services
    this.#lanes = Array.from({ length: clients }, () => this.#lane())
  }

  async end(): Promise<void> {
    this.#isStopped = true
    await Promise.all(this.#lanes)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.end()
  }

  async #lane(): Promise<void> {
    while (!this.#isStopped) {
      const fromMs = performance.now()
      try {
        await this.#runClient()
      } catch (error) {
        if (!(error instanceof TruncatedError) && !(error instanceof Error && 'syscall' in error)) {
          if ((error as NodeJS.ErrnoException).code !== 'ECONNRESET') throw error
        }
        this.failures.push({ fromMs, toMs: performance.now(), reason: String(error) })
      }
    }
  }

  async #runClient(): Promise<void> {
    const { tcp, http, transientPort } = this.#services
    const host = hosts[random.below(2)] ?? hosts[0]
    const open = (port: number) =>
      connect({ host, port, allowHalfOpen: true }).on('error', () => {})
    const variant = random.below(8)
    if (variant === 0) return runAbortingClient(open(transientPort), random)
    if (variant === 1) return runAbortingClient(open(tcp.port), random)
    if (variant === 2) return runAbortingClient(open(http.port), random, upload)
    if (variant < 6) await runEchoClient(open(tcp.port), clientOptions)
    else await runHttpEchoClient(`http://${host}:${http.port}/`, clientOptions)
    this.served += 1
  }
}

const upload = 'POST / HTTP/1.1\r\nHost: mesh\r\nContent-Length: 1000000\r\n\r\n'

const bulkTargets = (port: number): BulkTarget[] =>
  Array.from({ length: bulkClientCount }, (_, at) => ({ host: hosts[at % 2] ?? '', port }))

type Fault = (node: PairNode, inspector: RingInspector) => void

const pidOf = (node: PairNode): number => node.supervisor.pid ?? 0

interface Phase {
  readonly name: string
  readonly fault: Fault | null
  /**
   * The allowed RSS growth since the previous phase. Null if the process was replaced in between.
   */
  readonly maxGrowthBytes: number | null
}

const kill: Fault = (node) => void process.kill(pidOf(node), 'SIGKILL')
const phases: readonly Phase[] = [
  { name: 'ingresses are killed', fault: kill, maxGrowthBytes: null },
  { name: 'only services change', fault: null, maxGrowthBytes: null },
  { name: 'services keep changing', fault: null, maxGrowthBytes: 32 * 2 ** 20 },
  {
    name: 'workers die',
    fault: (node, inspector) => inspector.crashWorker(pidOf(node)),
    // A new thread does not reuse exactly the memory that a dead one freed.
    maxGrowthBytes: 64 * 2 ** 20,
  },
]

interface PhaseResult {
  readonly summary: string
  readonly unexplained: readonly BulkFailure[]
  readonly cpuUse: CpuUse
}

/** The average number of busy cores during a phase. */
interface CpuUse {
  readonly ingresses: number
  /** This test process, which runs the clients and the tasks. */
  readonly clients: number
  readonly machine: number
}

class Soak {
  readonly #pair: IngressPair
  readonly #inspector: RingInspector
  readonly #services: Services
  /** The most slabs that one worker was seen to use. */
  peakSlabs = 0

  constructor(pair: IngressPair, inspector: RingInspector, services: Services) {
    this.#pair = pair
    this.#inspector = inspector
    this.#services = services
  }

  /**
   * Runs the load with a fault every few seconds, and returns the failures that no fault explains.
   */
  async runPhase(fault: Fault | null): Promise<PhaseResult> {
    const { bulk } = this.#services
    await using load = new ClientLoad(this.#services)
    bulk.clients.startClients(bulkTargets(bulk.port))
    const readCpuUse = this.#measure()
    const outages = await this.#injectFaults(fault)
    const cpuUse = readCpuUse()
    const [bulkResult] = await Promise.all([bulk.clients.stopClients(), load.end()])
    const failures = [...load.failures, ...bulkResult.failures]
    const unexplained = failures.filter(
      (failure) =>
        !outages.some(({ fromMs, toMs }) => failure.fromMs < toMs && failure.toMs > fromMs),
    )
    const recoveries = outages.map(
      ({ fromMs, toMs }) => `, recovered after ${Math.round(toMs - fromMs)} ms`,
    )
    const served = `${load.served} served and ${Math.round(bulkResult.receivedBytes / 1e6)} MB`
    return {
      summary: `${served}, ${failures.length} failed${recoveries.join('')}`,
      unexplained,
      cpuUse,
    }
  }

  async #injectFaults(fault: Fault | null): Promise<Span[]> {
    const outages: Span[] = []
    const startedMs = performance.now()
    let nextMs = startedMs + 1000
    while (performance.now() - startedMs < (seconds * 1000) / phases.length) {
      await sleep(changePeriodMs)
      this.#changeRoutes()
      if (fault === null || performance.now() < nextMs) continue
      const fromMs = performance.now()
      fault(this.#pair.nodes[random.below(2)] ?? this.#pair.nodes[0], this.#inspector)
      await sleep(changePeriodMs)
      await this.#waitUntilHealthy()
      outages.push({ fromMs, toMs: performance.now() })
      nextMs = fromMs + faultPeriodMs
    }
    return outages
  }

  #measure(): () => CpuUse {
    const machine = new MachineLoad()
    const startUsage = process.cpuUsage()
    const startCpuSeconds = this.#pair.totalCpuSeconds()
    return () => {
      const { user, system } = process.cpuUsage(startUsage)
      const { seconds, busyCores } = machine
      return {
        ingresses: (this.#pair.totalCpuSeconds() - startCpuSeconds) / seconds,
        clients: (user + system) / 1e6 / seconds,
        machine: busyCores,
      }
    }
  }

  /** With no load running, waits until no slab is in use and returns the resource usage. */
  async measureIdle(): Promise<ResourceUsage[]> {
    this.#route(this.#pair.nodes, true)
    await this.#waitUntilHealthy()
    await eventually(() => assert.deepEqual(new Set(this.#slabs().flat()), new Set([0])))
    return this.#pair.resourceUsage()
  }

  #slabs(): number[][] {
    return this.#pair.nodes.map((node) => this.#inspector.slabsInUse(pidOf(node)))
  }

  /** Waits until all workers are running and both nodes serve clients. */
  #waitUntilHealthy(): Promise<void> {
    return eventually(async () => {
      const found = this.#slabs().map((counts) => counts.length)
      assert.deepEqual(found, [workers, workers])
      const { port } = this.#services.tcp
      const responses = Array.from({ length: 16 }, (_, at) =>
        roundTrip(connect({ host: hosts[at % 2] ?? '', port, allowHalfOpen: true }), 'ping'),
      )
      assert.deepEqual(new Set(await Promise.all(responses)), new Set(['ping']))
    }, recoveryLimitMs)
  }

  #changeRoutes(): void {
    this.peakSlabs = Math.max(this.peakSlabs, ...this.#slabs().flat())
    const { nodes } = this.#pair
    const some = nodes.filter(() => random.below(2) === 0)
    this.#route(some.length > 0 ? some : nodes, random.below(2) === 0)
  }

  /** Routes both nodes to the tasks on the nodes in `on`, with or without the transient service. */
  #route(on: readonly PairNode[], hasTransient: boolean): void {
    const { tcp, http, transientPort, bulk } = this.#services
    const localTasks = [
      taskAt('tcp', tcp.address),
      taskAt('http', http.address),
      taskAt('bulk', bulk.clients.address),
    ]
    for (const { identity, peer, supervisor } of this.#pair.nodes) {
      const remote = { port: bulk.port, endpoints: [endpointOf('bulk', peer.node)] }
      const listenerOf = (protocol: 'tcp' | 'http', port: number): readonly ListenerConfig[] => {
        const endpoints = on.map((node) => endpointOf(protocol, node.identity.nodeId))
        return buildTable(identity.nodeId, { port, endpoints, options: { protocol } }).listeners
      }
      supervisor.setRoutes({
        ...buildTable(identity.nodeId, { port: tcp.port, peers: [peer], localTasks }),
        listeners: [
          ...listenerOf('tcp', tcp.port),
          ...listenerOf('http', http.port),
          ...buildTable(identity.nodeId, remote).listeners,
          ...(hasTransient ? listenerOf('tcp', transientPort) : []),
        ],
      })
    }
  }
}

const describeCpuUse = ({ ingresses, clients, machine }: CpuUse): string =>
  `the ingresses used ${ingresses.toFixed(2)} cores, clients and tasks ${clients.toFixed(2)}, ` +
  `the whole machine ${machine.toFixed(2)} of ${availableParallelism()}`

/** Asserts that the ingresses were the bottleneck, and not the clients. */
function assertSaturated(cpuUse: CpuUse): void {
  const usable = Math.min(availableParallelism(), hosts.length * workers)
  assert.ok(cpuUse.machine >= minBusyFraction * usable, describeCpuUse(cpuUse))
  assert.ok(cpuUse.ingresses > cpuUse.clients, describeCpuUse(cpuUse))
}

function assertBoundedMemory(
  before: readonly ResourceUsage[],
  after: readonly ResourceUsage[],
  maxGrowthBytes: number,
): void {
  after.forEach(({ rssBytes }, at) => {
    const growth = rssBytes - (before[at]?.rssBytes ?? 0)
    assert.ok(growth <= maxGrowthBytes, `${growth} more bytes of memory`)
  })
}

/**
 * Waits until no ingress has more than `spareDescriptors` above `before`. A tunnel may still be
 * dialling a round of bulk connections, of which it keeps one at most.
 */
function waitForClosedDescriptors(
  before: readonly ResourceUsage[],
  pair: IngressPair,
): Promise<void> {
  return eventually(() => {
    pair.resourceUsage().forEach(({ descriptors }, at) => {
      const growth = descriptors - (before[at]?.descriptors ?? 0)
      assert.ok(growth <= spareDescriptors, `${growth} more descriptors`)
    })
  })
}

/** Starts the echo servers that act as the tasks of both nodes. */
async function serve(tasks: TestTasks, web: Server, clients: BulkClients): Promise<Services> {
  await once(web.listen(0, '127.0.0.1'), 'listening')
  const address = `127.0.0.1:${(web.address() as AddressInfo).port}`
  return {
    tcp: { port: await freePort(), address: await tasks.echo() },
    http: { port: await freePort(), address },
    transientPort: await freePort(),
    bulk: { port: await freePort(), clients },
  }
}

test(`the ${testEngine} engine loses no data and leaks nothing in ${seconds} s of load and crashes`, async (t) => {
  using inspector = new RingInspector()
  await using pair = await IngressPair.start(hosts, { engine: testEngine, workers })
  const tasks = new TestTasks()
  const web = createServer((request, response) => void request.pipe(response))
  t.after(() => {
    tasks.close()
    web.close()
    web.closeAllConnections()
  })
  await using bulk = await BulkClients.start()
  const soak = new Soak(pair, inspector, await serve(tasks, web, bulk))
  await soak.measureIdle()
  let before: ResourceUsage[] = []
  for (const { name, fault, maxGrowthBytes } of phases) {
    const { summary, unexplained, cpuUse } = await soak.runPhase(fault)
    web.closeAllConnections()
    const after = await soak.measureIdle()
    t.diagnostic(`${name}: ${summary}; then ${JSON.stringify(after)}`)
    t.diagnostic(`${name}: ${describeCpuUse(cpuUse)}`)
    assert.deepEqual(unexplained, [], name)
    // A killed process uses no CPU until it has restarted.
    if (fault === null) assertSaturated(cpuUse)
    if (maxGrowthBytes !== null) {
      assertBoundedMemory(before, after, maxGrowthBytes)
      await waitForClosedDescriptors(before, pair)
    }
    before = pair.resourceUsage()
  }
  t.diagnostic(`a worker had up to ${soak.peakSlabs} slabs in use`)
  assert.ok(soak.peakSlabs > 0, 'no slab was ever seen in use')
})
