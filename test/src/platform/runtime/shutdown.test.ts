import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { silentLog, type Log } from '#mesh/base/log.ts'
import { closeTimeoutMs, ShutdownSteps } from '#platform/runtime/shutdown.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('logs a step that hangs and still runs the later steps', async () => {
  const clock = new FakeClock()
  const events: unknown[] = []
  const log: Log = { ...silentLog, warn: (fields) => events.push(fields['step']) }
  const shutdown = new ShutdownSteps(clock, log)
  const scope = new AsyncDisposableStack()
  scope.defer(() => shutdown.run('last', Promise.resolve()).then(() => void events.push('done')))
  scope.use(shutdown.withDeadline('hung', { [Symbol.asyncDispose]: () => new Promise(() => {}) }))
  const disposed = scope.disposeAsync()
  await setImmediate()
  clock.advance(closeTimeoutMs)
  await disposed
  clock.advance(closeTimeoutMs)
  assert.deepEqual(events, ['hung', 'done'])
})
