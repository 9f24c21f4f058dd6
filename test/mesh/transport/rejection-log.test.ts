import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog, type Log } from '../../../mesh/base/log.ts'
import { RejectionLog } from '../../../mesh/transport/rejection-log.ts'
import { FakeClock } from '../../support/fakes/fake-clock.ts'

test('each reason of each address is told once a minute', async () => {
  const clock = new FakeClock()
  const told: string[] = []
  const log: Log = {
    ...silentLog,
    warn: (facts, message) =>
      told.push([message, facts['remoteAddress'], facts['reason']].join(' ')),
  }
  const refusals = new RejectionLog('refused', { clock, log })
  const one = { remoteAddress: '192.0.2.1', reason: 'no certificate' }
  const other = { ...one, remoteAddress: '192.0.2.2' }
  for (const refused of [one, other, one, other, one]) refusals.warn(refused)
  refusals.warn({ ...one, reason: 'not a member' })
  assert.deepEqual(told, [
    'refused 192.0.2.1 no certificate',
    'refused 192.0.2.2 no certificate',
    'refused 192.0.2.1 not a member',
  ])
  clock.advance(60_000)
  refusals.warn(one)
  assert.equal(told.length, 4)
})
