import assert from 'node:assert/strict'
import { test } from 'node:test'
import { unreportedCounters } from '#ingress/detour/detour-relay.ts'
import { WatchedSocket } from '#ingress/detour/watched-socket.ts'
import type { Conn, Loop } from '#platform/io/loop.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

/** Sends a FIN on a socket in the given TCP state, and lets five minutes pass. */
async function watch(unackedSegments: number, unsentBytes: number, bytesPerCheck = 0) {
  const seen = { checks: 0, isDead: false }
  const loop = {
    shutdown() {},
    congestionState: () => {
      seen.checks++
      return { unackedSegments }
    },
    ackedBytes: () => seen.checks * bytesPerCheck,
    unsentBytes: () => unsentBytes,
  }
  const clock = new FakeClock()
  const socket = new WatchedSocket(loop as unknown as Loop, 0 as Conn, unreportedCounters())
  socket.watch(clock, () => (seen.isDead = true))
  socket.shutdown()
  await clock.run(300_000)
  return seen
}

test('a peer that acknowledges nothing is dead', async () => {
  assert.deepEqual(await watch(1, 0), { checks: 3, isDead: true })
})

test('a reader that pauses or is slow is not dead', async () => {
  assert.equal((await watch(0, 1000)).isDead, false)
  assert.equal((await watch(5, 1000, 1)).isDead, false)
})

test('an idle socket has no timer', async () => {
  assert.deepEqual(await watch(0, 0), { checks: 1, isDead: false })
})
