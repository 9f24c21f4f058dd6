// Pushed images on real daemons. The layers are random bytes, so no engine takes part.
import assert from 'node:assert/strict'
import { createCipheriv, createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { createZstdCompress } from 'node:zlib'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { DaemonCluster, type Daemon } from '#test/support/daemon.ts'
import { eventually } from '#test/support/eventually.ts'
import { blobOf, compressed, configOf } from '#test/support/images/test-image.ts'
import { ok } from '#test/support/meshctl.ts'

const mib = 1024 * 1024

/** 1 GiB that does not compress, and is the same at each call. */
function* largeLayer(): Generator<Buffer> {
  const cipher = createCipheriv('aes-128-ctr', Buffer.alloc(16), Buffer.alloc(16))
  const zeros = Buffer.alloc(mib)
  for (let count = 0; count < 1024; count++) yield cipher.update(zeros)
}

const peakMibOf = ({ pid }: Daemon): number =>
  Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024

const electionsOf = (daemon: Daemon): number => daemon.log().split('leader changed').length - 1

const copiesOn = (daemon: Daemon) => ok(daemon, 'image', 'ls', '--format', '{{.Name}} {{.Copies}}')

test('a push of 1 GiB causes no election, takes bounded memory, and outlives its manager', async (t) => {
  await using cluster = new DaemonCluster()
  const managers = await cluster.startNodes('manager', 'manager', 'manager')
  const [n1, n2] = managers
  const hash = createHash('sha256')
  for (const chunk of largeLayer()) hash.update(chunk)
  const layer = `sha256:${hash.digest('hex')}`
  const config = configOf([layer])
  const elections = managers.map(electionsOf)
  const peaks = managers.map(peakMibOf)
  assert.ok(electionsOf(n1) > 0, 'the log shows elections')

  using client = new MeshClient({ kind: 'unix', path: n1.socketPath })
  await client.uploadBlob(layer, Readable.from(largeLayer()).pipe(createZstdCompress()))
  await client.uploadBlob(blobOf(config).Digest, compressed(config))
  await client.call('POST /mesh/images/{*}/push', 'large', {
    body: { Config: blobOf(config).Digest },
  })
  await eventually(async () => assert.equal(await copiesOn(n2), 'large:latest 3/3'), 300_000, 500)
  assert.deepEqual(managers.map(electionsOf), elections)
  const growth = managers.map((daemon, at) => Math.round(peakMibOf(daemon) - (peaks[at] ?? 0)))
  t.diagnostic(`the peak memory of the managers grew by ${growth.join(', ')} MiB`)
  assert.ok(Math.max(...growth) < 200, String(growth))

  const n4 = await cluster.startNode('worker')
  await n1.killNode()
  await eventually(() => ok(n2, 'node', 'demote', 'n1'))
  await eventually(() => ok(n2, 'node', 'promote', 'n4'))
  await eventually(async () => assert.equal(await copiesOn(n4), 'large:latest 3/3'), 300_000, 500)
})
