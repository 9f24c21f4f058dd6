// Simulates releases with `mesh.canary=auto`, and passes their traffic to the product's judge.
import { SeededRandom } from '#mesh/base/random.ts'
import { CanaryJudge } from '#manager/traffic/canary-judge.ts'
import { addPairs, noCounts, sumPairs, type VersionPair } from '#manager/traffic/canary-outcomes.ts'
import { controlPeriodMs } from '#manager/traffic/traffic-controller.ts'
import { trafficSettingsOf } from '#model/labels/traffic-labels.ts'
import { clientGroups, clientRowOf } from '#model/traffic/client-groups.ts'
import type { VersionCount } from '#model/traffic/figures.ts'
import { VersionCounter } from '#model/traffic/version-counter.ts'

/** Random numbers for one simulated run. */
export class Chance {
  readonly #random: SeededRandom

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
  }

  /** Uniform in (0, 1). */
  unit(): number {
    return (this.#random.below(2 ** 31) + 0.5) / 2 ** 31
  }

  normal(): number {
    return Math.sqrt(-2 * Math.log(this.unit())) * Math.cos(2 * Math.PI * this.unit())
  }

  poisson(mean: number): number {
    if (mean > 30) return Math.max(0, Math.round(mean + Math.sqrt(mean) * this.normal()))
    let count = 0
    for (let product = this.unit(); product > Math.exp(-mean); product *= this.unit()) count++
    return count
  }
}

/** One version during one second of a release. */
interface Moment {
  readonly second: number
  readonly isCanary: boolean
  /** The share of the traffic that this version has. */
  readonly share: number
  /** How long its newest task has run. */
  readonly taskAgeSeconds: number
}

/** How a version deviates from 0.1 % errors and a median of 40 ms. */
interface Behaviour {
  readonly errorRate?: number
  readonly slowdown?: number
  /** The share of the requests that get no response, and that of the responses with 4xx. */
  readonly silentRate?: number
  readonly rejectedRate?: number
  /** The share of the requests that get their response only after a minute. */
  readonly longPollRate?: number
  /** The shares of the responses that never end, and of the redirects. */
  readonly streamRate?: number
  readonly redirectRate?: number
  /** Clients give up after this time on average. */
  readonly meanTimeoutMs?: number
  /** All requests have one address, as behind a proxy that is not trusted. */
  readonly onlyRow?: number
  readonly client?: SingleClient | undefined
}

/** Further requests of one address, which all end alike. */
interface SingleClient {
  readonly row: number
  readonly requests: number
  readonly outcome: 'error' | 'rejected' | 'abandoned' | 'slow'
}

const pinnedRowOf = (unit: number): number => clientRowOf(Math.floor(unit * clientGroups), true)

/** Chooses the incidents of one release, such as the time of an outage. */
export type Situation = (chance: Chance) => (moment: Moment) => Behaviour

/** Returns the seconds in which incidents that begin every `meanGap` seconds on average last. */
function incidents(chance: Chance, meanGap: number, maxLength: number): Set<number> {
  const seconds = new Set<number>()
  for (let at = 0; at < 240; at++) {
    if (chance.unit() >= 1 / meanGap) continue
    for (let left = Math.ceil(chance.unit() * maxLength); left > 0; left--) seconds.add(at + left)
  }
  return seconds
}

