import assert from 'node:assert/strict'
import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { zstdCompressSync } from 'node:zlib'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { blobName } from '#node/images/blob-store.ts'
import { startImageCluster, type ImageCluster } from '#test/support/images/image-cluster.ts'
import { blobOf, compressed, pushTestImage, testImage } from '#test/support/images/test-image.ts'

const hourMs = 3_600_000
const dayMs = 24 * hourMs
const versions = ['one', 'two', 'three', 'four'].map((text) => testImage(['base', text]))
const first = testImage(['base', 'one'])

/** Pushes while `n3` is down, so that no copy is in progress afterwards. */
async function pushWithoutThird(cluster: ImageCluster, image = first): Promise<string> {
  cluster.mesh.setMember(cluster.nodes[2].id, 'dead')
  const digest = await pushTestImage(cluster.client, 'app', image)
  cluster.mesh.setMember(cluster.nodes[2].id, 'alive')
  return digest
}

const digestsOf = async ({ client }: ImageCluster): Promise<string[]> =>
  (await client.call('GET /mesh/images')).map(({ Digest }) => Digest).sort()

test('a manager that was down, or that joins later, copies the images, also without a quorum', async () => {
  await using cluster = await startImageCluster()
  const [n1, n2, n3, n4] = cluster.nodes
  await pushWithoutThird(cluster)
  await n4.pass()
  assert.deepEqual([n3.files(), n4.files()], [[], []])
  cluster.mesh.setMember(n1.id, 'dead')
  cluster.setRole(n4, 'manager')
  cluster.mesh.fault = new MeshError({ code: 'raft/no-leader' })
  await Promise.all([n3.pass(), n4.pass()])
  assert.deepEqual([n3.files(), n4.files()], [n2.files(), n2.files()])
  assert.equal(n2.files().length, 3)
})

test('a former manager keeps and serves its blobs until a majority has them', async () => {
  await using cluster = await startImageCluster()
  const [n1, n2, n3, n4] = cluster.nodes
  await pushWithoutThird(cluster)
  const files = n1.files()
  for (const node of [n1, n2]) cluster.setRole(node, 'worker')
  cluster.setRole(n4, 'manager')
  await n3.pass()
  await n1.pass()
  assert.deepEqual([n1.files(), n3.files()], [files, files])
  await n4.pass()
  await n1.pass()
  assert.deepEqual([n1.files(), n4.files()], [[], files])
})

test('an image goes 7 days after its last use; tags, specs and rollback targets keep theirs', async () => {
  await using cluster = await startImageCluster()
  const { client, nodes } = cluster
  const digests: string[] = []
  for (const image of versions) digests.push(await pushWithoutThird(cluster, image))
  const [unused = '', previous = '', current = '', tagged = ''] = digests
  const { ID } = await cluster.createService('web', `app@${previous}`, 0)
  const { Version, Spec } = await client.call('GET /services/{}', ID)
  const spec = { ...Spec, TaskTemplate: { ContainerSpec: { Image: `app@${current}` } } }
  await client.updateService(ID, Version.Index, { spec })
  cluster.skip(30 * dayMs)
  await nodes[0].pass()
  cluster.skip(6 * dayMs)
  await nodes[0].pass()
  assert.deepEqual(await digestsOf(cluster), [unused, previous, current, tagged].sort())
  cluster.skip(dayMs)
  await nodes[0].pass()
  await nodes[0].pass()
  assert.deepEqual(await digestsOf(cluster), [previous, current, tagged].sort())
  assert.equal(nodes[0].files().length, 1 + 3 * 2)
})

test('a manager whose disk is filling shortens the wait to an hour', async () => {
  await using cluster = await startImageCluster()
  const [, n2] = cluster.nodes
  for (const image of versions.slice(0, 2)) await pushWithoutThird(cluster, image)
  n2.space.freeBytes = 10 * 1024 ** 3
  await n2.pass()
  assert.equal((await digestsOf(cluster)).length, 2)
  cluster.skip(hourMs)
  await n2.pass()
  assert.equal((await digestsOf(cluster)).length, 1)
})

test('the blobs of a removed image go at once, and those of an unfinished push after a day', async () => {
  await using cluster = await startImageCluster()
  const [n1] = cluster.nodes
  const layer = Buffer.from('unfinished')
  await pushWithoutThird(cluster)
  await cluster.client.uploadBlob(blobOf(layer).Digest, compressed(layer))
  writeFileSync(join(n1.directory, 'crashed.partial'), '')
  await n1.pass()
  await cluster.client.call('DELETE /mesh/images/{*}', 'app')
  cluster.skip(60_000)
  await n1.pass()
  assert.deepEqual(n1.files(), [blobName(blobOf(layer))])
  cluster.skip(dayMs)
  cluster.mesh.fault = new MeshError({ code: 'raft/no-leader' })
  await n1.pass()
  assert.equal(n1.files().length, 1, 'a catalog that may be behind decides nothing')
  cluster.mesh.fault = null
  await n1.pass()
  assert.deepEqual(n1.files(), [])
})

test('a damaged or deleted file is replaced from another manager', async () => {
  await using cluster = await startImageCluster()
  const [n1, n2] = cluster.nodes
  await pushWithoutThird(cluster)
  const [damaged, deleted] = first.layers.map(blobOf)
  assert.ok(damaged && deleted)
  writeFileSync(join(n1.directory, blobName(damaged)), zstdCompressSync('bass'))
  rmSync(join(n1.directory, blobName(deleted)))
  cluster.skip(8 * dayMs)
  for (let pass = 0; pass < 4; pass++) await n1.pass()
  assert.deepEqual(n1.files(), n2.files())
  assert.equal(String(await Array.fromAsync(n1.blobs.store.read(damaged))), 'base')
})
