import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog as log } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { BackupContext, RunItem } from '#node/backup/run/run-context.ts'
import { takeBackups } from '#node/backup/run/take-backup.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'

/** @param isDown - Whether the server refuses the call with this number. */
async function resultOf(isDown: (call: number) => boolean): Promise<unknown> {
  let calls = 0
  const call = async () => {
    if (!isDown(calls++)) return { id: 'a', bytes: 1 }
    throw new MeshError({ code: 'backup/failed', reason: 'connection refused' })
  }
  const clock = new FakeClock(settleMicrotasks)
  const { signal } = new AbortController()
  const open = () => ({ prepare: call, backupBytes: call, requireCapacity: call })
  const context = { open, clock, signal, log, state: { encode: async () => [] } }
  const item = { Target: 't', Run: { ID: 'run' } } as RunItem
  const results = takeBackups([item], context as unknown as BackupContext)
  await clock.run(600_000)
  return ((await results).get(item) as { Result: string }).Result
}

test('an upload waits for a server that restarts, but not for a server that has never responded', async () => {
  assert.equal(await resultOf((call) => call > 0 && call < 5), 'stored')
  assert.equal(await resultOf((call) => call === 0), 'failed')
  assert.equal(await resultOf((call) => call > 0), 'failed')
})
