import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { HttpCounters } from '#ingress/stats/counters.ts'
import { StatsAggregator } from '#ingress/stats/stats-aggregator.ts'
import { IngressCounters } from '#node/usage/ingress-counters.ts'
import { applyCountsDelta, diffCounts, isWithinSeriesLimits, noCounts } from '#wire/counts-delta.ts'
import type { IngressCounts } from '#wire/ingress-counts.ts'
import { fromIngressSchema } from '#wire/ingress-message.ts'
import { maxSeries } from '#wire/ingress-series.ts'
import { firstSeed } from '#test/support/failed-seeds.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

/** Both ends of one hop. */
class Channel {
  /** The routes in the last message. */
  travelled: string[] = []
  #sent = noCounts
  #received = noCounts

  pass(counts: IngressCounts): IngressCounts {
    const text = JSON.stringify({ kind: 'counters', ...diffCounts(this.#sent, counts) })
    const message = fromIngressSchema.parse(JSON.parse(text))
    assert.equal(message.kind, 'counters')
    this.travelled = message.counts.routes?.map(({ id }) => id) ?? []
    this.#sent = counts
    this.#received = applyCountsDelta(this.#received, message)
    return this.#received
  }
}

const createWorker = () => ({ routes: new Map<string, HttpCounters>(), channel: new Channel() })

/** Connects two workers to a daemon. */
function createNode() {
  const workers = [createWorker(), createWorker()] as const
  const aggregator = new StatsAggregator()
  const toDaemon = new Channel()
  const daemon = new IngressCounters(new FakeClock())

  const report = (): IngressCounts => {
    for (const worker of workers) {
      const routes = [...worker.routes].map(([id, counters]) => counters.snapshot(id))
      aggregator.report(worker, worker.channel.pass({ ...noCounts, routes }))
    }
    const counts = toDaemon.pass(aggregator.sum())
    daemon.record(aggregator, counts)
    return counts
  }
  return { workers, toDaemon, daemon, report }
}

function visit({ routes }: ReturnType<typeof createWorker>, site: string): void {
  const counters = routes.getOrInsertComputed(site, () => new HttpCounters())
  counters.requests += 1
  counters.recordResponse(200, 1)
}

test('of 500 visited sites, only the site with a new visitor travels and is subtracted', () => {
  const { workers, toDaemon, daemon, report } = createNode()
  for (const worker of workers) for (let site = 0; site < 500; site++) visit(worker, `s${site}`)
  report()
  let increased: string[] = []
  daemon.onInterval(({ increases }) => (increased = increases.routes.map(({ id }) => id)))
  const work = () => [...workers.map((it) => it.channel.travelled), toDaemon.travelled, increased]

  report()
  assert.deepEqual(work(), [[], [], [], []])

  visit(workers[1], 's7')
  assert.equal(report().routes?.length, 500)
  assert.deepEqual(work(), [[], ['s7'], ['s7'], ['s7']])
})

test('totals and increases equal the visits, while sites come and go', () => {
  const random = new SeededRandom(firstSeed)
  const { workers, daemon, report } = createNode()
  const visits = new Map<string, number>()
  let uncounted = 0
  daemon.onInterval(({ increases }) => {
    for (const { requests } of increases.routes) uncounted -= requests
  })
  report()

  for (let step = 0; step < 500; step++) {
    const site = `s${random.below(12)}`
    if (random.below(5) === 0) {
      for (const { routes } of workers) routes.delete(site)
      visits.delete(site)
    } else {
      visit(workers[random.below(2)] ?? assert.fail(), site)
      visits.set(site, (visits.get(site) ?? 0) + 1)
      uncounted += 1
    }
    assert.deepEqual(new Map(report().routes?.map((it) => [it.id, it.requests])), visits)
    assert.equal(uncounted, 0)
  }
})

test('a change of any counter gives a new snapshot', () => {
  const counters = new HttpCounters()
  const scalars = ['requests', 'inFlight', 'retries', 'ejections', 'errors'] as const
  const changes = [
    ...scalars.map((field) => () => (counters[field] += 1)),
    () => counters.recordResponse(200, 0),
    () => counters.recordResponse(499, 1),
    () => counters.recordFailure('connect'),
  ]
  for (const change of changes) {
    const before = counters.snapshot('a')
    assert.equal(counters.snapshot('a'), before)
    change()
    assert.notDeepEqual(counters.snapshot('a'), before)
  }
})

test('an ingress cannot grow a list beyond its limit by keeping a range twice', () => {
  const range = { at: 0, from: 0, count: maxSeries.routes }
  assert.equal(isWithinSeriesLimits({ counts: noCounts, kept: { routes: [range] } }), true)
  assert.equal(isWithinSeriesLimits({ counts: noCounts, kept: { routes: [range, range] } }), false)
})
