import assert from 'node:assert/strict'
import { test } from 'node:test'
import { outputOf, succeeded } from '#test/support/meshctl.ts'
import { VolumeCluster } from './volume-cluster.ts'

test('volume ls shows every named volume with its home, size and services', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'data', ['db'])
  cluster.addHome(2, 'data', ['removed'])
  cluster.addCopy(0, 'left')
  for (const at of [0, 1]) cluster.addCopy(at, 'logs')
  await cluster.createService('db', 'data')
  await cluster.createService('agent', 'logs', '--mode', 'global')
  await cluster.createService('build', 'tmp', '--label', 'mesh.volume.cache=/data')
  await cluster.createService('files', 'nas,volume-driver=other')
  await cluster.createService('set', 'part-{{.Task.Slot}}', '--replicas', '2')
  const format = '{{.Reference}} {{.Kind}} {{.Home}} {{.Size}} {{.Services}} {{.State}}'
  const listing = await outputOf(cluster.meshctl('volume', 'ls', '--format', format))
  assert.deepEqual(listing.trim().split('\n'), [
    'data@n2 kept n2 2KiB db in use',
    'data@n3 kept n3 2KiB  unused',
    'left local  2KiB  unused',
    'logs per-node  4KiB agent in use',
    'nas shared  - files in use',
    'part-1 kept  - set in use',
    'part-2 kept  - set in use',
    'tmp cache  - build in use',
  ])
  const ofNode = await outputOf(cluster.meshctl('volume', 'ls', '-q', '-f', 'node=n2'))
  assert.equal(ofNode, 'data@n2\nlogs\n')
  const inspect = (name: string) => cluster.meshctl('volume', 'inspect', '-f', '{{.Home}}', name)
  assert.equal(await outputOf(inspect('data')), 'n2\nn3\n')
  assert.equal(await outputOf(inspect('data@n3')), 'n3\n')
  assert.equal((await inspect('other')).code, 3)
})

test('volume ls and the doctor say why a task waits, and what to try', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'data', ['db'])
  await cluster.createService('db', 'data')
  await succeeded(cluster.meshctl('node', 'update', '--availability', 'drain', 'n2'))
  const problem =
    /error: db cannot start a task: volume data is on n2, which is drained\n +try: .*move/
  const { out, err } = await succeeded(cluster.meshctl('volume', 'ls'))
  assert.match(out, /^data +n2 +2KiB +db +never +never +waiting$/m)
  assert.match(err, problem)
  assert.match((await cluster.meshctl('doctor')).out, problem)
})

test('a create, an update and a scale warn if tasks would not run alone on their data', async () => {
  await using cluster = await VolumeCluster.start()
  cluster.addHome(1, 'data', ['db'])
  const update = async (...args: string[]): Promise<string> =>
    (await succeeded(cluster.meshctl('service', ...args, '--detach'))).err
  assert.equal((await cluster.createService('db', 'data')).err, '')
  assert.match(
    await update('scale', 'db=2', '--accept', 'data:data:db'),
    /replica 1 stays with its data on n2.* start empty/,
  )
  assert.equal(await update('scale', 'db=1'), '')
  assert.match(await update('update', '--update-order', 'start-first', 'db'), /at the same time/)
  assert.match(
    await update('update', '--update-order=stop-first', '--constraint-add=node.hostname!=n2', 'db'),
    /^warning: volume data is on n2, .*node.hostname!=n2.*meshctl volume move data NODE.*\n$/,
  )
  const two = ['--replicas', '2']
  assert.match((await cluster.createService('web', 'files', ...two)).err, /each node has a copy/)
  const dump = '--label=mesh.backup.dump=cat'
  const { err } = await cluster.createService('git', 'rows', dump, '--mount=src=repos,dst=/repos')
  assert.equal(err, '')
  const harmless = [
    ['dumped', dump],
    ['own-{{.Task.Slot}}', ...two, dump],
    ['tmp', ...two, '--label', 'mesh.volume.cache=all'],
    ['nas,volume-driver=other', ...two],
    ['site,readonly', '--update-order', 'start-first'],
  ] as const
  for (const [at, [source, ...flags]] of harmless.entries()) {
    assert.equal((await cluster.createService(`s${at}`, source, ...flags)).err, '', source)
  }
})
