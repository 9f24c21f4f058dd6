import assert from 'node:assert/strict'
import { test } from 'node:test'
import { healthOfBackup, newestOtherCopyOf } from '#clients/dashboard/ui/logic/backups.ts'
import type { BackupReport, SkippedMount } from '#model/responses/backups.ts'
import type { VolumeCopy } from '#model/volumes/copies.ts'

test('a backup is plainly ok only if it has all files of its folder', () => {
  const gaps = [{ Mount: '/srv/site/media', IsExcluded: true }] as SkippedMount[]
  const textOf = (Name: string, fields = {}) =>
    healthOfBackup({ Status: 'ok', Volume: { Name }, ...fields } as BackupReport, gaps).text
  assert.deepEqual(
    [
      textOf('/srv/site'),
      textOf('/srv/si'),
      textOf('/srv/site', { Status: 'failed' }),
      textOf('db', { Method: 'dump' }),
    ],
    ['partial', 'ok', 'failed', 'dump ok'],
  )
})

test("files that only share a volume's name are no copy of it", () => {
  const copies = [
    { Kind: 'live' },
    { Kind: 'stray' },
    { Kind: 'backup', IsOfEarlierVolume: true },
    { Kind: 'backup' },
  ].map((it) => ({ HasData: true, ...it })) as VolumeCopy[]
  assert.equal(newestOtherCopyOf(copies), copies[3])
  assert.equal(newestOtherCopyOf(copies.slice(0, 3)), undefined)
})
