import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { Backup } from '#model/backup/repository.ts'
import { nodeId } from '#mesh/base/ids.ts'
import {
  expiredBackups,
  hasExpiredBackups,
  planPruning,
  unlistedBackups,
  type TargetSnapshot,
} from '#model/backup/retention.ts'
import { cutBackups, maxListedBackups } from '#model/backup/run-record.ts'
import { backupSettingsOf } from '#model/labels/backup-labels.ts'
import { parseMeshLabels } from '#model/labels/mesh-labels.ts'

const on = (ID: string, fields: Partial<Backup> = {}): Backup => ({
  ID,
  AtMs: Date.parse(ID),
  ...fields,
})
const idsOf = (backups: readonly Backup[]): string[] => backups.map(({ ID }) => ID)

const problemOf = (label: string, value: string) =>
  parseMeshLabels({ [label]: value }).problems[0]?.text ?? ''

test('a year of daily backups leaves seven days, four weeks and six months', () => {
  let kept: Backup[] = []
  for (let day = 1; day <= 365; day++) {
    const added = on(new Date(Date.UTC(2030, 0, day)).toISOString().slice(0, 10))
    const expired = expiredBackups(added, kept, backupSettingsOf({}).keep)
    kept = [added, ...kept.filter((backup) => !expired.includes(backup))]
  }
  assert.equal(
    idsOf(kept).join(' ').replaceAll('2030-', ''),
    '12-31 12-30 12-29 12-28 12-27 12-26 12-25 12-22 12-15 11-30 10-31 09-30 08-31 07-31',
  )
})

for (const [rule, earlier, start, end] of [
  ['hourly', '2030-01-01T09:59Z', '2030-01-01T10:00Z', '2030-01-01T10:59Z'],
  ['monthly', '2029-12-31', '2030-01-01', '2030-01-31'],
  ['monthly', '2029-01-31', '2030-01-01', '2030-01-31'],
  ['yearly', '2029-12-31', '2030-01-01', '2030-12-31'],
] as const) {
  test(`the rule ${rule} counts ${start} with ${end}, and apart from ${earlier}`, () => {
    const expired = expiredBackups(on(end), [on(earlier), on(start)], { [rule]: 3 })
    assert.deepEqual(idsOf(expired), [start])
  })
}

test('the newest verified backup, a backup of the other form and one from the future stay', () => {
  const verified = { VerifiedAtMs: 1 }
  const earlier = [
    ...[on('2030-01-01', verified), on('2030-01-02', verified), on('2030-01-03')],
    ...[on('2030-01-04', { IsDump: true }), on('2031-01-01')],
  ]
  assert.deepEqual(idsOf(expiredBackups(on('2030-02-01'), earlier, { last: 1 })), [
    '2030-01-03',
    '2030-01-01',
  ])
})

test('a list that is cut keeps its newest verified backup', () => {
  const backups = Array.from({ length: 1300 }, (_, at) =>
    on(String(at), at >= 1200 ? { VerifiedAtMs: 1 } : {}),
  )
  const cut = cutBackups(backups)
  assert.deepEqual([cut.length, cut[0]?.ID, cut.at(-1)?.ID], [maxListedBackups, '0', '1200'])
})

test('malformed backup labels are rejected, and valid ones are read', () => {
  assert.match(problemOf('mesh.backup', 'sometimes'), /^mesh.backup=sometimes: must be a cron/)
  assert.match(problemOf('mesh.backup.timezone', 'Mars/Base'), /must be a time zone/)
  assert.match(problemOf('mesh.backup.method', 'freeze'), /must be pause, stop or live/)
  assert.match(problemOf('mesh.backup.dump', ' '), /must be a shell command/)
  assert.match(problemOf('mesh.backup.metod', 'stop'), /did you mean mesh.backup.method/)
  for (const keep of ['last=0', '7', 'dayly=3', 'last=1,last=2', '']) {
    assert.match(problemOf('mesh.backup.keep', keep), /must be counts/, keep)
  }
  const labels = {
    'mesh.backup': 'none',
    'mesh.backup.keep': 'hourly=2, yearly=1',
    'mesh.backup.target': 'a,b',
  }
  assert.deepEqual(parseMeshLabels(labels).problems, [])
  const { isOff, keep, targets } = backupSettingsOf(labels)
  assert.deepEqual([isOff, keep, targets], [true, { hourly: 2, yearly: 1 }, ['a', 'b']])
})

const snapshot = (id: string, timeMs: number, ...tags: string[]): TargetSnapshot => {
  return { id: id.repeat(64), folder: 'r', timeMs, tags }
}

