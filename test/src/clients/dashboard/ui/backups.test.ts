import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  backupProblemOf,
  labelOfBackup,
  newestOtherCopyOf,
  problemOfTarget,
} from '#clients/dashboard/ui/logic/backups.ts'
import type { NodeSummary } from '#model/cluster/watch.ts'
import type { ReportedFinding } from '#model/diagnosis/report.ts'
import type { ApiBackupTarget, JudgedBackup, SkippedMount } from '#model/responses/backups.ts'
import type { VolumeReport } from '#model/volumes/report.ts'

test('a backup is plainly ok only if it has all files of its folder', () => {
  const gaps = [{ Mount: '/srv/site/media', IsExcluded: true }] as SkippedMount[]
  const textOf = (Name: string, fields = {}) =>
    labelOfBackup(
      { Health: { Level: 'ok', Text: 'ok' }, Volume: { Name }, ...fields } as JudgedBackup,
      gaps,
    ).text
  assert.deepEqual(
    [
      textOf('/srv/site'),
      textOf('/srv/si'),
      textOf('/srv/site', { Health: { Level: 'error', Text: 'failed' } }),
      textOf('/srv/site', { Method: 'dump' }),
    ],
    ['partial', 'ok', 'failed', 'ok'],
  )
})

test('a volume shows the worst problem of its own backups', () => {
  const reports = [
    ['a', 'ok'],
    ['a', 'warning'],
    ['a', 'error'],
    ['b', 'ok'],
  ].map(([ID, Level]) => ({ Volume: { ID }, Health: { Level, Text: Level } })) as JudgedBackup[]
  assert.deepEqual(
    ['a', 'b'].map((ID) => backupProblemOf({ ID } as VolumeReport, reports)?.text),
    ['error', undefined],
  )
})

const targets = [{ Name: 'local', StoreNode: 'home' }, { Name: 'far' }] as ApiBackupTarget[]

/** Returns the text of the newest other copy of `/srv/site`, whose home is the node `home`. */
function otherCopyAmong(copies: readonly object[], facts: object = {}): string | undefined {
  const Copies = copies.map((it) => ({ HasData: true, Place: 'far', At: '2020-01-02', ...it }))
  const volume = { ID: 'v', Name: '/srv/site', HomeID: 'home', Copies } as unknown as VolumeReport
  return newestOtherCopyOf(volume, { reports: [], gaps: [], targets, ...facts })?.text
}

test("files that only share a volume's name are no copy of it", () => {
  const unrelated = [
    { Kind: 'live' },
    { Kind: 'stray' },
    { Kind: 'backup', IsOfEarlierVolume: true },
  ]
  assert.equal(otherCopyAmong(unrelated), undefined)
  assert.equal(otherCopyAmong([...unrelated, { Kind: 'backup' }]), 'backup on far')
})

test('the newest other copy survives the loss of the home', () => {
  const atHome = [
    { Kind: 'restore-point', NodeID: 'home' },
    { Kind: 'set-aside', NodeID: 'home' },
    { Kind: 'backup', Place: 'local' },
  ]
  assert.equal(otherCopyAmong(atHome), undefined)
  const former = { Kind: 'former', NodeID: 'other', Place: 'n3' }
  assert.equal(otherCopyAmong([...atHome, former]), 'former data on n3')

  const reports = ['local', 'far'].map((Target, at) => ({
    Target,
    Volume: { ID: 'v' },
    Backups: [{ AtMs: 9 - at }],
  }))
  assert.equal(otherCopyAmong(atHome, { reports }), 'backup on far')
})

test('the newest other copy says that it is partial or a dump', () => {
  const gaps = [{ Mount: '/srv/site/media', IsExcluded: true }]
  assert.equal(otherCopyAmong([{ Kind: 'backup' }], { gaps }), 'partial backup on far')
  assert.equal(otherCopyAmong([{ Kind: 'backup', IsDump: true }]), 'dump on far')
})

const textsOf = (State: string | null, Topic?: string) => {
  const nodes = new Map(State ? [['home', { Name: 'n2', State } as NodeSummary]] : [])
  const findings = [{ Check: 'backups', Topic }] as ReportedFinding[]
  return targets.map((it) => problemOfTarget(it, nodes, findings)?.text)
}

test('a target has a problem if its node is lost, or if the doctor cannot reach it', () => {
  assert.deepEqual(textsOf('ready'), [undefined, undefined])
  assert.deepEqual(textsOf('down'), ['n2 is down', undefined])
  assert.deepEqual(textsOf(null), ['its node was removed', undefined])
  assert.deepEqual(textsOf('ready', 'backup-target/far'), [undefined, 'check failed'])
})
