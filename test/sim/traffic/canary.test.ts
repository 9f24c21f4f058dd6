// The targets of the canary's judge, on seeded traffic. `docs/apps/canaries.md` has the results.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { maxFigure } from '#model/stats/sum-counts.ts'
import { clientRowOf } from '#model/traffic/client-groups.ts'
import { emptyVersionCount, latencyBucketOf, type VersionCount } from '#model/traffic/figures.ts'
import {
  badRelease,
  goodSituations,
  simulateRelease,
  type ReleaseOutcome,
  type Situation,
  type Spread,
} from './releases.ts'

const releases = Number(process.env['RELEASES'] ?? 25)

/** Busy releases cost more, and differ less from each other. */
const simulate = (situation: Situation, rate: number): ReleaseOutcome[] =>
  Array.from({ length: rate < 50 ? releases : Math.ceil(releases / 4) }, (_, seed) =>
    simulateRelease(situation, rate, seed + 1),
  )

/** Returns the share that was rolled back, and the median time until then. */
function summarize(outcomes: readonly ReleaseOutcome[]): { share: number; seconds: number } {
  const times = outcomes.flatMap(({ rolledBackAtSeconds: at }) => at ?? []).sort((a, b) => a - b)
  return { share: times.length / outcomes.length, seconds: times[times.length >> 1] ?? Infinity }
}

const heldShareOf = (outcomes: readonly ReleaseOutcome[]): number =>
  outcomes.filter(({ heldAtSeconds }) => heldAtSeconds !== null).length / outcomes.length

for (const [name, situation] of Object.entries(goodSituations)) {
  test(`keeps a good release: ${name}`, (t) => {
    const outcomes = [simulate(situation, 5), simulate(situation, 500)]
    const [quiet = 1, busy] = outcomes.map((each) => summarize(each).share)
    const [quietHeld = 1, busyHeld] = outcomes.map(heldShareOf)
    t.diagnostic(`at 5 and 500 requests/s, rolled back: ${quiet}, ${busy}`)
    t.diagnostic(`held: ${quietHeld}, ${busyHeld}`)
    assert.deepEqual([busy, busyHeld], [0, 0])
    assert.ok(quiet <= (name.includes('bursts') ? 0.04 : 0), `${quiet} at 5 requests/s`)
    assert.ok(
      quietHeld <= (name.includes('bursts') ? 0.04 : 0.02),
      `${quietHeld} held at 5 requests/s`,
    )
  })
}

/** About 25 requests reach each version in the second step. */
const smallSiteRate = 0.4

test('on a small site, fewer than 1 in 20 good releases wait', (t) => {
  // So few other clients cannot show that the errors of one client are its own, so those steps do wait.
  const outcomes = Object.entries(goodSituations)
    .filter(([name]) => !/single clients|^one /.test(name))
    .flatMap(([, situation]) => simulate(situation, smallSiteRate))
  t.diagnostic(`held: ${heldShareOf(outcomes)} of ${outcomes.length}`)
  assert.ok(heldShareOf(outcomes) < 0.05)
  assert.equal(summarize(outcomes).share, 0)
})

for (const behaviour of [{ errorRate: 0.28 }, { rejectedRate: 0.6 }, { slowdown: 10 }]) {
  test(`on a small site, most bad releases wait: ${JSON.stringify(behaviour)}`, (t) => {
    const held = heldShareOf(simulate(badRelease(behaviour), smallSiteRate))
    t.diagnostic(`held: ${held}`)
    assert.ok(held >= 0.75, `${held}`)
  })
}

const faults = [
  { name: 'all requests fail', behaviour: { errorRate: 1 }, seconds: 12, quietShare: 1 },
  { name: '20 % fail', behaviour: { errorRate: 0.2 }, seconds: 30, quietShare: 0.9 },
  { name: '5 % fail', behaviour: { errorRate: 0.05 }, seconds: 30, quietShare: 0 },
  { name: '2 % fail', behaviour: { errorRate: 0.02 }, seconds: 42, quietShare: 0 },
  { name: '3 times slower', behaviour: { slowdown: 3 }, seconds: 100, quietShare: 0.5 },
  { name: 'no request gets a response', behaviour: { silentRate: 1 }, seconds: 22, quietShare: 1 },
  { name: '20 % get no response', behaviour: { silentRate: 0.2 }, seconds: 30, quietShare: 0.9 },
  { name: '2 % get no response', behaviour: { silentRate: 0.02 }, seconds: 100, quietShare: 0 },
]

