import assert from 'node:assert/strict'
import { test } from 'node:test'
import { planRestore } from '#api/cluster/restore-plan.ts'
import { takeSnapshot, type ClusterSnapshot } from '#api/cluster/snapshot-file.ts'
import { hasState } from '#api/recovery/recovery-plan.ts'
import { stateDigestOf } from '#manager/backup/planning/state-backups.ts'
import type { BackupTarget } from '#model/backup/target.ts'
import { updateChange } from '#model/catalog-object.ts'
import { project, rowOf } from '#model/kinds.ts'
import { readCarried } from '#model/releases/by-hand.ts'
import { specIdsOf } from '#model/releases/release-spec.ts'
import { releasesOf } from '#model/releases/release.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { rollBackStack } from '#test/support/release-writes.ts'
import { releaseStack, statesOfReleases, submitStack } from '#test/support/released-cluster.ts'

const clusterId = idOf('cluster')

function newCluster(seed = 1): FakeCluster {
  const cluster = new FakeCluster(seed)
  cluster.addNode('n1')
  cluster.failingImages.add('bad')
  return cluster
}

function shopWith(...images: string[]): FakeCluster {
  const cluster = newCluster()
  for (const web of images) releaseStack(cluster, 'shop', { web })
  return cluster
}

const snapshotOf = ({ catalog, nowMs }: FakeCluster): ClusterSnapshot =>
  takeSnapshot(catalog, { clusterId, takenAtMs: nowMs })

const batchesOf = ({ catalog, nowMs }: FakeCluster, snapshot: ClusterSnapshot) =>
  planRestore(catalog, snapshot, { clusterId, nowMs }).batches

/** Restores with a pass of the leader after every change, since a large restore may split anywhere. */
function restore(cluster: FakeCluster, snapshot: ClusterSnapshot): void {
  for (const change of batchesOf(cluster, snapshot).flat()) {
    cluster.apply([change])
    cluster.pass()
  }
  cluster.advance(60_000)
  cluster.converge()

  const stored = cluster.catalog.list('release-spec').map(({ id }) => id)
  assert.deepEqual(new Set(stored), specIdsOf(releasesOf(cluster.catalog, 'shop')))
}

function imageAfterRollback(cluster: FakeCluster): string {
  for (const changes of rollBackStack(cluster, 'shop').transactions) cluster.apply(changes)
  cluster.converge()
  return cluster.service('shop_web').template.image
}

const targets: Record<string, () => FakeCluster> = {
  'an empty cluster': () => newCluster(2),
  'a cluster with an earlier release': () => shopWith('v1'),
  'a cluster with later releases': () => shopWith('v1', 'v2', 'v3', 'v4'),
  'a cluster whose later release is going on': () => {
    const cluster = shopWith('v1', 'v2')
    submitStack(cluster, 'shop', { web: 'v3' })
    return cluster
  },
  'a cluster that has replaced every service of the stack': () => {
    const cluster = shopWith('v1', 'v2')
    releaseStack(cluster, 'shop', { site: 'v3' }, ['shop_web'])
    return cluster
  },
}

for (const [name, create] of Object.entries(targets)) {
  test(`restores the history of a stack into ${name}`, () => {
    const snapshot = snapshotOf(shopWith('v1', 'v2'))
    const cluster = create()
    restore(cluster, snapshot)
    assert.deepEqual(statesOfReleases(cluster, 'shop'), ['2 succeeded', '1 succeeded'])
    assert.deepEqual(batchesOf(cluster, snapshot), [])
    assert.equal(imageAfterRollback(cluster), 'v1')
  })
}

test('a restored release that had not ended has failed, and writes no spec', () => {
  const origin = shopWith('v1')
  submitStack(origin, 'shop', { web: 'v2', worker: 'v2' })
  const snapshot = snapshotOf(origin)

  for (const cluster of [origin, newCluster(2)]) {
    restore(cluster, snapshot)
    assert.deepEqual(statesOfReleases(cluster, 'shop'), ['2 failed', '1 succeeded'])
    assert.equal(releasesOf(cluster.catalog, 'shop')[0]?.Cause?.Code, 'ended')
    assert.deepEqual(
      cluster.running.map(({ spec }) => spec.image),
      ['v1'],
    )
    assert.equal(cluster.service('shop_worker').body.Inactive, 'its turn in release 2 has not come')
    assert.deepEqual(batchesOf(cluster, snapshot), [])
  }
})

test('a restore makes a stopped service inactive again', () => {
  const cluster = shopWith('v1')
  releaseStack(cluster, 'shop', { web: 'bad', worker: 'v2' })
  const snapshot = snapshotOf(cluster)

  const stored = cluster.catalog.get('service', cluster.service('shop_worker').id) ?? assert.fail()
  const { Inactive: _left, ...stopped } = cluster.service('shop_worker').body
  cluster.apply([updateChange(stored, stopped)])
  restore(cluster, snapshot)
  assert.equal(cluster.service('shop_worker').body.Inactive, 'release 2 went back')
})

test('a restored release keeps its version of a secret, which does not look rotated', () => {
  const origin = newCluster()
  const ids = ['one', 'two', 'three'].map((text) => {
    const secret = origin.putSecret('key', text)
    const TaskTemplate = { ContainerSpec: { Image: text, Secrets: [secret] } }
    releaseStack(origin, 'shop', { web: { TaskTemplate } })
    return secret.SecretID
  })

  const cluster = newCluster(2)
  while (cluster.catalog.index < origin.catalog.index) cluster.setLabels('n1', {})
  for (const changes of batchesOf(cluster, snapshotOf(origin))) {
    cluster.apply(changes)
    cluster.converge()
  }

  const { catalog } = cluster
  const read = releasesOf(catalog, 'shop').flatMap((release) =>
    release.Services.flatMap(
      (entry) =>
        readCarried(catalog, release, entry, 'Own')?.Spec.TaskTemplate.ContainerSpec.Secrets ?? [],
    ),
  )
  assert.deepEqual(read.map(({ SecretID }) => SecretID).toReversed(), ids)
  assert.equal(catalog.list('secret').length, 3)
})

test('a recovery does not take a stack of the same name for its own earlier attempt', () => {
  const other = newCluster(2)
  releaseStack(other, 'shop', { web: 'other' })
  const target = { Name: 'offsite' } as BackupTarget
  assert.throws(() => hasState(other.catalog, snapshotOf(shopWith('v1')), target), /not empty/)
})

test('the state is due for a backup again once a release has ended', () => {
  const cluster = shopWith('v1')
  submitStack(cluster, 'shop', { web: 'v2' })
  cluster.pass()
  assert.equal(cluster.service('shop_web').template.image, 'v2')
  const during = stateDigestOf(cluster.catalog)

  for (let step = 0; step < 5; step++) {
    cluster.converge()
    cluster.advance(10_000)
  }
  assert.equal(statesOfReleases(cluster, 'shop')[0], '2 succeeded')
  assert.notEqual(stateDigestOf(cluster.catalog), during)
})

test('neither a worker nor a debug bundle gets a release', () => {
  const kinds = new Set(project(shopWith('v1').catalog, idOf('n1')).map(({ kind }) => kind))
  assert.ok(kinds.has('service'))
  for (const kind of ['release', 'release-spec']) {
    assert.deepEqual([kinds.has(kind), rowOf(kind)?.debug], [false, 'private'])
  }
})
