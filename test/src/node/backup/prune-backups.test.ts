import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { pruneBackups } from '#node/backup/run/prune-backups.ts'
import type { BackupContext, RunItem } from '#node/backup/run/run-context.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'
import { FakeClock, settleMicrotasks } from '#test/support/fakes/fake-clock.ts'

type FaultCode = 'backup/failed' | 'backup/interrupted' | 'backup/locked' | 'backup/no-repository'

/** By folder: its one backup. Only the last is kept. */
const ids = { 'r.3': 'cccccccc', 'r.2': 'bbbbbbbb', r: 'aaaaaaaa' }

/** @param faults - By `CALL FOLDER`. */
async function run(faults: Record<string, FaultCode>, isStale = false, reason = 'broken') {
  const item: RunItem = {
    Target: 't',
    Name: 'r',
    Labels: { 'mesh.backup.keep': 'last=1' },
    Backups: Object.entries(ids).map(([Folder, ID], index) => ({ ID, Folder, AtMs: 9 - index })),
    Outcomes: {},
    Run: {
      ID: 'now',
      Action: 'backup',
      Node: nodeId('n'),
      StartedAtMs: 0,
      Folder: 'r.3',
      Pruning: {},
    },
  }
  const forgotten: string[] = []
  const open = (_: RunItem, folder: keyof typeof ids) => {
    const call = async <T>(name: string, result: () => T): Promise<T> => {
      const code = faults[`${name} ${folder}`]
      if (code !== undefined) throw new MeshError({ code, reason })
      return result()
    }
    const snapshot = { id: ids[folder], timeMs: 0, tags: ['cluster=us', 'run=now'] }
    return {
      ensureFastKey: async () => {},
      prepare: async () => {
        if (isStale) delete faults[`forget ${folder}`]
      },
      snapshots: ({ onUnreadable }: { onUnreadable: (id: string, reason: string) => void }) =>
        call('list', () => {
          if (faults[`load ${folder}`] === undefined) return [snapshot]
          onUnreadable(snapshot.id, 'invalid data')
          return []
        }),
      forget: (expired: string[]) =>
        call('forget', () => forgotten.push(`${folder}/${expired.join()}`)),
    }
  }
  const { catalog } = new BackupCluster()
  const clock = new FakeClock(settleMicrotasks)
  const { signal } = new AbortController()
  const context = { clusterId: 'us', open, catalog: () => catalog, clock, signal, log: silentLog }
  const results = pruneBackups([item], context as unknown as BackupContext)
  await clock.run(600_000)
  return { forgotten: [...new Set(forgotten)], ...((await results).get(item) ?? assert.fail()) }
}

async function prune(...args: Parameters<typeof run>) {
  const { forgotten, Removed = [], Error } = await run(...args)
  return { forgotten, Removed, failed: /removed from (\S+): broken/.exec(Error ?? '')?.[1] }
}

test('retention counts the backups of all folders together', async () => {
  assert.deepEqual(await prune({}), {
    forgotten: ['r.2/bbbbbbbb', 'r/aaaaaaaa'],
    Removed: ['bbbbbbbb', 'aaaaaaaa'],
    failed: undefined,
  })
})

test('a folder that fails keeps its backups listed, and does not hold up the others', async () => {
  for (const call of ['list', 'forget']) {
    const expected = { forgotten: ['r/aaaaaaaa'], Removed: ['aaaaaaaa'], failed: 'r.2' }
    assert.deepEqual(await prune({ [`${call} r.2`]: 'backup/failed' }), expected)
  }
})

test('a backup that cannot be confirmed fails, is unlisted, and displaces nothing', async () => {
  const { forgotten, Result, Removed } = await run({ 'list r.3': 'backup/no-repository' })
  assert.deepEqual([forgotten, Result, Removed], [[], 'failed', ['cccccccc']])
})

test('the backups of a folder that is gone stay listed, and the run reports them', async () => {
  const { Removed, Missing, Error = '' } = await run({ 'list r': 'backup/no-repository' })
  assert.deepEqual([Removed, Missing], [['bbbbbbbb'], ['aaaaaaaa']])
  assert.match(Error, /the target lacks 1 of the earlier ones/)
})

test("a snapshot that cannot be read is reported in restic's words, and stays listed", async () => {
  const { Removed, Unreadable, Error = '' } = await run({ 'load r': 'backup/failed' })
  assert.deepEqual([Removed, Unreadable], [['bbbbbbbb'], ['aaaaaaaa']])
  assert.match(Error, /aaaaaaaa cannot be read: invalid data/)
  const added = await run({ 'load r.3': 'backup/failed' })
  assert.deepEqual([added.Result, added.forgotten], ['failed', []])
})

test('a lock that stays, or a target that stays silent, fails only the cleanup', async () => {
  const cases = [{ 'forget r': 'backup/locked' }, { 'list r.3': 'backup/interrupted' }] as const
  for (const faults of cases) {
    const { Result, Removed = [], Error = '' } = await run(faults)
    assert.deepEqual([Result, Removed.includes('cccccccc')], ['succeeded', false])
    assert.match(Error, /was stored, but old ones were not removed/)
  }
})

test('a target that goes down after the upload does not unlist the backup', async () => {
  const { Result, Removed } = await run(
    { 'list r.3': 'backup/failed' },
    false,
    'connection refused',
  )
  assert.deepEqual([Result, Removed], ['succeeded', undefined])
})

test('a stale lock is removed', async () => {
  const { forgotten, failed } = await prune({ 'forget r': 'backup/locked' }, true)
  assert.deepEqual([forgotten.length, failed], [2, undefined])
})
