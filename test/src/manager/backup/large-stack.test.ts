import assert from 'node:assert/strict'
import { test } from 'node:test'
import { completenessOn } from '#model/backup/complete-runs.ts'
import { imagesOfBackup } from '#model/backup/image-sets.ts'
import { repositoriesOf, updateRepository } from '#model/backup/repository.ts'
import { runRecordKey } from '#model/backup/run-record.ts'
import { namespaceLabel } from '#model/docker.ts'
import { BackupCluster } from '#test/support/backup/backup-cluster.ts'

const minute = 60_000

/** A stack with a volume for each service, on two nodes. Its backups are due, and each volume lists earlier ones. */
function dueStack(services: number, backups: number): BackupCluster {
  const cluster = new BackupCluster()
  for (let at = 0; at < services; at++) {
    cluster.addVolume(`data${at}`, 1 + (at % 2))
    cluster.putService(`shop_service${at}`, [`data${at}`], { [namespaceLabel]: 'shop' })
  }
  cluster.addTarget()
  cluster.settle()

  const Backups = Array.from({ length: backups }, (_, at) => ({
    ID: String(at).padStart(8, '0'),
    AtMs: cluster.nowMs - at * minute,
    Run: { ID: String(at).padStart(25, 'r'), Size: services },
    ImageSet: 's'.repeat(27),
  }))
  for (const repository of ofVolumes(cluster)) {
    cluster.mesh.apply([updateRepository(cluster.catalog, { ...repository, Backups })])
  }
  cluster.nowMs += minute
  return cluster
}

const ofVolumes = (cluster: BackupCluster) =>
  repositoriesOf(cluster.catalog).filter(({ Volume }) => Volume)

const runsOf = (cluster: BackupCluster) => ofVolumes(cluster).flatMap(({ Run }) => Run ?? [])

function reportAll(cluster: BackupCluster, Result: 'copied' | 'stored'): void {
  for (const body of ofVolumes(cluster)) {
    if (body.Run === undefined) continue
    const record = Result === 'copied' ? { Result } : { Result, ID: 'new', AtMs: cluster.nowMs }
    cluster.records.set(`${body.Run.Node} ${runRecordKey(body.Run, body)}`, record)
  }
  cluster.settle()
}

test('200 volumes share one set of images', () => {
  const cluster = dueStack(200, 0)
  cluster.settle()
  reportAll(cluster, 'stored')

  assert.equal(cluster.catalog.list('image-set').length, 1)
  for (const repository of ofVolumes(cluster)) {
    const [backup = assert.fail()] = repository.Backups
    assert.equal(Object.keys(imagesOfBackup(cluster.catalog, repository, backup)).length, 200)
    assert.ok(JSON.stringify(repository).length < 1000)
  }
})

test('a run that exceeds one transaction begins on a node only when it has all volumes', () => {
  const cluster = dueStack(30, 600)

  const transactions = cluster.plan()
  assert.ok(transactions.length > 4)
  for (const changes of transactions) {
    cluster.mesh.apply(changes)
    for (const runs of Map.groupBy(runsOf(cluster), ({ Node }) => Node).values()) {
      assert.ok(runs.some(({ IsPending }) => IsPending))
    }
  }

  cluster.settle()
  assert.equal(runsOf(cluster).filter(({ IsPending }) => !IsPending).length, 30)
  reportAll(cluster, 'copied')
  assert.equal(runsOf(cluster).filter(({ Instant }) => Instant?.AtMs).length, 30)
  reportAll(cluster, 'stored')
  const [newest = assert.fail()] = cluster.repository('data29').Backups
  assert.deepEqual([newest.ID, completenessOn(cluster.catalog, 'offsite')(newest)], ['new', true])
})

test('a run whose leader is lost halfway ends as an incomplete one, and the rest stays due', () => {
  const cluster = dueStack(30, 600)
  cluster.mesh.apply(cluster.plan().find((it) => it.length > 1) ?? assert.fail())

  cluster.settle()
  const begun = runsOf(cluster)
  assert.ok(begun.length > 0 && begun.length < 30)
  assert.ok(begun.every(({ IsPending }) => !IsPending))

  reportAll(cluster, 'stored')
  const [newest = assert.fail()] = cluster.repository('data0').Backups
  assert.deepEqual([newest.ID, completenessOn(cluster.catalog, 'offsite')(newest)], ['new', false])
  assert.ok((cluster.repository('data29').NextAtMs ?? Infinity) <= cluster.nowMs)
})
