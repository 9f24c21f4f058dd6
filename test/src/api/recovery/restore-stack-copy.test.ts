import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nameForPath, projectPathLabel } from '#model/anonymous-volumes.ts'
import { namespaceLabel } from '#model/docker.ts'
import { nameInCopy } from '#model/volumes/stack-copy.ts'
import { stackRestoreState } from '#model/volumes/stack-restore.ts'
import { completeTransfer, failTransfer } from '#model/volumes/transfer-groups.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { snapshotOf, startCluster } from './backed-up-cluster.ts'

/** Starts a cluster with the stack `shop`, whose volumes have backups. `fonts` has a fixed name. */
async function startShop() {
  const cluster = await startCluster()
  const { mesh, socketPath } = cluster.api
  const catalog = () => mesh.view().catalog

  async function addService(Name: string, Source: string, mount: object = {}): Promise<void> {
    const Mounts = [{ Type: 'volume', Source, Target: '/data', ...mount }]
    const Labels = { [namespaceLabel]: Name.split('_')[0] }
    const TaskTemplate = { ContainerSpec: { Image: Name, Mounts } }
    await cluster.api.call('POST', '/services/create', { Name, Labels, TaskTemplate })
  }

  /** Runs the command, and does the work of the nodes and the leader. */
  async function restore(copy: string, failing = '') {
    const restored: string[] = []
    const onSleep = (): void => {
      const now = new Date().toISOString()
      for (const volume of volumesOf(catalog())) {
        const { name, body } = volume
        if (body.Transfer?.Source.Kind !== 'backup') continue
        restored.push(`${name} ${body.Transfer.Source.Snapshot}`)
        const ended =
          name === failing
            ? failTransfer(body, 'disk full', now)
            : completeTransfer(catalog(), body, body.Transfer, now)
        mesh.apply([updateVolume(volume, ended)])
      }
      if (stackRestoreState(catalog(), copy) !== 'ended') return
      for (const volume of volumesOf(catalog())) {
        const { StackRestore, ...body } = volume.body
        if (StackRestore) mesh.apply([updateVolume(volume, body)])
      }
    }
    const args = ['volume', 'restore', 'shop', '--as', copy, '--yes']
    return { ...(await meshctl(socketPath, args, { onSleep })), restored: restored.toSorted() }
  }

  cluster.addTarget('offsite')
  for (const [service, volume, digit] of [
    ['shop_web', 'shop_files', 'a'],
    ['shop_db', 'shop_rows', 'b'],
    ['shop_pdf', 'fonts', 'c'],
  ] as const) {
    await addService(service, volume)
    cluster.addVolume(volume, service)
    cluster.addBackups('offsite', volume, [snapshotOf(digit, 1)])
  }
  return { ...cluster, catalog, addService, restore }
}

test('a stack is restored under the names of its copy, again and again, and stays as it is', async () => {
  await using shop = await startShop()
  const before = shop.volumes()
  const expected = ['test_files aaaaaaaa', 'test_rows bbbbbbbb']

  const first = await shop.restore('test')
  assert.deepEqual([first.code, first.restored], [0, expected], first.err)
  assert.match(first.out, /new volume test_rows on n2[^]*both stacks share them.*: fonts\./)

  await shop.addService('test_db', 'test_rows')
  const second = await shop.restore('test')
  assert.deepEqual([second.code, second.restored], [0, expected], second.err)
  assert.match(second.out, /It replaces the data on n2/)
  assert.deepEqual(shop.volumes().slice(0, 3), before)
  assert.equal(shop.volumes().length, 5)
})

test('a path of the host is left alone, with the advice to repeat that after the first deploy', async () => {
  await using shop = await startShop()
  await shop.addService('shop_wiki', '/srv/wiki', { Type: 'bind' })
  shop.addVolume('/srv/wiki', 'shop_wiki')
  shop.addBackups('offsite', '/srv/wiki', [snapshotOf('d', 1)])
  assert.match((await shop.restore('test')).err, /other paths for \/srv\/wiki, repeat/)
  await shop.addService('test_db', 'test_rows')
  assert.doesNotMatch((await shop.restore('test')).err, /repeat/)
})

test('a failed restore of a copy advises no command that restores the original', async () => {
  await using shop = await startShop()
  const { code, err } = await shop.restore('test', 'test_rows')
  assert.equal(code, 1)
  assert.match(err, /continue with `meshctl volume restore shop --as test`/)
  assert.equal((await shop.restore('test')).code, 0)
})

test('a copy replaces no data that another stack or an unknown program uses', async () => {
  await using shop = await startShop()
  assert.match((await shop.restore('shop')).err, /no copy of itself/)

  await shop.addService('report_job', 'test_rows')
  assert.match((await shop.restore('test')).err, /report_job uses it, and is not in stack test/)

  const record = { exists: true, hasData: true }
  shop.api.mesh.volumes.set(shop.node(0), new Map([['old_rows', record]]))
  assert.match((await shop.restore('old')).err, /a node has data under that name/)
  assert.equal(shop.volumes().length, 3)
})

test('the names in a copy are those that it mounts, or that its deploy will choose', async () => {
  await using shop = await startShop()
  const inCopy = (name: string) => nameInCopy(shop.catalog(), name, { stack: 'shop', copy: 'test' })

  const folder = nameForPath('shop', './data')
  const Labels = { [projectPathLabel]: './data' }
  await shop.addService('shop_wiki', folder, { VolumeOptions: { Labels } })
  assert.equal(inCopy(folder), nameForPath('test', './data'))

  const anonymous = nameForPath('shop_cache', '/data')
  await shop.addService('shop_cache', anonymous)
  assert.equal(inCopy(anonymous), nameForPath('test_cache', '/data'))

  await shop.addService('test_pdf', 'other-fonts')
  assert.equal(inCopy('fonts'), 'other-fonts')
  await shop.addService('test_db', 'shop_rows')
  assert.equal(inCopy('shop_rows'), null)
})
