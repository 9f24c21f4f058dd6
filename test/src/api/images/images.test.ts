import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { rmSync } from 'node:fs'
import { PassThrough, Readable } from 'node:stream'
import { test } from 'node:test'
import { zstdCompressSync } from 'node:zlib'
import { ClientError } from '#clients/api-client/client-error.ts'
import { isInterruption } from '#clients/meshctl/image/push.ts'
import { waitFor } from '#test/support/eventually.ts'
import { startImageCluster } from '#test/support/images/image-cluster.ts'
import { blobOf, compressed, pushTestImage, testImage } from '#test/support/images/test-image.ts'
import { succeeded } from '#test/support/meshctl.ts'

const Platform = { os: 'linux', architecture: 'amd64' }
const first = testImage(['base', 'one'])
const second = testImage(['base', 'two'])

const refusal = (status: number, text: RegExp) => (error: unknown) => {
  assert.ok(error instanceof ClientError && error.fault.kind === 'refused', String(error))
  assert.match(`${error.fault.what}: ${error.fault.why}: ${error.fault.hint}`, text)
  return error.fault.status === status
}

test('an offer learns the size of the blobs that the cluster has', async () => {
  await using cluster = await startImageCluster()
  await pushTestImage(cluster.client, 'app', testImage(['base']))
  const Blobs = testImage(['base', 'top']).layers.map((layer) => blobOf(layer).Digest)
  const body = { Name: 'app', Platform, Blobs }
  const result = await cluster.client.call('POST /mesh/images/validate', { body })
  assert.deepEqual(result, { Missing: Blobs.slice(1), Offsets: {}, PresentBytes: 'base'.length })
})

test('a pushed name resolves to its digest in every spelling, and each write of a service warns', async () => {
  await using cluster = await startImageCluster()
  const { client } = cluster
  const digest = await pushTestImage(client, 'app', first)
  for (const name of ['app', 'app:latest', 'docker.io/library/app', `other@${digest}`]) {
    const { Descriptor, Platforms } = await client.call('GET /distribution/{*}/json', name)
    assert.deepEqual([Descriptor.digest, Platforms], [digest, [Platform]])
  }
  await assert.rejects(
    client.call('GET /distribution/{*}/json', 'app:2'),
    refusal(404, /no digest/),
  )
  cluster.skip(3 * 3_600_000)
  for (const [name, image] of Object.entries({ pinned: `app:latest@${digest}`, named: 'app' })) {
    const { Warnings } = await cluster.createService(name, image)
    assert.match(String(Warnings), /^image app\S* was pushed to the cluster 3 hours ago/)
  }
  assert.equal((await cluster.createService('other', 'app:2')).Warnings, null)
  const audited = await client.call('GET /mesh/audit/self')
  assert.ok(audited.some(({ Path }) => Path === '/mesh/images/app/push'))
})

test('only the blobs that no manager has are missing, and an equal push writes nothing', async () => {
  await using cluster = await startImageCluster()
  const { client, nodes, mesh } = cluster
  await pushTestImage(client, 'app', first)
  rmSync(nodes[0].directory, { recursive: true })
  const Blobs = second.layers.map((layer) => blobOf(layer).Digest)
  const { Missing } = await client.call('POST /mesh/images/validate', {
    body: { Name: 'app', Platform, Blobs },
  })
  assert.deepEqual(Missing, Blobs.slice(1))
  const { index } = mesh.view().catalog
  const { IsChanged } = await client.call('POST /mesh/images/{*}/push', 'app', {
    body: { Config: blobOf(first.config).Digest },
  })
  assert.deepEqual([IsChanged, mesh.view().catalog.index], [false, index])
  assert.equal(nodes[0].files().length, 3)
})

test('a blob that does not match its digest is refused, and leaves no file', async () => {
  await using cluster = await startImageCluster()
  const content = randomBytes(100_000)
  const frame = zstdCompressSync(content)
  const bodies = [
    zstdCompressSync('other'),
    content,
    frame.subarray(0, -10),
    Buffer.concat([frame, Buffer.from('trailing')]),
    Buffer.alloc(0),
  ]
  for (const body of bodies) {
    const upload = cluster.client.uploadBlob(blobOf(content).Digest, Readable.from([body]))
    await assert.rejects(upload, refusal(400, /a blob is damaged/))
  }
  await assert.rejects(cluster.client.uploadBlob('..', compressed(content)), ClientError)
  assert.deepEqual(cluster.nodes[0].files(), [])
})