for (const { name, behaviour, seconds, quietShare } of faults) {
  test(`rolls back a bad release: ${name}`, (t) => {
    const quiet = summarize(simulate(badRelease(behaviour), 5))
    const busy = summarize(simulate(badRelease(behaviour), 500))
    t.diagnostic(`at 5 and 500 requests/s: ${JSON.stringify([quiet, busy])}`)
    assert.ok(busy.share >= 0.99 && busy.seconds <= seconds, JSON.stringify(busy))
    assert.ok(quiet.share >= quietShare, JSON.stringify(quiet))
  })
}

test('holds a release that responds only with 4xx', (t) => {
  for (const rate of [5, 500]) {
    const outcomes = simulate(badRelease({ rejectedRate: 1 }), rate)
    const times = outcomes
      .map(({ heldAtSeconds }) => heldAtSeconds ?? Infinity)
      .sort((a, b) => a - b)
    t.diagnostic(`at ${rate} requests/s: ${times[times.length >> 1]} s`)
    assert.ok(Math.max(...times) <= 60, times.join())
  }
})

for (const behaviour of [{ streamRate: 1 }, { redirectRate: 1 }]) {
  test(`holds a release at the end of its first step: ${JSON.stringify(behaviour)}`, () => {
    for (const rate of [5, 500]) {
      const outcomes = simulate(badRelease(behaviour), rate)
      assert.ok(outcomes.every(({ heldAtSeconds }) => (heldAtSeconds ?? Infinity) <= 124))
    }
  })
}

test('with one address for all clients, a bad release is rolled back, or held if cookies chose it', () => {
  for (const isPinned of [false, true]) {
    const onlyRow = clientRowOf(3, isPinned)
    const situation: Situation =
      () =>
      ({ isCanary }) => ({ onlyRow, ...(isCanary && { errorRate: 0.2 }) })
    const outcomes = simulate(situation, 50)
    assert.deepEqual([summarize(outcomes).share, heldShareOf(outcomes)], isPinned ? [0, 1] : [1, 0])
  }
})

test('a release that fails 20 % of 500 requests/s costs 2 % of the errors of a rolling update', (t) => {
  const errors = simulate(badRelease({ errorRate: 0.2 }), 500).map((one) => one.canaryErrors)
  const ratio = Math.max(...errors) / (0.2 * 500 * 240)
  t.diagnostic(`worst ratio: ${ratio}`)
  assert.ok(ratio <= 0.02, `${ratio}`)
})

/** Each release of several nodes costs as much as several of one node. */
const simulateSpread = (situation: Situation, rate: number, spread: Spread): ReleaseOutcome[] =>
  Array.from({ length: Math.ceil(releases / 5) }, (_, seed) =>
    simulateRelease(situation, rate, seed + 1, spread),
  )

for (const [name, situation] of Object.entries(goodSituations)) {
  test(`keeps a good release whose quietest node has 1 % of 500 requests/s: ${name}`, () => {
    assert.equal(summarize(simulateSpread(situation, 500, { shares: [0.01, 0.99] })).share, 0)
  })
}

const successes = (requests: number): VersionCount => {
  const empty = emptyVersionCount('')
  return { ...empty, requests, latencies: empty.latencies.with(latencyBucketOf(40), requests) }
}

const inventions = {
  successes: { stable: successes(maxFigure / 1000), canary: successes(maxFigure / 1000) },
  'errors of the old version': {
    stable: { ...emptyVersionCount(''), requests: 1e4, errors: 1e4 },
    canary: successes(0),
  },
}

for (const [name, invented] of Object.entries(inventions)) {
  test(`rolls back a bad release although a node invents ${name}`, () => {
    const cases = [
      { behaviour: { errorRate: 1 }, rate: 5, seconds: 30 },
      { behaviour: { errorRate: 0.2 }, rate: 50, seconds: 36 },
      { behaviour: { errorRate: 0.05 }, rate: 500, seconds: 36 },
      { behaviour: { slowdown: 3 }, rate: 500, seconds: 100 },
    ]
    for (const { behaviour, rate, seconds } of cases) {
      const spread = { shares: [0.25, 0.25, 0.25, 0.25], invented }
      const result = summarize(simulateSpread(badRelease(behaviour), rate, spread))
      assert.ok(
        result.share === 1 && result.seconds <= seconds,
        JSON.stringify([behaviour, result]),
      )
    }
  })
}
