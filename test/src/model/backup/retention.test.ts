import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Backup } from '#model/backup/repository.ts'
import { expiredBackups } from '#model/backup/retention.ts'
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
  const backups = Array.from({ length: 300 }, (_, at) =>
    on(String(at), at >= 200 ? { VerifiedAtMs: 1 } : {}),
  )
  const cut = cutBackups(backups)
  assert.deepEqual([cut.length, cut[0]?.ID, cut.at(-1)?.ID], [maxListedBackups, '0', '200'])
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
    'mesh.backup': 'off',
    'mesh.backup.keep': 'hourly=2, yearly=1',
    'mesh.backup.target': 'a,b',
  }
  assert.deepEqual(parseMeshLabels(labels).problems, [])
  const { isOff, keep, targets } = backupSettingsOf(labels)
  assert.deepEqual([isOff, keep, targets], [true, { hourly: 2, yearly: 1 }, ['a', 'b']])
})