/** Releases that must not be rolled back. */
export const goodSituations: Readonly<Record<string, Situation>> = {
  calm: () => () => ({}),
  'both versions fail 3 %': () => () => ({ errorRate: 0.03 }),
  'a shared outage of 20 s': (chance) => {
    const start = 220 * chance.unit()
    return ({ second }) => (second >= start && second < start + 20 ? { errorRate: 0.9 } : {})
  },
  // Each burst is a browser, which stays on one version.
  'error bursts of single clients': (chance) => {
    const bursts = new Map([...incidents(chance, 30, 1)].map((at) => [at, chance.unit()]))
    return ({ second, isCanary, share }) => {
      const bucket = bursts.get(second) ?? Number.NaN
      const row = pinnedRowOf((bucket * 1000) % 1)
      const isHit = isCanary ? bucket < share : bucket >= 1 - share
      return isHit ? { client: { row, requests: 20, outcome: 'error' } } : {}
    }
  },
  'a task fails for 1 to 4 s': (chance) => {
    const canary = incidents(chance, 600, 4)
    const stable = incidents(chance, 150, 4)
    return ({ second, isCanary }) =>
      (isCanary ? canary : stable).has(second) ? { errorRate: isCanary ? 1 : 0.25 } : {}
  },
  'a cold start':
    () =>
    ({ isCanary, taskAgeSeconds }) =>
      isCanary ? { slowdown: 1 + 9 * Math.exp(-taskAgeSeconds / 15) } : {},
  'a node that is 30 % slower':
    () =>
    ({ isCanary }) =>
      isCanary ? { slowdown: 1.3 } : {},
  'one browser fails every 5 s': (chance) => {
    const bucket = chance.unit()
    return ({ second, isCanary, share }) =>
      second % 5 === 0 && (isCanary ? bucket < share : bucket >= 1 - share)
        ? { client: { row: pinnedRowOf(bucket), requests: 1, outcome: 'error' } }
        : {}
  },
  'a cold start whose clients give up after 5 s on average':
    () =>
    ({ isCanary, taskAgeSeconds }) => ({
      meanTimeoutMs: 5000,
      slowdown: isCanary ? 1 + 9 * Math.exp(-taskAgeSeconds / 15) : 1,
    }),
  'both versions hang for 20 s': (chance) => {
    const start = 220 * chance.unit()
    return ({ second }) => (second >= start && second < start + 20 ? { silentRate: 1 } : {})
  },
  '10 % of the requests are long polls': () => () => ({ longPollRate: 0.1 }),
  'both versions respond to 90 % with 4xx': () => () => ({ rejectedRate: 0.9 }),
  'both versions have 40 % streams and 20 % redirects': () => () => ({
    streamRate: 0.4,
    redirectRate: 0.2,
  }),
  ...Object.fromEntries(
    (['error', 'abandoned', 'slow', 'rejected'] as const).map((outcome): [string, Situation] => [
      `one client chooses the canary for 20 requests a second: ${outcome}`,
      (chance) => {
        const client = { row: pinnedRowOf(chance.unit()), requests: 20, outcome }
        return ({ isCanary }) => (isCanary ? { client } : {})
      },
    ]),
  ),
}

/** A release whose new version behaves like this. */
export const badRelease =
  (behaviour: Behaviour): Situation =>
  () =>
  ({ isCanary }) =>
    isCanary ? behaviour : {}

/** What became of a release. */
export interface ReleaseOutcome {
  /** Null unless it was rolled back. */
  readonly rolledBackAtSeconds: number | null
  /** Null unless a step still waits for an operator after four minutes. */
  readonly heldAtSeconds: number | null
  readonly canaryErrors: number
}

/** Latencies are log-normal. More requests than this in a second share their samples. */
const maxSamples = 24
/** A report is up to 2 s old, and the decision needs a moment to reach the ingresses. */
const reactionSeconds = 3

/** The nodes that a release's traffic enters through. */
export interface Spread {
  /** The share of each node. The single clients of a situation all use the first. */
  readonly shares: readonly number[]
  /** What one more node, which has no traffic, reports in each round. */
  readonly invented?: VersionPair
}

