import { formatSpread, quantile, ratiosOf, type Result } from './result.ts'
import type { IngressBenchOptions } from './ingress.ts'
import { printSettings } from './ingress/proxy-under-test.ts'
import { startProxies } from './ingress/proxy-set.ts'
import { runH2load, type LoadStats, type LoadRate, type LoadClients } from './ingress/h2load.ts'
import { Sandbox } from './ingress/sandbox.ts'
import { printRound } from './run-benchmarks.ts'

type Options = Omit<IngressBenchOptions, 'rows' | 'morePorts'>
/** meshd's value, then HAProxy's. */
type Pair<Each> = readonly [Each, Each]

interface Round {
  /** At the highest rate that each proxy reaches. */
  readonly saturated: Pair<LoadStats>
  /** At a fixed rate that the slower proxy sustains. */
  readonly paced: Pair<LoadStats>
}

const paths = ['http', 'far-http'] as const
/** Two HAProxies do a TLS handshake per connection, about 100 a second on a slow machine. */
const clientsOf = {
  http: { connections: 512, openingMs: 500 },
  'far-http': { connections: 128, openingMs: 3000 },
} as const
const loadFactor = 0.7

/**
 * Measures latency under open-loop load: clients keep their request rate when responses are late.
 */
export async function* measureOpenLoop(options: Options): AsyncIterable<Result> {
  await using sandbox = new Sandbox()
  const { proxies } = await startProxies(sandbox, options, { paths, morePorts: [] })
  if (options.isVerbose) printSettings(proxies)
  for (const path of paths) {
    const addressOf = (name: string): string =>
      proxies.find((each) => each.name === name)?.addresses[path] ?? ''
    for (const engine of options.engines) {
      const pair = [addressOf(`meshd ${engine}`), addressOf('HAProxy')] as const
      printRound(0, options.rounds, `${path}, ${engine}`)
      const rounds = await compare(sandbox, pair, { ...options, clients: clientsOf[path] })
      yield* describe(`${path}, ${engine}`, rounds)
    }
  }
}

async function compare(
  sandbox: Sandbox,
  pair: Pair<string>,
  options: Options & { readonly clients: LoadClients },
): Promise<Round[]> {
  const { rounds, seconds, warmSeconds, clients } = options
  const loadBoth = async (rate: LoadRate): Promise<Pair<LoadStats>> => [
    await runH2load(sandbox, pair[0], { ...rate, ...clients }),
    await runH2load(sandbox, pair[1], { ...rate, ...clients }),
  ]
  await loadBoth({ seconds: warmSeconds })
  const measured: Round[] = []
  while (measured.length < rounds) {
    printRound(measured.length + 1, rounds)
    const saturated = await loadBoth({ seconds })
    const perSecond = loadFactor * Math.min(...saturated.map((each) => each.perSecond))
    measured.push({ saturated, paced: await loadBoth({ seconds, perSecond }) })
  }
  return measured
}

function describe(where: string, rounds: readonly Round[]): Result[] {
  const saturated = rounds.map((round) => round.saturated)
  const paced = rounds.map((round) => round.paced)
  const failed = [...saturated, ...paced].reduce((sum, [ours]) => sum + ours.failed, 0)
  return [
    ratio(`requests/s, ${where}`, saturated, ({ perSecond }) => perSecond),
    ratio(
      `p99 latency in ms at ${loadFactor * 100} % of the slower proxy's capacity, ${where}`,
      paced,
      ({ p99Ms }) => p99Ms,
    ),
    { name: `failed, ${where}`, value: failed, unit: 'requests', target: { atMost: 0 } },
  ]
}

function ratio(
  name: string,
  pairs: readonly Pair<LoadStats>[],
  valueOf: (stats: LoadStats) => number,
): Result {
  const ours = pairs.map(([each]) => valueOf(each))
  const theirs = pairs.map(([, each]) => valueOf(each))
  return {
    name: name,
    value: quantile(ratiosOf(ours, theirs), 0.5),
    unit: 'of that of HAProxy',
    spread: `meshd ${formatSpread(ours)}; HAProxy ${formatSpread(theirs)}`,
  }
}
