import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { silentLog } from '#mesh/base/log.ts'
import { logInvalidRecords } from '#node/state/invalid-records.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

test('logs an invalid record with its field, once for each writer and kind', () => {
  const node = nodeId('n'.repeat(25))
  const values: readonly (readonly [string, Json])[] = [
    ['node/incarnation', 3],
    ['node/status', null],
    ['of-a-newer-version', 'anything'],
    ['task/a', { service: 7 }],
    ['task/b', { service: 7 }],
    ['network/drained', 'no list'],
  ]
  const records = values.map(([key, value], at) => ({
    node,
    epoch: 1,
    version: at + 1,
    key,
    value,
  }))
  const lines: object[] = []

  logInvalidRecords(
    {
      watchRecords: (listener) => {
        listener(records)
        return () => {}
      },
    },
    { clock: new FakeClock(), log: { ...silentLog, warn: (fields) => void lines.push(fields) } },
  )

  assert.deepEqual(lines, [
    { node, key: 'task/a', reason: 'service: Invalid input: expected string, received number' },
    {
      node,
      key: 'network/drained',
      reason: 'value: Invalid input: expected array, received string',
    },
  ])
})
