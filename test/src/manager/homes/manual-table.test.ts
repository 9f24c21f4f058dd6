// Checks each cell of the manual's table of mounts, and its lists of paths, against the leader's decisions.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { parse } from 'yaml'
import { beginForDeploy } from '#api/services/begin-restore-point.ts'
import { skippedMountsOf } from '#manager/backup/planning/gaps.ts'
import { findDataRisks } from '#model/access/data-risks.ts'
import { backupSubjectsOf } from '#model/backup/planning/coverage.ts'
import type { BackupTarget } from '#model/backup/target.ts'
import type { Mount } from '#model/container-spec.ts'
import { cacheFolders, isDataPath, projectParents, systemPaths } from '#model/data-paths.ts'
import { namespaceLabel, type TaskState } from '#model/docker.ts'
import { deployLabel } from '#model/service.ts'
import type { TaskView } from '#model/task.ts'
import { restorePointOf } from '#model/volumes/restore-point.ts'
import { findImmovable } from '#model/volumes/transfer-groups.ts'
import { volumesOf } from '#model/volumes/volume.ts'
import { HomeCluster, type StatefulOptions } from './home-cluster.ts'

const docs = join(import.meta.dirname, '../../../../docs')
const page = readFileSync(join(docs, 'data/volumes.md'), 'utf8')

interface Example extends StatefulOptions {
  /** The `VOLUME` of the image. */
  readonly declared?: string
}

const volume = (Source: string, Options?: Record<string, string>): Mount[] => [
  {
    Type: 'volume',
    ...(Source && { Source }),
    Target: '/data',
    ...(Options && { VolumeOptions: { DriverConfig: { Name: 'local', Options } } }),
  },
]
const bind = (Source: string, ReadOnly = false): Mount[] => [
  { Type: 'bind', Source, Target: '/data', ReadOnly },
]
const labelled = (label: string, mounts: Mount[]): Example => ({
  mounts,
  Labels: { [label]: '/data' },
})
const folders = [
  '/srv/pg',
  '/srv/app.db',
  '/usr/local/src/wiki',
  '/etc/letsencrypt',
  '/run/media/a',
]

/** By the start of a row. */
const examples: Record<string, Example[]> = {
  'A named volume': [{ mounts: volume('data') }],
  'An anonymous volume': [{ mounts: volume('') }, { declared: '/data' }, { declared: '/tmpl' }],
  'A folder or a file': [
    ...folders.map((path) => ({ mounts: bind(path) })),
    { mounts: volume('data', { type: 'none', o: 'bind', device: '/srv/pg' }) },
  ],
  'A volume for each replica': [{ mounts: volume('data-{{.Task.Slot}}'), replicas: 2 }],
  'A volume in `mesh.backup.exclude`': [labelled('mesh.backup.exclude', volume('data'))],
  'A volume or a folder of other': [volume('data'), bind('/srv/pg')].flatMap((mounts) => [
    { mounts, replicas: 2 },
    { mounts, Mode: { Global: {} } },
  ]),
  'Shared storage': [
    { mounts: volume('data', { type: 'nfs', device: ':/data' }) },
    labelled('mesh.volume.shared', volume('data')),
    labelled('mesh.volume.shared', bind('/srv/pg')),
  ],
  'A cache': [
    { mounts: [{ Type: 'tmpfs', Target: '/data' }] },
    labelled('mesh.volume.cache', volume('data')),
    labelled('mesh.volume.cache', bind('/srv/pg')),
    { declared: '/tmp' },
    { declared: '/var/cache/nginx' },
  ],
  'No data': [
    { mounts: bind('/srv/pg', true) },
    ...[
      '/srv/php.sock',
      '/',
      '/etc',
      '/etc/localtime',
      '/lib/modules',
      '/var/lib/docker/volumes',
    ].map((path) => ({ mounts: bind(path) })),
  ],
}

/** A cluster whose nodes report an image's `VOLUME` before they start its container. */
class DeclaringCluster extends HomeCluster {
  declared: string | undefined

  override report(task: TaskView, state: TaskState): boolean {
    const { declared } = this
    const isMounted = task.spec.settings.Mounts?.some(({ Target }) => Target === declared)
    if (declared === undefined || isMounted) return super.report(task, state)

    const isHeld = state === 'running' && task.body.ReportsImageVolumes === true
    if (!super.report(task, isHeld ? 'ready' : state)) return false
    this.patchRecord(task, { imageVolumes: [declared] })
    return true
  }
}

