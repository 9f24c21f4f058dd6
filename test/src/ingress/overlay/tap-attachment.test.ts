import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TapAttachment } from '#ingress/overlay/tap-attachment.ts'
import type { Loop } from '#platform/io/loop.ts'
import { TapQueue } from '#platform/kernel/tap.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('a TAP device that refuses the ingress is reported only if that lasts', async (t) => {
  const codes = Array.from({ length: 20 }, (_, at) => (at % 2 === 0 ? 'EPERM' : 'ENODEV'))
  t.mock.method(TapQueue, 'open', () => ({ code: codes.shift() ?? 'EACCES' }))
  const clock = new FakeClock()
  const reported = new Set<string>()
  const onFailed = (code: string): void => void reported.add(code)
  const attachment = new TapAttachment('mt-a', { loop: {} as Loop, clock, onFrame() {}, onFailed })
  await clock.run(5000)
  attachment.close()
  assert.deepEqual([...reported], ['EACCES'])
})