test('a push that is cut off shows nothing, and keeps its complete layers', async () => {
  await using cluster = await startImageCluster()
  const { client } = cluster
  const [base, top] = first.layers
  assert.ok(base && top)
  for (const blob of [first.config, base]) {
    await client.uploadBlob(blobOf(blob).Digest, compressed(blob))
  }
  const body = new PassThrough()
  const upload = client.uploadBlob(blobOf(top).Digest, body)
  body.write(zstdCompressSync(top).subarray(0, 5))
  await waitFor('the upload has begun', () => cluster.nodes[0].files().length === 3)
  body.destroy(new Error('cut off'))
  await assert.rejects(upload, /cut off/)
  await waitFor('the upload has ended', () => cluster.nodes[0].blobs.store.writeCount === 0)
  const lacking = new RegExp(`lacks the layer ${blobOf(top).Digest}`)
  await assert.rejects(
    client.call('POST /mesh/images/{*}/push', 'app', {
      body: { Config: blobOf(first.config).Digest },
    }),
    refusal(409, lacking),
  )
  assert.deepEqual(await client.call('GET /mesh/images'), [])
  const Blobs = [first.config, base, top].map((blob) => blobOf(blob).Digest)
  assert.deepEqual(
    (await client.call('POST /mesh/images/validate', { body: { Name: 'app', Platform, Blobs } }))
      .Missing,
    Blobs.slice(2),
  )
  await cluster.nodes[0].pass()
  assert.equal(cluster.nodes[0].files().length, 3)
  cluster.skip(2 * 3_600_000)
  await cluster.nodes[0].pass()
  assert.equal(cluster.nodes[0].files().length, 2, 'the part of a layer has expired')
})

test('an upload continues after the bytes that have arrived, and the digest covers those too', async () => {
  await using cluster = await startImageCluster()
  const { client } = cluster
  const [{ blobs, files }] = cluster.nodes
  const content = randomBytes(1000)
  const frame = zstdCompressSync(content)
  const { Digest } = blobOf(content)
  const offer = { body: { Name: 'app', Platform, Blobs: [Digest] } }
  const kept = async () => (await client.call('POST /mesh/images/validate', offer)).Offsets
  /** Returns a function that cuts the connection. */
  async function send(part: Buffer, offset: number) {
    const body = new PassThrough()
    const upload = client.uploadBlob(Digest, body, offset)
    body.write(part)
    const hasArrived = async () => (await kept())?.[Digest] === offset + part.length
    await waitFor('the part has arrived', hasArrived)
    return () => {
      body.destroy(new Error('cut off'))
      return assert.rejects(upload, /cut off/)
    }
  }
  const idle = () => waitFor('the uploads have ended', () => blobs.store.writeCount === 0)
  const finish = () => client.uploadBlob(Digest, Readable.from([frame.subarray(600)]), 600)

  const cutDamaged = await send(Buffer.from(frame.subarray(0, 600)).fill(0, 500), 0)
  await cutDamaged()
  await idle()
  await assert.rejects(finish(), refusal(400, /does not match its digest/))
  assert.deepEqual(await kept(), {})
  await assert.rejects(finish(), refusal(400, /the first 600 bytes .* are missing/))

  // The manager has not yet noticed the end of the first connection.
  const cutFirst = await send(frame.subarray(0, 300), 0)
  const cutSecond = await send(frame.subarray(300, 600), 300)
  await Promise.all([cutFirst(), cutSecond()])
  await idle()
  await finish()
  assert.deepEqual([files().length, await blobs.store.list()], [1, new Map([[Digest, 1000]])])
})

test('an upload stops before it takes the spare space, also while the client is sending', async () => {
  await using cluster = await startImageCluster()
  const [n1] = cluster.nodes
  const content = randomBytes(1024 * 1024)
  const frame = zstdCompressSync(content)
  function* endless(): Generator<Buffer> {
    for (let count = 0; count < 500; count++) {
      if (n1.files().length > 0) n1.space.freeBytes = 1024 ** 3
      yield frame
    }
  }
  const upload = cluster.client.uploadBlob(blobOf(content).Digest, Readable.from(endless()))
  await assert.rejects(upload, refusal(507, /manager n1 has no space.*2GiB must stay free/))
  assert.deepEqual(n1.files(), [])
})

test('a push needs a majority of the managers, and the doctor names the one that lacks a copy', async () => {
  await using cluster = await startImageCluster()
  const { client, mesh } = cluster
  const [, n2, n3] = cluster.nodes
  mesh.setMember(n2.id, 'dead')
  n3.space.freeBytes = 0
  const reasons = /majority of the managers: n2: it is down; n3: too little space/
  await assert.rejects(pushTestImage(client, 'app', first), refusal(503, reasons))
  assert.deepEqual(await client.call('GET /mesh/images'), [])
  mesh.setMember(n2.id, 'alive')
  await pushTestImage(client, 'app', first)
  assert.equal(n2.files().length, 3)
  assert.match((await cluster.meshctl(['image', 'ls'])).out, /^app:latest .* 2\/3$/m)
  const findings = async () =>
    (await client.call('GET /mesh/doctor')).Findings.filter(({ Check }) => Check === 'images')
      .map(({ Severity, Problem }) => `${Severity}: ${Problem}`)
      .join('\n')
  assert.match(await findings(), /^warning: n3 has no copy of app:latest: too little space[^\n]*$/)
  await cluster.createService('web', 'app')
  for (const { directory } of cluster.nodes) rmSync(directory, { recursive: true })
  assert.match(await findings(), /^error: no manager has all layers of app:latest, so web cannot/)
})

