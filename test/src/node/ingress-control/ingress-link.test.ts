import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import type { Clock, Watchdog } from '#mesh/base/clock.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { watchForHang } from '#node/ingress-control/ingress-link.ts'

const timeoutMs = 10_000

let nowMs: number
let onTick: () => void
let events: string[]
let watchdog: Watchdog
/** How long writing a warning blocks, as it does when the log's pipe is full. */
let logBlocksMs: number

const clock: Clock = {
  nowMs: () => nowMs,
  monotonicMs: () => nowMs,
  after: () => () => {},
  every: (_, action) => {
    onTick = action
    return () => {}
  },
}

beforeEach(() => {
  nowMs = 0
  logBlocksMs = 0
  events = []
  watchdog = watchForHang(clock, timeoutMs, {
    onSuspect: () => {
      events.push('suspect')
      nowMs += logBlocksMs
    },
    onHung: () => events.push('hung'),
  })
})

/** Runs the timer after `ms`. As in the event loop, pending messages are read only afterwards. */
function tick(ms = 1000): void {
  nowMs += ms
  onTick()
}

test('never suspects an ingress that reports every second, however long the daemon pauses', () => {
  for (let seed = 1; seed <= 100; seed++) {
    const random = new SeededRandom(seed)
    let nextMessageAtMs = nowMs + 1000
    for (let ticks = 0; ticks < 2000; ticks++) {
      const pauseMs = random.below(20) === 0 ? random.below(60_000) : 0
      const isMachinePaused = random.below(2) === 0
      if (isMachinePaused) nextMessageAtMs += pauseMs
      tick(pauseMs + 980 + random.below(60))
      if (nowMs < nextMessageAtMs) continue
      watchdog.feed()
      nextMessageAtMs = nowMs + 1000
    }
    assert.deepEqual(events, [], `seed ${seed}`)
  }
})

test('reports a silent ingress as suspect and then as hung, once each', () => {
  for (let ticks = 0; ticks < 4; ticks++) tick()
  tick(60_000)
  assert.deepEqual(events, [])
  tick()
  assert.deepEqual(events, ['suspect'])
  for (let ticks = 0; ticks < 3; ticks++) tick()
  assert.deepEqual(events, ['suspect'])
  tick()
  assert.deepEqual(events, ['suspect', 'hung'])
  for (let ticks = 0; ticks < 50; ticks++) tick()
  assert.deepEqual(events, ['suspect', 'hung'])
})

test('does not kill an ingress that was blocked by the same full log pipe as the daemon', () => {
  logBlocksMs = 60_000
  for (let ticks = 0; ticks < 6; ticks++) tick()
  assert.deepEqual(events, ['suspect'])
  watchdog.feed()
  for (let ticks = 0; ticks < 5; ticks++) tick()
  assert.deepEqual(events, ['suspect'])
})
