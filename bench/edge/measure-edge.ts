import type { Engine } from '#platform/io/engine.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { testCertificate } from '#test/src/ingress/entry-point/test-certificate.ts'
import { waitFor } from '#test/support/eventually.ts'
import { startBackend } from '../ingress/nginx.ts'
import type { ProxyChoice } from '../ingress/proxy-set.ts'
import { printSettings, type ProxyUnderTest } from '../ingress/proxy-under-test.ts'
import { Sandbox } from '../ingress/sandbox.ts'
import {
  failuresOf,
  formatNumber,
  formatSpread,
  quantile,
  ratiosOf,
  type Result,
} from '../result.ts'
import { isServing, type EdgeSample } from './edge-load.ts'
import {
  domain,
  fewRoutes,
  startHaproxyEdge,
  startMeshdEdge,
  startTraefik,
  type EdgeProxy,
  type EdgeSetup,
} from './edge-proxies.ts'
import type { EdgeRow } from './edge-rows.ts'
import { verifyEqualWork } from './equal-work.ts'
import { printProgress, printRound } from '../run-benchmarks.ts'

export interface EdgeBenchOptions extends ProxyChoice {
  readonly rounds: number
  /** Measured time per proxy, row and round. */
  readonly seconds: number
  /** Unmeasured time per row before the first round, so that JIT compilation is not counted. */
  readonly warmSeconds: number
  readonly threads: number
  readonly edgeRows: readonly EdgeRow[]
}

/** One result: the cost of `ours` under the load of a row, divided by that of `theirs`. */
interface Comparison {
  readonly row: EdgeRow
  readonly ours: ProxyUnderTest
  readonly theirs: ProxyUnderTest
  readonly atMost: number | undefined
}

/** Measures the CPU time of the edge, Traefik and HAProxy, interleaved in the same run. */
export async function* measureEdge(options: EdgeBenchOptions): AsyncIterable<Result> {
  await using sandbox = new Sandbox()
  const backend = startBackend(sandbox)
  const certificate = testCertificate(domain, `*.${domain}`)
  const setup = { sandbox, backend, certificate, threads: options.threads }
  printProgress('starting the proxies')
  const comparisons = await startComparisons(setup, options)
  if (options.isVerbose) printSettings(proxiesOf(comparisons))
  const cold = new Set(proxiesOf(comparisons))
  const samples = new EdgeSamples()
  for (const [row, ofRow] of Map.groupBy(comparisons, (each) => each.row)) {
    const proxies = proxiesOf(ofRow)
    // A proxy is warmed up before its first row, so that the other rows do not wait for that.
    for (const proxy of proxies) if (cold.delete(proxy)) await warmUp(proxy, backend, options)
    for (let round = 0; round <= options.rounds; round++) {
      printRound(round, options.rounds, row.name)
      // The order alternates, so that no proxy always follows the same one.
      for (const proxy of round % 2 === 0 ? proxies : proxies.toReversed()) {
        const sample = await row.load(proxy, backend, options.seconds)
        // Round 0 is discarded: V8 still compiles in it, also after the warm-up.
        if (round > 0) samples.add(row, proxy, sample)
      }
    }
    yield* ofRow.map((each) => samples.ratio(each))
  }
  yield samples.failures()
}

const proxiesOf = (comparisons: readonly Comparison[]): ProxyUnderTest[] => [
  ...new Set(comparisons.flatMap(({ ours, theirs }) => [ours, theirs])),
]

/**
 * Runs every load twice, because the first run of one discards code that was optimised for another.
 * Proxies that are compared with each other get the same loads.
 */
async function warmUp(
  proxy: ProxyUnderTest,
  backend: string,
  { edgeRows, warmSeconds }: EdgeBenchOptions,
): Promise<void> {
  if (proxy.needsWarmUp !== true) return
  printProgress(`warming up ${proxy.name}`)
  const loads = new Map(edgeRows.map(({ load, warmFactor = 1 }) => [load, warmFactor]))
  for (const [load, factor] of [...loads, ...loads]) {
    await load(proxy, backend, (warmSeconds * factor) / 2)
  }
}

