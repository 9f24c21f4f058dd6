import type { Engine } from '../src/io/engine.ts'
import { eventually, sleep } from '../test/support/daemon.ts'
import { describeSpread, quantile, ratiosOf, rounded, withoutPeer, type Figure } from './figure.ts'
import { able, cpuOf, tellSettings, type Contender } from './ingress/contender.ts'
import { checkAnswer, checkAnswers, lineUp } from './ingress/line-up.ts'
import { costOf, underLoad } from './ingress/load.ts'
import { bytesOf, takenBy, type Taken } from './ingress/nginx.ts'
import type { Row } from './ingress/rows.ts'
import { Stage } from './ingress/stage.ts'

export interface IngressBenchOptions {
  readonly rounds: number
  /** Of each contender, in each row, in each round. */
  readonly seconds: number
  /** The same ahead of the first round: a compiler at work is no part of what a request costs. */
  readonly warmSeconds: number
  readonly rows: readonly Row[]
  readonly engines: readonly Engine[]
  /** See `PairFacts`. */
  readonly morePorts: readonly number[]
}

/** CPU of all processes that proxy, per unit of work, beside others that do the same now. */
export async function measureIngress(options: IngressBenchOptions): Promise<Figure[]> {
  await using stage = new Stage()
  const { rounds, seconds, warmSeconds, rows, engines, morePorts } = options
  const paths = [...new Set(rows.map(({ path }) => path))]
  const all = await lineUp(stage, engines, { paths, morePorts })
  await checkAnswers(all, 'bulk')
  const { backend, contenders } = all
  tellSettings(contenders)
  const ledger = new Ledger()
  for (let round = 0; round <= rounds; round++) {
    const isWarmUp = round === 0
    for (const row of rows) {
      for (const contender of able(contenders, row.path)) {
        const isLong = isWarmUp && contender.compilesAsItRuns === true
        const sample = await measure({ row, backend }, contender, isLong ? warmSeconds : seconds)
        if (!isWarmUp) ledger.add(row, contender, sample)
      }
    }
  }
  const figures = rows.flatMap((row) => engines.map((engine) => ledger.figure(row, engine)))
  return [...figures, ...ledger.failures()]
}

interface Sample {
  readonly cost: number
  readonly perSecond: number
  readonly failed: number
}

interface Place {
  readonly row: Row
  readonly backend: string
}

/** Of each connection on average, before anything counts; more where the backend cannot count them. */
const firstRequests = { counted: 2, shared: 20 } as const

/**
 * Until all connections are there: what they cost is a row of its own. Time alone does not say so: a
 * pair of HAProxies shakes hands for each, which for 256 takes seconds on a slow machine.
 */
async function opened({ row, backend }: Place, { name }: Contender, before: Taken): Promise<void> {
  await sleep(500 + row.connections / 4)
  if (row.unit !== 'µs per request') return
  await eventually(`${name} has all connections in use (${row.what})`, 60_000, async () => {
    const { connections, requests } = await takenBy(backend)
    // Over HTTP, clients share connections to the backend.
    const isShared = row.path.endsWith('http')
    const asked = (requests - before.requests) / row.connections
    if (isShared) return asked >= firstRequests.shared
    return connections - before.connections >= row.connections && asked >= firstRequests.counted
  })
}

async function measure(place: Place, contender: Contender, seconds: number): Promise<Sample> {
  const { row, backend } = place
  const address = contender.addresses[row.path]
  if (address === undefined) throw new Error(`${contender.name} does not do ${row.path}`)
  const before = await takenBy(backend)
  const { used, requests, tookMs, failed, medianUs } = await underLoad(row, address, async () => {
    await opened(place, contender, before)
    await checkAnswer(address, backend, row.file)
    const [taken, cpu, startedMs] = [await takenBy(backend), cpuOf(contender), performance.now()]
    await sleep(seconds * 1000)
    return {
      requests: (await takenBy(backend)).requests - taken.requests - 1,
      used: cpuOf(contender) - cpu,
      tookMs: performance.now() - startedMs,
    }
  })
  return {
    cost: costOf(row, { requests, bytes: requests * bytesOf[row.file], medianUs }, used),
    perSecond: (requests / tookMs) * 1000,
    failed,
  }
}

/** All samples, by row and by name. */
class Ledger {
  readonly #samples = new Map<Row, Map<string, Sample[]>>()

  add(row: Row, { name }: Contender, sample: Sample): void {
    const ofRow = this.#samples.get(row) ?? new Map<string, Sample[]>()
    ofRow.set(name, [...(ofRow.get(name) ?? []), sample])
    this.#samples.set(row, ofRow)
  }

  figure(row: Row, engine: Engine): Figure {
    const ofRow = this.#samples.get(row) ?? new Map<string, Sample[]>()
    const costsOf = (name: string): number[] => (ofRow.get(name) ?? []).map(({ cost }) => cost)
    const ratios = ratiosOf(costsOf(`meshd ${engine}`), costsOf('HAProxy'))
    const atMost = row.atMost[engine]
    const costs = [...ofRow].map(([name, samples]) => `${name} ${describeCosts(samples)}`)
    const what = `${row.what}, ${engine}`
    if (!ofRow.has('HAProxy')) {
      const spread = `${row.unit}: ${costs.join(', ')}`
      return { ...withoutPeer(what, costsOf(`meshd ${engine}`), row.unit), spread }
    }
    return {
      what,
      value: quantile(ratios, 0.5),
      unit: row.unit === 'µs to an answer' ? 'of that of HAProxy' : 'of the CPU of HAProxy',
      spread: `${describeSpread(ratios)}; ${row.unit}: ${costs.join(', ')}`,
      ...(atMost !== undefined && { must: { atMost } }),
    }
  }

  failures(): Figure[] {
    const all = [...this.#samples.values()]
    const names = new Set(all.flatMap((ofRow) => [...ofRow.keys()]))
    return [...names].map((name) => ({
      what: `failed by ${name}`,
      value: all
        .flatMap((ofRow) => ofRow.get(name) ?? [])
        .reduce((sum, { failed }) => sum + failed, 0),
      unit: 'requests',
      ...(name.startsWith('meshd') ? { must: { atMost: 0 } } : {}),
    }))
  }
}

function describeCosts(samples: readonly Sample[]): string {
  const costs = samples.map(({ cost }) => cost)
  const [low, mid, high] = [0, 0.5, 1].map((fraction) => rounded(quantile(costs, fraction)))
  const speed = quantile(
    samples.map(({ perSecond }) => perSecond),
    0.5,
  )
  return `${low} … ${mid} … ${high} (${rounded(speed)}/s)`
}
