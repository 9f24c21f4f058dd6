// The removal of copies, where it needs the programs of the host.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdir, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { test } from 'node:test'
import { VolumeCluster } from '#test/src/api/volumes/volume-cluster.ts'
import { succeeded } from '#test/support/meshctl.ts'

const old = 'old-2020-01-05T000000.000Z'
const kept = 'kept-2020-01-04T000000.000Z'

test('one folder that was set aside is removed by its ID, also from the home', async () => {
  await using cluster = await VolumeCluster.start()
  const id = cluster.addHome(1, 'v1')
  cluster.addCopy(1, 'v1', { marker: { id, epoch: 1 }, folders: [old, kept] })
  const directory = join(cluster.engines[1]?.root ?? assert.fail(), 'volumes', 'v1')
  for (const folder of ['_data', old, kept]) {
    await mkdir(join(directory, folder, 'files'), { recursive: true })
  }
  await succeeded(cluster.meshctl('volume', 'rm', `v1@n2/${kept}`))
  assert.deepEqual([(await readdir(directory)).sort(), cluster.bodies.length], [['_data', old], 1])
})

test('a volume whose directory is a mount point is removed once the engine has deleted its files', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(0, 'v1')
  const engine = cluster.engines[0] ?? assert.fail()
  engine.volumes.set('v1', { isBusy: true })
  const directory = join(engine.root, 'volumes', 'v1')
  await mkdir(directory, { recursive: true })
  assert.match((await cluster.meshctl('volume', 'rm', 'v1')).err, /busy/)
  using scope = new DisposableStack()
  execFileSync('mount', ['-t', 'tmpfs', 'tmpfs', directory])
  scope.defer(() => void execFileSync('umount', [directory]))
  await succeeded(cluster.meshctl('volume', 'rm', 'v1'))
  assert.deepEqual(cluster.bodies, [])
})
