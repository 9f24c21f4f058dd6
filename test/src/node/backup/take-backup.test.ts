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
  const item = { Target: 't', Backups: [], Run: { ID: 'run' } } as unknown as RunItem
  const results = takeBackups([item], context as unknown as BackupContext)
  await clock.run(600_000)
  return ((await results).get(item) as { Result: string }).Result
}

test('an upload waits for a server that restarts, but not for a server that has never responded', async () => {
  assert.equal(await resultOf((call) => call > 0 && call < 5), 'stored')
  assert.equal(await resultOf((call) => call === 0), 'failed')
  assert.equal(await resultOf((call) => call > 0), 'failed')
})

function openByName({ Target }: RunItem) {
  const call = async () => {
    if (Target === 'good') return { id: 'a', bytes: 1 }
    throw new MeshError({ code: 'backup/interrupted', reason: 'no answer' })
  }
  return { prepare: call, backupBytes: call, requireCapacity: call }
}

test('a run waits for a silent target once, and not for each of its repositories', async () => {
  const clock = new FakeClock(settleMicrotasks)
  const { signal } = new AbortController()
  const context = { open: openByName, clock, signal, log, state: { encode: async () => [] } }
  const items = ['lost', 'lost', 'lost', 'good'].map(
    (Target) => ({ Target, Run: { ID: 'run', Base: 'b' } }) as RunItem,
  )

  const startMs = clock.monotonicMs()
  const ending = takeBackups(items, context as unknown as BackupContext).then((results) => ({
    results: items.map((it) => (results.get(it) as { Result: string }).Result),
    minutes: Math.round((clock.monotonicMs() - startMs) / 60_000),
  }))
  await clock.run(600_000)
  assert.deepEqual(await ending, { results: ['failed', 'failed', 'failed', 'stored'], minutes: 2 })
})
