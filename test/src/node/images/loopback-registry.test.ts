import assert from 'node:assert/strict'
import { once } from 'node:events'
import { rmSync, writeFileSync } from 'node:fs'
import { get as getHttps } from 'node:https'
import { connect } from 'node:net'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { zstdCompressSync } from 'node:zlib'
import { nodeId } from '#mesh/base/ids.ts'
import { silentLog as log } from '#mesh/base/log.ts'
import { FsDisk } from '#mesh/storage/fs-disk.ts'
import { project } from '#model/kinds.ts'
import type { PushedImageSource } from '#node/containers/container-engine.ts'
import { blobServices } from '#node/images/blob-peers.ts'
import { blobName } from '#node/images/blob-store.ts'
import { LoopbackRegistry } from '#node/images/loopback-registry.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { eventually } from '#test/support/eventually.ts'
import { startImageCluster, type ImageCluster } from '#test/support/images/image-cluster.ts'
import { blobOf, pushTestImage, testImage } from '#test/support/images/test-image.ts'

const layer = Buffer.from('own')
const image = testImage([layer])
const foreign = testImage(['foreign'])

/** The registry of the worker, which has a task of `app`. */
async function startWorker(cluster: ImageCluster) {
  const digest = await pushTestImage(cluster.client, 'Reg.test:5000/team/app', image)
  await pushTestImage(cluster.client, 'foreign', foreign)
  await cluster.createService('web', 'Reg.test:5000/team/app', 4)
  await cluster.createService('other', 'foreign', 3)
  const managers = cluster.nodes.slice(0, 3)
  for (const manager of managers) await manager.pass()
  const catalog = () => cluster.mesh.view().catalog
  const disk = new FsDisk(cluster.root)
  const self = nodeId('w'.repeat(25))
  const deps = { blobs: cluster.nodes[3].blobs, catalog, disk, log, clock: systemClock, self }
  const registry = cluster.use(new LoopbackRegistry(deps))
  const source = await registry.locate('Reg.test:5000/team/app')
  assert.ok(source)
  return { digest, deps, registry, source, managers }
}

function get({ local, registryAuth }: PushedImageSource, path: string, method = 'GET') {
  const { username, password } = JSON.parse(Buffer.from(registryAuth, 'base64url').toString())
  const headers = { authorization: `Basic ${btoa(`${username}:${password}`)}` }
  return fetch(`http://${local.split('/')[0]}/v2/app/${path}`, { method, headers })
}

const layerPath = `blobs/${blobOf(layer).Digest}`

test('an engine gets the manifest and the blobs of a located image, with the password only', async () => {
  await using cluster = await startImageCluster()
  const { source, digest, registry } = await startWorker(cluster)
  assert.match(source.local, /^127\.0\.0\.1:\d+\/reg\.test-5000\/team\/app@sha256:/)
  const manifest = await (await get(source, `manifests/${digest}`)).arrayBuffer()
  assert.equal(blobOf(Buffer.from(manifest)).Digest, digest)
  assert.equal(await (await get(source, layerPath)).text(), 'own')
  const stolen = { ...source, registryAuth: btoa('{"username":"meshd","password":"guess"}') }
  const refused = [
    await get(stolen, layerPath),
    await get(source, `blobs/${blobOf(foreign.config).Digest}`),
    await get(source, layerPath, 'DELETE'),
  ]
  assert.deepEqual(
    refused.map(({ status }) => status),
    [401, 404, 405],
  )
  assert.equal(await registry.locate('nginx'), null)
  assert.deepEqual(cluster.nodes[3].files(), [])
})

test('with TLS, the registry has a certificate of the CA that it returns, and survives a plain request', async () => {
  await using cluster = await startImageCluster()
  const { source } = await startWorker(cluster)
  const { registry, pem } = source.enableTls()
  assert.equal(source.enableTls().pem, pem)
  await assert.rejects(get(source, layerPath))

  const { username, password } = JSON.parse(
    Buffer.from(source.registryAuth, 'base64url').toString(),
  )
  const options = { ca: pem, auth: `${username}:${password}`, agent: false }
  const [response] = await once(
    getHttps(`https://${registry}/v2/app/${layerPath}`, options),
    'response',
  )
  assert.equal(await text(response), 'own')
})

test('connections without the password do not keep the engine out', async () => {
  await using cluster = await startImageCluster()
  const { source } = await startWorker(cluster)
  const { port } = new URL(`http://${source.local}`)
  using sockets = new DisposableStack()
  let closed = 0
  for (let count = 0; count < 300; count++) {
    const socket = sockets.adopt(connect(Number(port), '127.0.0.1'), (each) => each.destroy())
    await once(
      socket.resume().on('close', () => closed++),
      'connect',
    )
  }
  assert.equal(await (await get(source, layerPath)).text(), 'own')
  await eventually(() => assert.equal(closed, 300 + 1 - 256))
})

test('a worker learns of and receives only the images of its tasks', async () => {
  await using cluster = await startImageCluster()
  const [n1, , , n4] = cluster.nodes
  await startWorker(cluster)
  const projected = () =>
    project(cluster.mesh.view().catalog, n4.id).filter(({ kind }) => kind.startsWith('image'))
  assert.deepEqual(
    projected().map(({ id }) => id),
    ['Reg.test:5000/team/app:latest'],
  )
  const open = (service: string, content: Buffer) =>
    n4.streams.open(n1.id, service, { blobs: blobName(blobOf(content)) }, n4.blobs.signal)
  await assert.rejects(open(blobServices.read, foreign.config), /no task of the calling node/)
  await assert.rejects(open(blobServices.inventory, layer), /not a manager/)
  await assert.rejects(open(blobServices.copy, layer), /not a manager/)
  ;(await open(blobServices.read, layer)).destroy()
  await cluster.client.call('DELETE /services/{}', 'web')
  assert.deepEqual(projected(), [])
  await assert.rejects(open(blobServices.read, layer), /no task of the calling node/)
})

test('a pull gets past managers with a damaged or no copy, and else has the reason', async () => {
  await using cluster = await startImageCluster()
  const { source, managers } = await startWorker(cluster)
  const [damaged = '', absent = '', sound = ''] = managers.map(({ directory }) =>
    join(directory, blobName(blobOf(layer))),
  )
  writeFileSync(damaged, zstdCompressSync('not the layer'))
  rmSync(absent)
  await eventually(async () => assert.equal(await (await get(source, layerPath)).text(), 'own'))
  rmSync(sound)
  await eventually(async () => assert.equal((await get(source, layerPath)).status, 404))
  assert.match(String(source.failure()), /^no manager provides the blob .*n1: it does not have/)
})

const localOf = async (started: LoopbackRegistry) =>
  (await started.locate('Reg.test:5000/team/app'))?.local

test('an image keeps its local name after a restart, unless the port is taken', async () => {
  await using cluster = await startImageCluster()
  const { deps, registry, source } = await startWorker(cluster)
  const second = cluster.use(new LoopbackRegistry(deps))
  const moved = await localOf(second)
  assert.notEqual(moved, source.local)
  for (const stopped of [registry, second]) stopped[Symbol.dispose]()
  assert.equal(await localOf(cluster.use(new LoopbackRegistry(deps))), moved)
})