/** Runs one release of a service with four replicas. */
export function simulateRelease(
  situation: Situation,
  rate: number,
  seed: number,
  { shares, invented }: Spread = { shares: [1] },
): ReleaseOutcome {
  const chance = new Chance(seed)
  const behaviourAt = situation(chance)
  const steps = trafficSettingsOf({ 'mesh.canary': 'auto' }).canary?.steps ?? []
  const judge = new CanaryJudge()
  const totals: VersionPair[] = []
  const polls = { stable: new Map<string, number>(), canary: new Map<string, number>() }
  let heldAtSeconds: number | null = null
  let second = 0
  let canaryErrors = 0
  for (const [index, step] of steps.entries()) {
    const { percent } = step
    const startedAt = second
    const tasks = Array.from({ length: Math.ceil((4 * percent) / 100) }, (_, at) => `task ${at}`)
    const countOf = (isCanary: boolean, seconds: number, node: number): VersionCount => {
      const share = (isCanary ? percent : 100 - percent) / 100
      const moments = Array.from({ length: seconds }, (_, at) =>
        behaviourAt({
          second: second + at,
          isCanary,
          share,
          taskAgeSeconds: second + at - startedAt,
        }),
      )
      const own = node === 0 ? moments : moments.map((one) => ({ ...one, client: undefined }))
      const counter = new VersionCounter()
      const ownRate = rate * share * (shares[node] ?? 0)
      for (const behaviour of own) sample(counter, chance, ownRate, behaviour)
      const begun = chance.poisson(ownRate * seconds * (own[0]?.longPollRate ?? 0))
      const open = polls[isCanary ? 'canary' : 'stable'].set(`${node}/${second}`, begun)
      // The old version has had its polls since before the release.
      const earlier = open.get(`${node}/${second - 60}`) ?? (isCanary ? 0 : begun)
      counter.add('noResponse', 0, begun)
      counter.add('late', 0, earlier)
      counter.addOutcome('ok', 0, 60_000, earlier)
      return counter.snapshot('')
    }
    for (;;) {
      const seconds = controlPeriodMs / 1000
      const real = shares.map((_, node) => ({
        stable: countOf(false, seconds, node),
        canary: countOf(true, seconds, node),
      }))
      second += seconds
      canaryErrors += sumPairs(real).canary.errors
      const nodes = [...real, ...(invented ? [invented] : [])].map((counts, node) => {
        totals[node] = addPairs(totals[node] ?? noCounts, counts)
        return { id: `n${node}`, name: `n${node}`, counts, totals: totals[node] }
      })
      const result = judge.judge({
        elapsedMs: controlPeriodMs,
        nodes,
        isComplete: true,
        isHeld: heldAtSeconds !== null,
        checks: 'errors,latency',
        percent,
        step: { ...step, index, ageMs: (second - startedAt) * 1000 },
        tasks,
      })
      if (result?.kind === 'end-step') break
      if (result?.kind === 'hold') heldAtSeconds = second
      if (heldAtSeconds !== null && second >= 240) {
        return { rolledBackAtSeconds: null, heldAtSeconds, canaryErrors }
      }
      if (result?.kind !== 'fail') continue
      for (const node of shares.keys()) canaryErrors += countOf(true, reactionSeconds, node).errors
      return { rolledBackAtSeconds: second, heldAtSeconds: null, canaryErrors }
    }
  }
  return { rolledBackAtSeconds: null, heldAtSeconds, canaryErrors }
}

/** Counts one second of one version. */
function sample(counter: VersionCounter, chance: Chance, rate: number, behaviour: Behaviour): void {
  const { errorRate = 0.001, silentRate = 0, rejectedRate = 0, slowdown = 1 } = behaviour
  const { meanTimeoutMs = Infinity, streamRate = 0, redirectRate = 0, onlyRow, client } = behaviour
  const spread = (mean: number, add: (row: number, count: number) => void): void => {
    const requests = chance.poisson(mean)
    const samples = Math.min(requests, maxSamples)
    for (let at = 0; at < samples; at++) {
      add(onlyRow ?? Math.floor(chance.unit() * 2 * clientGroups), requests / samples)
    }
  }
  const served = rate * (1 - errorRate) * (1 - silentRate)
  // A client that leaves within 50 ms is not counted.
  const impatient = (served * Math.max(0, 48 * slowdown - 35)) / meanTimeoutMs
  spread(rate * errorRate, (row, count) => counter.addOutcome('error', row, 0, count))
  spread(rate * (1 - errorRate) * silentRate + impatient, (row, count) =>
    counter.add('noResponse', row, count),
  )
  spread(served - impatient, (row, count) => {
    const draw = chance.unit()
    const outcome = draw < rejectedRate ? 'rejected' : draw < redirectRate ? 'redirected' : 'ok'
    if (1 - draw < streamRate) counter.add('unfinished', row, count)
    counter.addOutcome(outcome, row, 40 * slowdown * Math.exp(0.6 * chance.normal()), count)
  })
  if (client === undefined) return
  const { outcome, row, requests } = client
  if (outcome === 'abandoned') counter.add('noResponse', row, requests)
  else if (outcome === 'slow') counter.addOutcome('ok', row, 900, requests)
  else counter.addOutcome(outcome, row, 40, requests)
}
