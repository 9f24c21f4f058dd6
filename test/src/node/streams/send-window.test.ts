import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SendWindow, type InFlightFrame } from '#node/streams/send-window.ts'

/** Sends through one queue without a limit. Each stream starts 7 s after the one before. */
function simulate(mbit: number, rttAt: (nowMs: number) => number, seconds: number, streams = 1) {
  const bytesPerMs = mbit * 125
  const windows = Array.from({ length: streams }, () => new SendWindow())
  const acks: { atMs: number; window: SendWindow; frame: InFlightFrame }[] = []
  let freeAtMs = 0
  let maxQueueMs = 0
  let bytes = 0
  for (let nowMs = 0; nowMs < seconds * 1000; nowMs += 5) {
    while (acks[0] !== undefined && acks[0].atMs <= nowMs) {
      const { window, frame } = acks.shift() ?? assert.fail()
      window.onAcknowledged(frame, nowMs)
      bytes += frame.bytes
    }
    for (const window of windows.slice(0, 1 + Math.floor(nowMs / 7000))) {
      for (let size; (size = Math.min(1 << 17, window.available(nowMs))) > 0;) {
        freeAtMs = Math.max(freeAtMs, nowMs) + size / bytesPerMs
        maxQueueMs = Math.max(maxQueueMs, freeAtMs - nowMs)
        acks.push({ atMs: freeAtMs + rttAt(nowMs), window, frame: window.onSent(size, nowMs) })
      }
    }
  }
  return { maxQueueMs, utilization: bytes / (bytesPerMs * seconds * 1000) }
}

test('a slow uplink is used fully and keeps a short queue, also with several streams for a long time', () => {
  for (const streams of [1, 3]) {
    const { maxQueueMs, utilization } = simulate(5, () => 30, 600, streams)
    assert.ok(maxQueueMs < streams * 300, `${streams} streams queue ${maxQueueMs} ms`)
    assert.ok(utilization > 0.97, `${streams} streams use ${utilization}`)
  }
})

test('a fast or long link is used fully', () => {
  for (const [mbit, rttMs] of [
    [1000, 1],
    [100, 200],
    [20, 600],
  ] as const) {
    const { utilization } = simulate(mbit, () => rttMs, mbit > 100 ? 20 : 300)
    assert.ok(utilization > 0.9, `${mbit} Mbit/s with ${rttMs} ms: ${utilization}`)
  }
})

test('a path that becomes longer is not taken for a full queue for long', () => {
  assert.ok(simulate(50, (nowMs) => (nowMs < 20_000 ? 10 : 300), 200).utilization > 0.9)
})
