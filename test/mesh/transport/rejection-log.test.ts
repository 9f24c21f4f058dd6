import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog, type Log } from '#mesh/base/log.ts'
import { RejectionLog } from '#mesh/transport/rejection-log.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('logs each address and reason once a minute', async () => {
  const clock = new FakeClock()
  const lines: string[] = []
  const log: Log = {
    ...silentLog,
    warn: (fields, message) =>
      lines.push([message, fields['remoteAddress'], fields['reason']].join(' ')),
  }
  const rejections = new RejectionLog('refused', { clock, log })
  const one = { remoteAddress: '192.0.2.1', reason: 'no certificate' }
  const other = { ...one, remoteAddress: '192.0.2.2' }
  for (const refused of [one, other, one, other, one]) rejections.warn(refused)
  rejections.warn({ ...one, reason: 'not a member' })
  assert.deepEqual(lines, [
    'refused 192.0.2.1 no certificate',
    'refused 192.0.2.2 no certificate',
    'refused 192.0.2.1 not a member',
  ])
  clock.advance(60_000)
  rejections.warn(one)
  assert.equal(lines.length, 4)
})
