import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isUnitStopped } from '#node/containers/socket-activation.ts'

for (const [name, state, inactiveSince, isStopped] of [
  ['a stopped engine is not started', 'inactive', 5_000_000, true],
  ['a stopping engine gets no connection that would wait for it', 'deactivating', 0, true],
  ['an engine that was killed at the end of its stop is not started', 'failed', 5_000_000, true],
  ['an engine that has not run since the boot is started on demand', 'inactive', 0, false],
  ['a starting engine is waited for', 'activating', 5_000_000, false],
  ['an engine that runs again is used', 'active', 5_000_000, false],
] as const) {
  test(name, () => {
    const properties = `ActiveState=${state}\nInactiveEnterTimestampMonotonic=${inactiveSince}\n`
    assert.equal(isUnitStopped(properties), isStopped)
  })
}

test('the engine is used if systemd does not respond', () => {
  assert.equal(isUnitStopped(''), false)
})
