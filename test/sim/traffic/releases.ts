// Simulates releases with `mesh.canary=auto`, and passes their traffic to the product's judge.
import { SeededRandom } from '#mesh/base/random.ts'
import { CanaryJudge } from '#manager/traffic/canary-judge.ts'
import { sumPairs, type VersionPair } from '#manager/traffic/canary-test.ts'
import { controlPeriodMs } from '#manager/traffic/traffic-controller.ts'
import { trafficSettingsOf } from '#model/labels/traffic-labels.ts'
import { addCounts } from '#model/stats/sum-counts.ts'
import { emptyVersionCount, latencyBucketOf, type VersionCount } from '#model/traffic/figures.ts'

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
  /** Further requests, which all fail. */
  readonly failingRequests?: number
}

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
      return (isCanary ? bucket < share : bucket >= 1 - share) ? { failingRequests: 20 } : {}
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
        ? { failingRequests: 1 }
        : {}
  },
}

/** A release whose new version behaves like this. */
export const badRelease =
  (behaviour: Behaviour): Situation =>
  () =>
  ({ isCanary }) =>
    isCanary ? behaviour : {}

/** What became of a release. */
export interface ReleaseOutcome {
  /** Null if it was promoted. */
  readonly rolledBackAtSeconds: number | null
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
  const baselines: VersionCount[] = []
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
      const own = node === 0 ? moments : moments.map((one) => ({ ...one, failingRequests: 0 }))
      return sample(chance, rate * share * (shares[node] ?? 0), own)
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
        const baseline = addCounts(baselines[node] ?? emptyVersionCount(''), counts.stable)
        baselines[node] = baseline
        return { id: `n${node}`, name: `n${node}`, counts, baseline }
      })
      const result = judge.judge({
        elapsedMs: controlPeriodMs,
        nodes,
        isComplete: true,
        checks: 'errors,latency',
        percent,
        step: { ...step, index, ageMs: (second - startedAt) * 1000 },
        tasks,
      })
      if (result?.kind === 'end-step') break
      if (result === null) continue
      for (const node of shares.keys()) canaryErrors += countOf(true, reactionSeconds, node).errors
      return { rolledBackAtSeconds: second, canaryErrors }
    }
  }
  return { rolledBackAtSeconds: null, canaryErrors }
}

/** @param seconds - The behaviour in each second of the period. */
function sample(chance: Chance, rate: number, seconds: readonly Behaviour[]): VersionCount {
  const latencies = [...emptyVersionCount('').latencies]
  let requests = 0
  let errors = 0
  for (const { errorRate = 0.001, slowdown = 1, failingRequests = 0 } of seconds) {
    const failed = chance.poisson(rate * errorRate) + failingRequests
    const served = chance.poisson(rate * (1 - errorRate))
    requests += served + failed
    errors += failed
    const samples = Math.min(served, maxSamples)
    for (let at = 0; at < samples; at++) {
      const bucket = latencyBucketOf(40 * slowdown * Math.exp(0.6 * chance.normal()))
      latencies[bucket] = (latencies[bucket] ?? 0) + served / samples
    }
  }
  return { id: '', requests, errors, latencies }
}