function deploy({ declared, ...options }: Example, labels = {}): HomeCluster {
  const cluster = new DeclaringCluster()
  cluster.declared = declared
  const Labels = { ...options.Labels, ...labels, [namespaceLabel]: 'shop', [deployLabel]: '1' }
  cluster.deploy('db', { mounts: [], ...options, Labels })
  cluster.wait(4000)
  assert.ok(cluster.running.length > 0)
  return cluster
}

function isBackedUp({ catalog }: HomeCluster): boolean {
  const target = { Name: 'offsite' } as BackupTarget
  return backupSubjectsOf(catalog, [target]).some((it) => it.volume !== null && it.isCovered)
}

/** Returns the cells that describe what the cluster does with an example. */
function observe(example: Example, expectsRequest: boolean): string[] {
  const cluster = deploy(example)
  const { catalog, observed } = cluster.view
  const kept = volumesOf(catalog).filter(({ home }) => home !== null)
  const moves = kept.some((it) => findImmovable(observed, it) === null)
  const hasBackup = isBackedUp(cluster)

  cluster.apply(beginForDeploy(cluster, 'shop', { isOptional: false, own: new Map() }).changes)
  const copied = restorePointOf(cluster.catalog, 'shop')?.Volumes ?? []

  const cells = [kept.length > 0, hasBackup, copied.length > 0, moves].map((it): string =>
    it ? 'yes' : 'no',
  )
  const isRequested =
    expectsRequest && !hasBackup && isBackedUp(deploy(example, { 'mesh.backup.include': '/data' }))
  return isRequested ? cells.with(1, 'on request') : cells
}

const [header, , ...rows] = (/^\| Mount .*?\n\n/ms.exec(page)?.[0] ?? '')
  .trim()
  .split('\n')
  .map((line) => line.split(/ *\| */).slice(1, -1))

test('the table has the known columns, and a row for each kind of example', () => {
  assert.deepEqual(header, ['Mount', 'Home', 'Backup', 'Restore point', 'Move'])
  assert.equal(rows.length, Object.keys(examples).length)
})

for (const [title = '', ...cells] of rows) {
  test(`the row "${title}" is true`, () => {
    const key = Object.keys(examples).find((it) => title.replace('[', '').startsWith(it))
    for (const example of examples[key ?? ''] ?? assert.fail('the row has no example')) {
      const found = observe(example, cells.includes('on request'))
      assert.deepEqual(found, cells, JSON.stringify(example))
    }
  })
}

const labelsIn = (hint = ''): Record<string, string>[] =>
  (hint.match(/(?<=set `)[^`]+/g) ?? []).map((text) => parse(text))

test('each label that a hint gives ends the risk or the gap that it is about', () => {
  const cluster = deploy({ mounts: volume('data'), Labels: { 'mesh.volume.cache': '/other' } })
  const scaled = { ...cluster.service('db').body.Spec, Mode: { Replicated: { Replicas: 2 } } }
  const ofRisk = labelsIn(findDataRisks(cluster.view, scaled)[0]?.remedy)
  assert.deepEqual(ofRisk.at(-1), { 'mesh.volume.cache': '/other,/data' })
  for (const labels of ofRisk) {
    const Labels = { ...scaled.Labels, ...labels }
    assert.deepEqual(findDataRisks(cluster.view, { ...scaled, Labels }), [])
  }

  const replicated = { mounts: volume('data'), replicas: 2 }
  const ofGap = labelsIn(skippedMountsOf(deploy(replicated).catalog, true)[0]?.Remedy)
  assert.deepEqual([ofRisk.length, ofGap.length], [2, 2])
  for (const labels of ofGap) {
    assert.deepEqual(skippedMountsOf(deploy(replicated, labels).catalog, true), [])
  }
})

const pathsIn = (text = ''): string[] => text.match(/(?<=`)\/[\w/]*(?=`)/g) ?? []

test('the manual lists the paths that are no data', () => {
  const [, system, data] = /^The system's paths (.*?)\. Paths below (.*?)\n/ms.exec(page) ?? []
  const listed = pathsIn(system)
  assert.deepEqual(listed.filter(isDataPath), [])
  const unlisted = systemPaths.filter((path) => !listed.includes(path))
  assert.ok(unlisted.every((path) => path.startsWith('/etc/')))
  assert.deepEqual(['/etc', ...pathsIn(data).sort()], projectParents)

  const stacks = readFileSync(join(docs, 'apps/stacks.md'), 'utf8')
  assert.deepEqual(pathsIn(/^A `VOLUME` at or below .*/m.exec(stacks)?.[0]), cacheFolders)
})
