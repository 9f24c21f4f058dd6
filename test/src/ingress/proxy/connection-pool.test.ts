import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConnectionPool } from '#ingress/proxy/connection-pool.ts'
import type { UpstreamStream } from '#ingress/http/message/streams.ts'

/** Whether a request that cannot be retried gets a private connection that was idle for `idleMs`. */
function isReused(keepAliveSeconds: number | null, idleMs: number): boolean {
  const stream: Partial<UpstreamStream> = {
    keepAliveSeconds,
    idleSinceMs: 0,
    setIdle() {},
    close() {},
  }
  const pool = new ConnectionPool(true)
  pool.release(stream as UpstreamStream, 0)
  return pool.acquireStream('http', idleMs, false) === stream
}

test('a private connection is not used close to the timeout that its server has announced', () => {
  assert.equal(isReused(5, 3900), true)
  assert.equal(isReused(5, 4900), false)
  assert.equal(isReused(600, 91_000), false)
  assert.equal(isReused(null, 40_000), true)
})

test('a short announced timeout leaves time for the next request of a login', () => {
  assert.equal(isReused(1, 800), true)
})
