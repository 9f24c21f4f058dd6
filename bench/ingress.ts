import type { Engine } from '#platform/io/engine.ts'
import { sleep } from '#test/support/daemon.ts'
import { waitFor } from '#test/support/eventually.ts'
import { readBackendCounters, type BackendCounters } from './ingress/nginx.ts'
import {
  startProxies,
  verifyResponse,
  verifyResponses,
  type ProxyChoice,
} from './ingress/proxy-set.ts'
import {
  cpuSecondsOf,
  printSettings,
  proxiesServing,
  type ProxyUnderTest,
} from './ingress/proxy-under-test.ts'
import { bytesOf, type Row } from './ingress/rows.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { costOf, underLoad } from './ingress/wrk.ts'
import {
  failuresOf,
  formatNumber,
  formatSpread,
  quantile,
  ratiosOf,
  type Result,
} from './result.ts'
import { printRound } from './run-benchmarks.ts'

export interface IngressBenchOptions extends ProxyChoice {
  readonly rounds: number
  /** Measured time per proxy, row and round. */
  readonly seconds: number
  /** Unmeasured time before the first round, so that JIT compilation is not counted. */
  readonly warmSeconds: number
  readonly rows: readonly Row[]
}

/**
 * Measures the CPU time per unit of work of meshd's ingress and of other proxies, interleaved in
 * the same run.
 */
export async function* measureIngress(options: IngressBenchOptions): AsyncIterable<Result> {
  await using sandbox = new Sandbox()
  const { rounds, seconds, warmSeconds, rows, engines } = options
  const paths = [...new Set(rows.map(({ path }) => path))]
  const all = await startProxies(sandbox, options, paths)
  await verifyResponses(all, 'bulk')
  const { backend, proxies } = all
  if (options.isVerbose) printSettings(proxies)
  // All rows come first, so that no row is measured with code that is optimised only for its load.
  for (const row of rows) {
    printRound(0, rounds, row.name)
    for (const proxy of proxiesServing(proxies, row.path)) {
      await measure({ row, backend }, proxy, proxy.needsWarmUp === true ? warmSeconds : seconds)
    }
  }
  const table = new SampleTable()
  for (const row of rows) {
    for (let round = 1; round <= rounds; round++) {
      printRound(round, rounds, row.name)
      for (const proxy of proxiesServing(proxies, row.path)) {
        table.add(row, proxy, await measure({ row, backend }, proxy, seconds))
      }
    }
    yield* engines.map((engine) => table.result(row, engine))
    if (engines.includes('epoll') && engines.includes('io_uring')) yield table.epollResult(row)
  }
  yield table.failures()
}

interface Sample {
  readonly cost: number
  readonly perSecond: number
  readonly failed: number
}

interface LoadTarget {
  readonly row: Row
  readonly backend: string
}

/**
 * Average requests per connection before the measurement starts. More are needed when clients share
 * backend connections, because the backend then cannot count the clients.
 */
const warmUpRequests = { counted: 2, shared: 20 } as const

/**
 * Waits until all connections are open, because their cost is measured in a separate row. A fixed
 * delay is not enough: two HAProxies do a TLS handshake per connection, which can take seconds.
 */
async function waitForConnections(
  { row, backend }: LoadTarget,
  { name }: ProxyUnderTest,
  before: BackendCounters,
): Promise<void> {
  await sleep(500 + row.connections / 4)
  if (row.unit !== 'µs per request') return
  await waitFor(`${name} has all connections in use (${row.name})`, async () => {
    const { connections, requests } = await readBackendCounters(backend)
    // Over HTTP, clients share connections to the backend.
    const isShared = row.path.endsWith('http')
    const requestsPerConnection = (requests - before.requests) / row.connections
    if (isShared) return requestsPerConnection >= warmUpRequests.shared
    return (
      connections - before.connections >= row.connections &&
      requestsPerConnection >= warmUpRequests.counted
    )
  })
}

async function measure(
  target: LoadTarget,
  proxy: ProxyUnderTest,
  seconds: number,
): Promise<Sample> {
  const { row, backend } = target
  const address = proxy.addresses[row.path]
  if (address === undefined) throw new Error(`${proxy.name} does not serve ${row.path}`)
  const before = await readBackendCounters(backend)
  const { used, requests, tookMs, failed, medianUs } = await underLoad(row, address, async () => {
    await waitForConnections(target, proxy, before)
    await verifyResponse(address, backend, row.file)
    const counters = await readBackendCounters(backend)
    const cpu = cpuSecondsOf(proxy)
    const startedMs = performance.now()
    await sleep(seconds * 1000)
    return {
      requests: (await readBackendCounters(backend)).requests - counters.requests - 1,
      used: cpuSecondsOf(proxy) - cpu,
      tookMs: performance.now() - startedMs,
    }
  })
  return {
    cost: costOf(row, { requests, bytes: requests * bytesOf[row.file], medianUs }, used),
    perSecond: (requests / tookMs) * 1000,
    failed,
  }
}

/** The samples of a run, by row and proxy name. */
class SampleTable {
  readonly #samples = new Map<Row, Map<string, Sample[]>>()

  add(row: Row, { name }: ProxyUnderTest, sample: Sample): void {
    const byProxy = this.#samples.get(row) ?? new Map<string, Sample[]>()
    byProxy.set(name, [...(byProxy.get(name) ?? []), sample])
    this.#samples.set(row, byProxy)
  }

  result(row: Row, engine: Engine): Result {
    const byProxy = this.#samples.get(row) ?? new Map<string, Sample[]>()
    const ratios = this.#ratios(row, `meshd ${engine}`, 'HAProxy')
    const atMost = row.maxRatio[engine]
    const costs = [...byProxy]
      .filter(([name]) => name === `meshd ${engine}` || !name.startsWith('meshd'))
      .map(([name, samples]) => `${name} ${formatCosts(samples)}`)
    return {
      name: `${row.name}, ${engine}`,
      value: quantile(ratios, 0.5),
      unit: row.unit === 'µs of latency' ? 'of that of HAProxy' : 'of the CPU of HAProxy',
      spread: `${formatSpread(ratios)}; ${row.unit}: ${costs.join(', ')}`,
      ...(atMost !== undefined && { target: { atMost } }),
    }
  }

  /** Compares meshd on epoll with meshd on io_uring. */
  epollResult(row: Row): Result {
    const ratios = this.#ratios(row, 'meshd epoll', 'meshd io_uring')
    return {
      name: `${row.name}, both engines`,
      value: quantile(ratios, 0.5),
      unit: 'on epoll, of the cost on io_uring',
      spread: formatSpread(ratios),
      ...(row.maxEpollRatio !== undefined && { target: { atMost: row.maxEpollRatio } }),
    }
  }

  failures(): Result {
    const all = [...this.#samples.values()].flatMap((byProxy) => [...byProxy])
    return failuresOf(
      all.flatMap(([name, samples]) => samples.map(({ failed }) => [name, failed] as const)),
    )
  }

  #ratios(row: Row, ours: string, theirs: string): number[] {
    const costsOf = (name: string): number[] =>
      (this.#samples.get(row)?.get(name) ?? []).map(({ cost }) => cost)
    return ratiosOf(costsOf(ours), costsOf(theirs))
  }
}

function formatCosts(samples: readonly Sample[]): string {
  const costs = samples.map(({ cost }) => cost)
  const speed = quantile(
    samples.map(({ perSecond }) => perSecond),
    0.5,
  )
  return `${formatNumber(quantile(costs, 0.5))} (${formatNumber(speed)}/s)`
}
