import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DialQueue, type DialTurn } from '#ingress/tunnel/dial-queue.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

function addDials(count: number, isRepeated: boolean) {
  const clock = new FakeClock()
  const queue = new DialQueue(clock)
  const started: DialTurn[] = []
  const turns = Array.from({ length: count }, () =>
    queue.add(isRepeated, (turn) => started.push(turn)),
  )
  return { clock, queue, started, turns }
}

test('runs few handshakes at once, and starts the next when a handshake ends', () => {
  const { clock, started, turns } = addDials(40, true)
  for (const turn of started) turn.onConnected()
  clock.advance(1500)
  assert.equal(started.length, 4)
  turns[4]?.release()
  turns[0]?.release()
  turns[0]?.release()
  assert.deepEqual(started.slice(4), [turns[5]], 'the cancelled dial never starts')
})

test('a first dial passes the repeated dials that wait', () => {
  const { queue, started } = addDials(40, true)
  for (let at = 0; at < 40; at++) queue.add(false, (turn) => started.push(turn))
  assert.equal(started.length, 16)
})

test('peers that are gone or frozen do not hold up the other dials', () => {
  const { clock, started } = addDials(12, true)
  clock.advance(100)
  assert.equal(started.length, 8)
  for (const turn of started) turn.onConnected()
  clock.advance(2000)
  assert.equal(started.length, 12)
})