/** Starts the proxies that the chosen rows need. If both engines run, only io_uring is compared with the peers. Only it has limits there. */
async function startComparisons(
  setup: EdgeSetup,
  { edgeRows, engines, peers }: EdgeBenchOptions,
): Promise<Comparison[]> {
  const identity = await new TestCluster().member()
  let lastHost = 22
  const startMeshd = (engine: Engine, routes: number, own = setup): Promise<ProxyUnderTest> => {
    const log = own.accessLog ? ` with a ${own.accessLog} log` : ''
    const name = `meshd ${engine}${routes === fewRoutes ? log : ` with ${routes} routes`}`
    const host = `127.0.57.${++lastHost}`
    return served(startMeshdEdge(own, identity, { name, host, engine, routes }))
  }
  const others = new Map<'Traefik' | 'HAProxy', ProxyUnderTest>()
  if (peers.includes('traefik')) others.set('Traefik', await served(startTraefik(setup)))
  if (peers.includes('haproxy')) {
    others.set('HAProxy', await served(startHaproxyEdge(setup)))
  }
  const comparisons: Comparison[] = []
  const meshdByEngine = new Map<Engine, ProxyUnderTest>()
  for (const engine of engines) meshdByEngine.set(engine, await startMeshd(engine, fewRoutes))
  const haproxy = others.get('HAProxy')
  if (haproxy !== undefined) {
    for (const each of meshdByEngine.values()) await verifyEqualWork(each, haproxy)
  }

  const engine = engines.includes('io_uring') ? 'io_uring' : 'epoll'
  const meshd = meshdByEngine.get(engine) as ProxyUnderTest
  const add = (comparison: Comparison): number =>
    comparisons.push(engine === 'io_uring' ? comparison : { ...comparison, atMost: undefined })
  for (const row of edgeRows) {
    if (row.growth !== undefined) {
      const ours = await startMeshd(engine, row.growth.routes)
      add({ row, ours, theirs: meshd, atMost: row.growth.maxGrowth })
    } else if (row.accessLog !== undefined) {
      const logging = { ...setup, accessLog: row.accessLog }
      const theirs = await served(startTraefik(logging))
      const ours = await startMeshd(engine, fewRoutes, logging)
      add({ row, ours, theirs, atMost: row.maxRatio.Traefik })
    } else {
      for (const [name, theirs] of others) {
        add({ row, ours: meshd, theirs, atMost: row.maxRatio[name] })
      }
    }
  }
  return [...comparisons, ...compareEngines(meshdByEngine, edgeRows)]
}

/** Compares epoll with io_uring, if both run, in the rows that need no proxy of their own. */
function compareEngines(
  meshdByEngine: ReadonlyMap<Engine, ProxyUnderTest>,
  rows: readonly EdgeRow[],
): Comparison[] {
  const ours = meshdByEngine.get('epoll')
  const theirs = meshdByEngine.get('io_uring')
  if (ours === undefined || theirs === undefined) return []

  return rows
    .filter(({ growth, accessLog }) => growth === undefined && accessLog === undefined)
    .map((row) => ({ row, ours, theirs, atMost: row.maxEpollRatio }))
}

async function served(starting: ProxyUnderTest | Promise<ProxyUnderTest>): Promise<ProxyUnderTest> {
  const proxy = await starting
  await waitFor(`${proxy.name} serves`, () => isServing(proxy))
  return proxy
}

type RowSample = EdgeSample & { readonly row: EdgeRow; readonly proxy: EdgeProxy }

/** The samples of a run. */
class EdgeSamples {
  readonly #samples: RowSample[] = []

  add(row: EdgeRow, proxy: ProxyUnderTest, sample: EdgeSample): void {
    this.#samples.push({ ...sample, row, proxy })
  }

  ratio({ row, ours, theirs, atMost }: Comparison): Result {
    const valuesOf = (proxy: ProxyUnderTest, name: keyof EdgeSample): number[] =>
      this.#samples
        .filter((sample) => sample.row === row && sample.proxy === proxy)
        .map((sample) => sample[name])
    const medians = (name: keyof EdgeSample): string =>
      [ours, theirs]
        .map((proxy) => formatNumber(quantile(valuesOf(proxy, name), 0.5)))
        .join(' against ')
    const ratios = ratiosOf(valuesOf(ours, 'costUs'), valuesOf(theirs, 'costUs'))
    const goal = theirs.name === 'HAProxy' ? row.goalOfHaproxy : undefined
    return {
      name: `${row.name}, ${ours.name}`,
      value: quantile(ratios, 0.5),
      unit: `of the CPU of ${theirs.name}${goal === undefined ? '' : ` (goal ≤ ${goal})`}`,
      spread: `${formatSpread(ratios)}; ${medians('costUs')} µs; ${medians('requestsPerWakeUp')} requests per wake-up`,
      ...(atMost !== undefined && { target: { atMost } }),
    }
  }

  failures(): Result {
    const lostLines = [...new Set(this.#samples.map(({ proxy }) => proxy))].map(
      (proxy) => [proxy.name, proxy.lostLines?.() ?? 0] as const,
    )
    const failed = this.#samples.map(({ proxy, failed }) => [proxy.name, failed] as const)
    return failuresOf([...failed, ...lostLines])
  }
}
