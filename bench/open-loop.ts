import { describeSpread, quantile, ratiosOf, withoutPeer, type Figure } from './figure.ts'
import type { IngressBenchOptions } from './ingress.ts'
import { tellSettings } from './ingress/contender.ts'
import { lineUp } from './ingress/line-up.ts'
import { isInstalled } from './ingress/programs.ts'
import { ask, type Answers, type Asking, type Clients } from './ingress/requests.ts'
import { Stage } from './ingress/stage.ts'

type Options = Omit<IngressBenchOptions, 'rows' | 'morePorts'>
/** Of ours, and of HAProxy if it is installed. */
type Pair<Each> = readonly [Each, ...Each[]]

interface Round {
  /** As many requests as go. */
  readonly full: Pair<Answers>
  /** As many a second as the slower one answers with time to spare. */
  readonly paced: Pair<Answers>
}

const paths = ['http', 'far-http'] as const
/** A pair of HAProxies shakes hands for each connection, on a slow machine a hundred a second. */
const clientsOf = {
  http: { connections: 512, openingMs: 500 },
  'far-http': { connections: 128, openingMs: 3000 },
} as const
const share = 0.7

/** How long clients wait who do not ask less because answers are late. */
export async function measureOpenLoop(options: Options): Promise<Figure[]> {
  await using stage = new Stage()
  const { contenders } = await lineUp(stage, options.engines, { paths, morePorts: [] })
  tellSettings(contenders)
  const peers = isInstalled('haproxy') ? ['HAProxy'] : []
  const figures: Figure[] = []
  for (const path of paths) {
    const addressOf = (name: string): string =>
      contenders.find((each) => each.name === name)?.addresses[path] ?? ''
    for (const engine of options.engines) {
      const pair = [addressOf(`meshd ${engine}`), ...peers.map(addressOf)] as const
      const rounds = await compare(stage, pair, { ...options, clients: clientsOf[path] })
      figures.push(...describe(`${path}, ${engine}`, rounds))
    }
  }
  return figures
}

async function compare(
  stage: Stage,
  pair: Pair<string>,
  options: Options & { readonly clients: Clients },
): Promise<Round[]> {
  const { rounds, seconds, warmSeconds, clients } = options
  const askBoth = async (how: Asking): Promise<Pair<Answers>> => [
    await ask(stage, pair[0], { ...how, ...clients }),
    ...(pair[1] === undefined ? [] : [await ask(stage, pair[1], { ...how, ...clients })]),
  ]
  await askBoth({ seconds: warmSeconds })
  const found: Round[] = []
  while (found.length < rounds) {
    const full = await askBoth({ seconds })
    const perSecond = share * Math.min(...full.map((each) => each.perSecond))
    found.push({ full, paced: await askBoth({ seconds, perSecond }) })
  }
  return found
}

function describe(where: string, rounds: readonly Round[]): Figure[] {
  const full = rounds.map((round) => round.full)
  const paced = rounds.map((round) => round.paced)
  const failed = [...full, ...paced].reduce((sum, [ours]) => sum + ours.failed, 0)
  return [
    ratio(`requests/s, ${where}`, full, ({ perSecond }) => perSecond),
    ratio(
      `99 % of the answers at ${share * 100} % of what the slower one can do, ms from being sent, ${where}`,
      paced,
      ({ p99Ms }) => p99Ms,
    ),
    { what: `failed, ${where}`, value: failed, unit: 'requests', must: { atMost: 0 } },
  ]
}

function ratio(
  what: string,
  pairs: readonly Pair<Answers>[],
  valueOf: (answers: Answers) => number,
): Figure {
  const ours = pairs.map(([each]) => valueOf(each))
  const theirs = pairs.flatMap(([, ...peers]) => peers.map(valueOf))
  if (theirs.length === 0) return withoutPeer(what, ours, 'by meshd')
  return {
    what,
    value: quantile(ratiosOf(ours, theirs), 0.5),
    unit: 'of that of HAProxy',
    spread: `meshd ${describeSpread(ours)}; HAProxy ${describeSpread(theirs)}`,
  }
}
