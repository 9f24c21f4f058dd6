import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClosedFallbackPorts } from '#node/network/closed-fallback-ports.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test("the ports of a Swarm's Traefik reopen a minute after the edge has last left it", (t) => {
  const ports = { ports: [18_080], isLocal: true, servers: [], clients: [] }
  const clock = new FakeClock()
  const onReopened = t.mock.fn()
  const closed = new ClosedFallbackPorts(clock, onReopened)
  for (const wanted of [undefined, ports, undefined, undefined, ports]) closed.follow(wanted)
  clock.advance(120_000)
  assert.equal(closed.current, ports)

  closed.follow(undefined)
  clock.advance(59_000)
  closed.follow(undefined)
  assert.equal(closed.current, ports)
  clock.advance(1000)
  assert.equal(closed.current, undefined)
  assert.equal(onReopened.mock.callCount(), 1)
})
