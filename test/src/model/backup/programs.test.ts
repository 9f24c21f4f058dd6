import assert from 'node:assert/strict'
import { test } from 'node:test'
import { relevantProblems } from '#manager/backup/planning/program-problems.ts'
import { explainVersion } from '#model/backup/programs.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { getBody } from '#model/catalog-object.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'

test('versions are compared by number', () => {
  const refused = ['0.9.6', '0.13.1', '0.14.0', '0.100.0', '1.0.0'].filter((it) =>
    explainVersion('restic', it),
  )
  assert.deepEqual(refused, ['0.9.6', '0.13.1'])
})

test('a problem counts only on a node that needs the program, and names only that node', () => {
  const cluster = new BackupCluster()
  for (const at of [1, 2]) {
    const body = getBody(cluster.catalog, 'node', cluster.node(at)) ?? assert.fail()
    cluster.put('node', cluster.node(at), { ...body, Spec: { ...body.Spec, Role: 'worker' } })
  }
  cluster.addVolume('data', 1)
  const all = { rsync: 'rsync', restic: 'restic', rclone: 'rclone', 'rclone-sftp': 'sftp' }
  const reports = new Map([0, 1, 2].map((at) => [cluster.node(at), all]))
  const problems = (): string[] =>
    relevantProblems(cluster.catalog, backupTargetsOf(cluster.catalog), reports).map(
      ({ node, text }) => `${cluster.mesh.nodeIds.indexOf(node)} ${text}`,
    )
  assert.deepEqual(problems(), [])
  cluster.addTarget('offsite', { Address: 'sftp:host:/backups' })
  assert.deepEqual(problems(), ['0 restic', '0 sftp', '1 restic', '1 rsync'])
  cluster.addTarget('offsite', { Address: 'node:n3', StoreNode: cluster.node(2) })
  assert.deepEqual(problems(), ['0 restic', '1 restic', '1 rsync', '2 rclone'])
})
