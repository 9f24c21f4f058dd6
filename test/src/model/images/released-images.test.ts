import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ReleaserScope } from '#api/server/releaser-scope.ts'
import { newObject } from '#model/catalog-object.ts'
import { normalizeImage } from '#model/formats/image-reference.ts'
import { describeImages } from '#model/images/report.ts'
import { neededImagesOf, planImageCollection } from '#model/images/retention.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { rollBackStack } from '#test/support/release-writes.ts'
import { releaseStack, statesOfReleases } from '#test/support/released-cluster.ts'

const hourMs = 3_600_000
const digestOf = (build: number) => `sha256:${String(build).repeat(64)}`
const imageOf = (build: number) => `app:1@${digestOf(build)}`

function store(cluster: FakeCluster, kind: string, id: string, build: number): void {
  const Config = { Digest: digestOf(0), Size: 1 }
  const Platform = { os: 'linux', architecture: 'amd64' }
  const image = {
    Name: 'app:1',
    Digest: digestOf(build),
    Config,
    Layers: [],
    Platform,
    PushedAt: '',
  }
  cluster.apply([{ kind: 'create', object: newObject(kind, id, image) }])
}

/** Releases the builds 1 to 3, and then build 4, which fails. No tag names them. */
function withBuilds(): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.failingImages.add(imageOf(4))
  for (const build of [1, 2, 3, 4]) {
    store(cluster, 'image', digestOf(build), build)
    releaseStack(cluster, 'shop', { web: imageOf(build) })
  }
  assert.deepEqual(statesOfReleases(cluster, 'shop').slice(0, 2), ['4 went back', '3 succeeded'])
  return cluster
}

function buildsAfter(cluster: FakeCluster, hours: number, isShortOfSpace = false): number[] {
  for (const waitMs of [0, hours * hourMs]) {
    cluster.advance(waitMs)
    const changes = planImageCollection(cluster.catalog, { nowMs: cluster.nowMs, isShortOfSpace })
    if (changes.length > 0) cluster.apply(changes)
  }
  return cluster.catalog.list('image').map(({ id }) => Number(id.at(-1)))
}

test('both sets of the serving release keep their images, and older releases for seven days', () => {
  const cluster = withBuilds()
  assert.deepEqual(buildsAfter(cluster, 6 * 24), [1, 2, 3, 4])
  assert.equal(neededImagesOf(cluster.catalog).length, 4)
  assert.deepEqual(buildsAfter(cluster, 100 * 24), [2, 3, 4])
})

test('only the images of older releases go when their room is needed', () => {
  assert.deepEqual(buildsAfter(withBuilds(), 1, true), [2, 3, 4])
})

test('the list of images does not call the way back unused', () => {
  const unused = describeImages(withBuilds().catalog).filter(
    ({ Services }) => Services.length === 0,
  )
  assert.deepEqual(
    unused.map(({ Digest }) => Digest),
    [digestOf(1)],
  )
})

test('a rollback to a release whose pushed image is gone is refused', () => {
  const cluster = withBuilds()
  assert.equal(rollBackStack(cluster, 'shop', { To: 1 }).Number, 5)
  cluster.remove('image', digestOf(1))
  assert.throws(
    () => rollBackStack(cluster, 'shop', { To: 1 }),
    /needs the pushed image app:1, which was removed/,
  )
  assert.equal(rollBackStack(cluster, 'shop', { To: 2 }).Number, 5)
})

test("a rollback to a registry's image needs no pushed one", () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  for (const build of [1, 2]) releaseStack(cluster, 'shop', { web: imageOf(build) })
  assert.equal(rollBackStack(cluster, 'shop', { To: 1 }).Number, 3)
})

test('a releaser cannot push a tag that an earlier release of another stack follows', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  store(cluster, 'image-tag', normalizeImage('app:1'), 1)
  releaseStack(cluster, 'shop', { web: 'app:3' })
  for (const web of ['app:1', `app:2@${digestOf(2)}`, 'blog:1', 'blog:2']) {
    releaseStack(cluster, 'blog', { web })
  }

  const push = (name: string) => () =>
    new ReleaserScope(cluster.catalog, ['shop']).checkPush(normalizeImage(name))
  assert.throws(push('app:1'), /A rollback could give that tag/)
  assert.doesNotThrow(push('app:2'))
  assert.doesNotThrow(push('app:3'))
})
