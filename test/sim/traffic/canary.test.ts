// The targets of the canary's judge, on seeded traffic. `docs/releases.md` has the results.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  badRelease,
  goodSituations,
  simulateRelease,
  type ReleaseOutcome,
  type Situation,
} from './releases.ts'

const releases = Number(process.env['RELEASES'] ?? 25)

const simulate = (situation: Situation, rate: number): ReleaseOutcome[] =>
  Array.from({ length: releases }, (_, seed) => simulateRelease(situation, rate, seed + 1))

/** Returns the share that was rolled back, and the median time until then. */
function summarize(outcomes: readonly ReleaseOutcome[]): { share: number; seconds: number } {
  const times = outcomes.flatMap(({ rolledBackAtSeconds: at }) => at ?? []).sort((a, b) => a - b)
  return { share: times.length / outcomes.length, seconds: times[times.length >> 1] ?? Infinity }
}

for (const [name, situation] of Object.entries(goodSituations)) {
  test(`keeps a good release: ${name}`, (t) => {
    const quiet = summarize(simulate(situation, 5))
    const busy = summarize(simulate(situation, 500))
    t.diagnostic(`rolled back at 5 and 500 requests/s: ${quiet.share}, ${busy.share}`)
    assert.equal(busy.share, 0)
    assert.ok(quiet.share <= 0.2, `${quiet.share} at 5 requests/s`)
  })
}

const faults = [
  { name: 'all requests fail', behaviour: { errorRate: 1 }, seconds: 12, quietShare: 1 },
  { name: '20 % fail', behaviour: { errorRate: 0.2 }, seconds: 30, quietShare: 0.9 },
  { name: '5 % fail', behaviour: { errorRate: 0.05 }, seconds: 30, quietShare: 0 },
  { name: '2 % fail', behaviour: { errorRate: 0.02 }, seconds: 42, quietShare: 0 },
  { name: '3 times slower', behaviour: { slowdown: 3 }, seconds: 100, quietShare: 0.5 },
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

test('a release that fails 20 % of 500 requests/s costs 2 % of the errors of a rolling update', (t) => {
  const errors = simulate(badRelease({ errorRate: 0.2 }), 500).map((one) => one.canaryErrors)
  const ratio = Math.max(...errors) / (0.2 * 500 * 240)
  t.diagnostic(`worst ratio: ${ratio}`)
  assert.ok(ratio <= 0.02, `${ratio}`)
})
