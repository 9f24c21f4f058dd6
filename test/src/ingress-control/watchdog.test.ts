import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import type { Clock } from '../../../mesh/base/clock.ts'
import { SeededRandom } from '../../../mesh/base/random.ts'
import { Silence } from '../../../src/ingress-control/watchdog.ts'

const limitMs = 10_000

let nowMs: number
let beat: () => void
let told: string[]
let silence: Silence
/** What the log costs while nobody reads it. */
let logTakesMs: number

const clock: Clock = {
  nowMs: () => nowMs,
  monotonicMs: () => nowMs,
  after: () => () => {},
  every: (_, action) => {
    beat = action
    return () => {}
  },
}

beforeEach(() => {
  nowMs = 0
  logTakesMs = 0
  told = []
  silence = new Silence(clock, limitMs, {
    onDoubt: () => {
      told.push('doubt')
      nowMs += logTakesMs
    },
    onHung: () => told.push('hung'),
  })
})

/** The timers run after so long. What there is to hear is heard afterwards. */
function turn(ms = 100): void {
  nowMs += ms
  beat()
}

test('whoever speaks every second is left alone, however long we or the machine stand still', () => {
  for (let seed = 1; seed <= 100; seed++) {
    const random = new SeededRandom(seed)
    let speaksAtMs = nowMs + 1000
    for (let turns = 0; turns < 2000; turns++) {
      const stoodMs = random.below(20) === 0 ? random.below(60_000) : 0
      const isMachine = random.below(2) === 0
      if (isMachine) speaksAtMs += stoodMs
      turn(stoodMs + 80 + random.below(60))
      if (nowMs < speaksAtMs) continue
      silence.heard()
      speaksAtMs = nowMs + 1000
    }
    assert.deepEqual(told, [], `seed ${seed}`)
  }
})

test('whoever is silent for as long as we listen is doubted, then told of, once', () => {
  for (let turns = 0; turns < 49; turns++) turn()
  turn(60_000)
  assert.deepEqual(told, [])
  turn()
  assert.deepEqual(told, ['doubt'])
  for (let turns = 0; turns < 49; turns++) turn()
  assert.deepEqual(told, ['doubt'])
  for (let turns = 0; turns < 500; turns++) turn()
  assert.deepEqual(told, ['doubt', 'hung'])
})

test('a log that nobody reads holds up both: once it is read, he has time to speak', () => {
  logTakesMs = 60_000
  for (let turns = 0; turns < 60; turns++) turn()
  assert.deepEqual(told, ['doubt'])
  silence.heard()
  for (let turns = 0; turns < 20; turns++) turn()
  assert.deepEqual(told, ['doubt'])
})