test('meshctl repeats a push after the loss of a blob or of managers, but not for lack of space', async () => {
  await using cluster = await startImageCluster()
  const { client, mesh } = cluster
  const [, n2, n3] = cluster.nodes
  const body = { Config: blobOf(first.config).Digest }
  await assert.rejects(client.call('POST /mesh/images/{*}/push', 'app', { body }), isInterruption)

  mesh.setMember(n2.id, 'dead')
  n3.space.freeBytes = 0
  await assert.rejects(pushTestImage(client, 'app', first), (error) => !isInterruption(error))
  mesh.setMember(n3.id, 'dead')
  await assert.rejects(pushTestImage(client, 'app', first), isInterruption)
})

test('an image that no node can run is refused, and one for some nodes gets a warning', async () => {
  await using cluster = await startImageCluster()
  const { client } = cluster
  const arm = testImage(['base'], 'arm64')
  const wrong = refusal(400, /for linux\/arm64, and no node can run it.*--platform linux\/amd64/)
  const offer = { Name: 'app', Platform: { ...Platform, architecture: 'arm64' }, Blobs: [] }
  await assert.rejects(client.call('POST /mesh/images/validate', { body: offer }), wrong)
  await assert.rejects(pushTestImage(client, 'app', arm), wrong)
  cluster.changeNode(cluster.nodes[3].id, (node) => ({
    ...node,
    Description: { ...node.Description, Platform: { OS: 'linux', Architecture: 'aarch64' } },
  }))
  const { Warnings } = await client.call('POST /mesh/images/{*}/push', 'app', {
    body: { Config: blobOf(arm.config).Digest },
  })
  assert.match(String(Warnings), /cannot run on n\d, n\d and n\d$/)
  for (const Name of ['App', `app@${blobOf(arm.config).Digest}`, 'meshd/whoami', 'a'.repeat(201)]) {
    await assert.rejects(
      client.call('POST /mesh/images/validate', { body: { ...offer, Name } }),
      refusal(400, /cannot push an image as/),
    )
  }
})

test('a removal frees a name and its earlier pushes, but takes no image from a service', async () => {
  await using cluster = await startImageCluster()
  const { client } = cluster
  const earlier = await pushTestImage(client, 'team/app:1', first)
  const used = await pushTestImage(client, 'team/app:1', second)
  await cluster.createService('web', `team/app:1@${used}`)
  assert.equal(
    (await cluster.meshctl(['image', 'ls', '-q', '--unused'])).out,
    `team/app:1@${earlier}\n`,
  )
  const { out, err } = await cluster.meshctl(['image', 'rm', 'team/app:1'])
  assert.equal(out, `Untagged: team/app:1\nDeleted: ${earlier}\n`)
  assert.match(err, /the layers stay as long as web may need them/)
  await assert.rejects(
    client.call('GET /distribution/{*}/json', 'team/app:1'),
    refusal(404, /no digest/),
  )
  await assert.rejects(
    client.call('DELETE /mesh/images/{*}', used),
    refusal(409, /is in use: web may need it/),
  )
  await client.call('DELETE /services/{}', 'web')
  assert.deepEqual((await client.call('DELETE /mesh/images/{*}', used.slice(7, 19))).Deleted, [
    used,
  ])
  assert.equal((await cluster.meshctl(['image', 'rm', 'team/app:1'])).code, 3)
})

test('a removal warns of a service that then pulls from a registry', async () => {
  await using cluster = await startImageCluster()
  await pushTestImage(cluster.client, 'team/app:1', first)
  await cluster.createService('web', 'team/app:1')
  const { Warnings } = await cluster.client.call('DELETE /mesh/images/{*}', 'team/app:1')
  assert.match(String(Warnings), /^web has no digest .* pull team\/app:1 from a registry/)
})

test('the history marks a release whose pushed image was removed, and no rollback deploys it', async () => {
  await using cluster = await startImageCluster()
  const deploy = { update_config: { monitor: '1ns' } }
  for (const build of ['1', '2', '3']) {
    await pushTestImage(cluster.client, `app:${build}`, testImage([build]))
    const input = JSON.stringify({ services: { web: { image: `app:${build}`, deploy } } })
    await succeeded(cluster.meshctl(['stack', 'deploy', '-c', '-', 's'], { input, speedup: 100 }))
  }
  await succeeded(cluster.meshctl(['image', 'rm', 'app:1']))

  const obstacle = 's_web needs the pushed image app:1, which was removed'
  const history = await cluster.client.call('GET /mesh/releases/{}', 's')
  assert.deepEqual(
    history.map(({ Obstacle }) => Obstacle),
    [undefined, undefined, obstacle],
  )
  await assert.rejects(
    cluster.client.call('GET /mesh/releases/{}/rollback', 's', { query: { to: 1 } }),
    refusal(409, new RegExp(obstacle)),
  )
})