describe('the pruning', () => {
  const day = 86_400_000
  /** One backup a day, `a` being the oldest. The run has reported `d`. */
  const stored = ['a', 'b', 'c', 'd'].map((id, at) =>
    snapshot(id, at * day, 'cluster=us', `run=${id}`),
  )
  const Run = {
    ID: 'd',
    Action: 'backup',
    Node: nodeId('n'),
    StartedAtMs: 3 * day,
    Folder: 'r',
    Pruning: {},
  } as const
  const repository = {
    Target: 't',
    Name: 'r',
    Labels: { 'mesh.backup.keep': 'last=3' },
    Backups: stored.map(({ id, timeMs }) => ({ ID: id.slice(0, 8), AtMs: timeMs })).toReversed(),
    Outcomes: {},
    Run,
  }
  const forgotten = (snapshots: readonly TargetSnapshot[], fields: object = {}): string =>
    planPruning({ ...repository, ...fields }, snapshots, 'us')
      .forget.map(({ id }) => id[0])
      .join('')

  test('counts no snapshot that the catalog does not list, and removes only those of the run', () => {
    const flood = ['1', '2', '3', '4'].map((id) => snapshot(id, 3 * day - 1, 'cluster=us'))
    assert.equal(forgotten([...stored, ...flood, snapshot('5', 0, 'run=d')]), 'a5')
  })

  test('removes nothing unless the target has the snapshot of this run', () => {
    for (const last of [[], [snapshot('d', 0, 'cluster=us', 'run=earlier')]]) {
      const plan = planPruning(repository, [...stored.slice(0, 3), ...last], 'us')
      assert.deepEqual(plan, { isConfirmed: false, forget: [], missing: [], dropped: ['dddddddd'] })
    }
  })

  test('does not count a listed backup that the target lacks', () => {
    assert.equal(forgotten(stored.toSpliced(2, 1)), '')
  })

  test('does not take a snapshot in another folder for a listed backup with the same id', () => {
    const forged = { ...snapshot('c', 2 * day, 'cluster=us'), folder: 'r.2' }
    assert.equal(forgotten(stored.with(2, forged)), '')
  })

  test('leaves an expired backup that another cluster has stored, also after a failed upload', () => {
    const inherited = stored.with(0, snapshot('a', 0, 'cluster=lost', 'run=a'))
    const failed = { ...Run, ID: 'e', Pruning: { Error: 'refused', Upload: 'failed' } }
    for (const fields of [{}, { Run: failed }]) {
      assert.deepEqual([forgotten(stored, fields), forgotten(inherited, fields)], ['a', ''])
    }
  })

  test('has something to remove only if the list is longer than its rules allow', () => {
    const lists = [0, 3, 4].map((count) => repository.Backups.slice(0, count))
    const results = lists.map((Backups) => hasExpiredBackups({ ...repository, Backups }))
    assert.deepEqual(results, [false, false, true])
  })

  test('describes an unlisted backup with the folder and the form that a restore needs', () => {
    const { Run: _ended, ...idle } = repository
    const dump = { ...snapshot('1', day, 'dump'), folder: 'r.2' }
    assert.deepEqual(unlistedBackups(idle, [...stored, dump]), [
      { ID: '11111111', AtMs: day, Folder: 'r.2', IsDump: true },
    ])
  })

  const planAfter = (days?: number) => {
    const mark = days === undefined ? {} : { MissingSinceMs: (3 - days) * day }
    const Backups = repository.Backups.map((it, at) => (at === 0 ? it : { ...it, ...mark }))
    const { missing, dropped } = planPruning({ ...repository, Backups }, stored.slice(3), 'us')
    return `${missing.length} ${dropped.length}`
  }

  test('keeps the backups that an empty target lacks listed for 30 days', () => {
    assert.deepEqual([planAfter(), planAfter(30), planAfter(31)], ['3 0', '3 0', '0 3'])
  })

  test('unlists an expired backup that an interrupted pruning has removed', () => {
    const { missing, dropped } = planPruning(repository, stored.slice(1), 'us')
    assert.deepEqual([missing, dropped], [[], ['aaaaaaaa']])
  })

  test('unlists the backups that a lost cluster has removed after it saved its list', () => {
    const snapshots = [snapshot('1', day), ...stored.slice(3)]
    const plan = planPruning({ ...repository, RecoveredFolders: ['r'] }, snapshots, 'us')
    assert.deepEqual([plan.missing.length, plan.dropped.length], [0, 3])
  })

  test('unlists the last backup of an earlier folder too, unless the target has no later one', () => {
    const Backups = repository.Backups.map((it, at) => (at === 3 ? { ...it, Folder: 'old' } : it))
    const recovered = { ...repository, Backups, RecoveredFolders: ['r'] }
    const plan = planPruning(recovered, stored.slice(1), 'us')
    assert.deepEqual([plan.missing, plan.dropped], [[], ['aaaaaaaa']])
    assert.equal(planPruning(recovered, stored.slice(3), 'us').missing.length, 3)
    const withUnlisted = [snapshot('1', day, 'cluster=lost'), ...stored.slice(3)]
    assert.deepEqual(planPruning(recovered, withUnlisted, 'us').missing, [])
  })

  test('removes only the snapshot of a run that is incomplete', () => {
    const fields = { Run: { ...Run, ID: 'e', Pruning: { Error: 'unreadable' } } }
    assert.equal(forgotten([...stored, snapshot('e', 4 * day, 'run=e')], fields), 'e')
  })

  test('finds only the earlier backups of another cluster, and only after a recovery', () => {
    const others = [snapshot('1', day), snapshot('2', 9 * day), snapshot('3', day, 'cluster=us')]
    const found = (fields: object) =>
      planPruning({ ...repository, ...fields }, [...stored, ...others], 'us').found
    assert.deepEqual(
      [found({}), found({ RecoveredFolders: ['r'] })],
      [undefined, [{ ID: '11111111', AtMs: day }]],
    )
  })
})

test('a backup that somebody asked for stays for seven days, unless the policy has only `last`', () => {
  const good = on('2030-01-01T09:00:00Z', { IsRequested: true })
  const later = [10, 11, 12].map((hour) => on(`2030-01-01T${hour}:00:00Z`))
  const isExpired = (now: string, labels = {}) =>
    expiredBackups(on(now), [good, ...later], backupSettingsOf(labels).keep).includes(good)
  assert.equal(isExpired('2030-01-01T13:00:00Z'), false)
  assert.equal(isExpired('2030-01-08T08:00:00Z', { 'mesh.backup.keep': 'last=1,daily=1' }), false)
  assert.equal(isExpired('2030-01-08T10:00:00Z'), true)
  assert.equal(isExpired('2030-01-01T13:00:00Z', { 'mesh.backup.keep': 'last=2' }), true)
})
