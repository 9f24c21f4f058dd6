import type { Engine } from '#platform/io/engine.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { testCertificate } from '#test/src/ingress/entry-point/test-certificate.ts'
import { waitFor } from '#test/support/eventually.ts'
import { startBackend } from '../ingress/nginx.ts'
import { isInstalled } from '../ingress/programs.ts'
import { printSettings, type ProxyUnderTest } from '../ingress/proxy-under-test.ts'
import { Sandbox } from '../ingress/sandbox.ts'
import { formatNumber, formatSpread, quantile, ratiosOf, type Result } from '../result.ts'
import {
  handshakeLoad,
  isServing,
  requestLoad,
  type EdgeLoad,
  type EdgeSample,
} from './edge-load.ts'
import {
  domain,
  fewRoutes,
  startHaproxyEdge,
  startMeshdEdge,
  startTraefik,
  type EdgeSetup,
} from './edge-proxies.ts'

export interface EdgeBenchOptions {
  readonly rounds: number
  /** Measured time per proxy, row and round. */
  readonly seconds: number
  /** Unmeasured time before the first round, so that JIT compilation is not counted. */
  readonly warmSeconds: number
  readonly engines: readonly Engine[]
}

interface EdgeRow {
  readonly name: string
  readonly load: EdgeLoad
  /** The limit for the `io_uring` engine, as a ratio to Traefik. */
  readonly maxOfTraefik: number
  /** Lengthens the warm-up: code that runs once per connection needs longer to be optimised. */
  readonly warmFactor?: number
}

const http1: EdgeRow = {
  name: 'HTTPS/1.1 request, 64 connections',
  load: requestLoad('--h1', '-c64'),
  maxOfTraefik: 0.5,
}
const rows: readonly EdgeRow[] = [
  http1,
  { name: 'HTTP/2 request, 8 × 8 streams', load: requestLoad('-c8', '-m8'), maxOfTraefik: 0.33 },
  { name: 'full handshake', load: handshakeLoad, maxOfTraefik: 1, warmFactor: 4 },
]
const goalOfHaproxy = 0.8
const manyRoutes = 5000
const maxOfFewRoutes = 1.1

const manyRoutesName = (engine: Engine): string => `meshd ${engine} with ${manyRoutes} routes`

/** Measures the CPU time of the edge, Traefik and HAProxy, interleaved in the same run. */
export async function measureEdge(options: EdgeBenchOptions): Promise<Result[]> {
  await using sandbox = new Sandbox()
  const backend = startBackend(sandbox)
  const setup = { sandbox, backend, certificate: testCertificate(domain, `*.${domain}`) }
  const proxies = await startProxies(setup, options.engines)
  const onlyHttp1 = new Set(options.engines.map(manyRoutesName))
  const samples = new EdgeSamples()
  for (const proxy of proxies) await warmUp(proxy, backend, options.warmSeconds)
  for (let round = 0; round < options.rounds; round++) {
    for (const row of rows) {
      for (const proxy of proxies) {
        if (row !== http1 && onlyHttp1.has(proxy.name)) continue
        samples.add(row, proxy.name, await row.load(proxy, backend, options.seconds))
      }
    }
  }
  return [...options.engines.flatMap((engine) => resultsOf(samples, engine)), ...samples.failures()]
}

/**
 * Runs every row twice, because the first load of one row discards code that was optimised for
 * another. Proxies that are compared with each other get the same loads.
 */
async function warmUp(proxy: ProxyUnderTest, backend: string, seconds: number): Promise<void> {
  const warmRows = proxy.needsWarmUp === true ? [...rows, ...rows] : rows
  for (const { load, warmFactor = 1 } of warmRows) {
    await load(proxy, backend, proxy.needsWarmUp === true ? (seconds * warmFactor) / 2 : 1)
  }
}

async function startProxies(
  setup: EdgeSetup,
  engines: readonly Engine[],
): Promise<ProxyUnderTest[]> {
  const identity = await new TestCluster().member()
  const proxies: ProxyUnderTest[] = []
  for (const engine of engines) {
    for (const routes of [fewRoutes, manyRoutes]) {
      const name = routes === fewRoutes ? `meshd ${engine}` : manyRoutesName(engine)
      const host = `127.0.57.${23 + proxies.length}`
      proxies.push(await startMeshdEdge(setup, identity, { name, host, engine, routes }))
    }
  }
  proxies.push(await startTraefik(setup))
  if (isInstalled('haproxy')) proxies.push(startHaproxyEdge(setup))
  for (const proxy of proxies) await waitFor(`${proxy.name} serves`, () => isServing(proxy))
  printSettings(proxies)
  return proxies
}

/** Only the default engine has targets. */
function resultsOf(samples: EdgeSamples, engine: Engine): Result[] {
  const ours = `meshd ${engine}`
  const limit = (atMost: number) => (engine === 'io_uring' ? { target: { atMost } } : {})
  const results = rows.flatMap((row) => [
    { ...samples.ratio(row, ours, 'Traefik'), ...limit(row.maxOfTraefik) },
    ...(isInstalled('haproxy') ? [samples.ratio(row, ours, 'HAProxy', goalOfHaproxy)] : []),
  ])
  const growth = samples.ratio(http1, manyRoutesName(engine), ours)
  return [...results, { ...growth, ...limit(maxOfFewRoutes) }]
}

/** The samples of a run. */
class EdgeSamples {
  readonly #samples: (EdgeSample & { readonly row: EdgeRow; readonly proxy: string })[] = []

  add(row: EdgeRow, proxy: string, sample: EdgeSample): void {
    this.#samples.push({ ...sample, row, proxy })
  }

  ratio(row: EdgeRow, ours: string, theirs: string, goal?: number): Result {
    const ratios = ratiosOf(this.#costsOf(row, ours), this.#costsOf(row, theirs))
    const [ourUs, theirUs] = [ours, theirs].map((proxy) =>
      formatNumber(quantile(this.#costsOf(row, proxy), 0.5)),
    )
    return {
      name: `${row.name}, ${ours}`,
      value: quantile(ratios, 0.5),
      unit: `of the CPU of ${theirs}${goal === undefined ? '' : ` (goal ≤ ${goal})`}`,
      spread: `${formatSpread(ratios)}; ${ourUs} against ${theirUs} µs`,
    }
  }

  failures(): Result[] {
    return [...Map.groupBy(this.#samples, ({ proxy }) => proxy)].map(([proxy, samples]) => ({
      name: `failed by ${proxy}`,
      value: samples.reduce((sum, { failed }) => sum + failed, 0),
      unit: 'requests',
      ...(proxy.startsWith('meshd') ? { target: { atMost: 0 } } : {}),
    }))
  }

  #costsOf(row: EdgeRow, proxy: string): number[] {
    return this.#samples
      .filter((sample) => sample.row === row && sample.proxy === proxy)
      .map(({ costUs }) => costUs)
  }
}
