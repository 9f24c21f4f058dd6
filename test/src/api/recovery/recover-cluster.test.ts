import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encodeSnapshot, takeSnapshot } from '#api/cluster/snapshot-file.ts'
import { obstacleOf } from '#manager/backup/planning/plan.ts'
import { backupSubjectsOf } from '#model/backup/planning/coverage.ts'
import { repositoriesOf } from '#model/backup/repository.ts'
import { backupTargetsOf } from '#model/backup/target.ts'
import { presetLabelsOf } from '#model/cluster/node-preset.ts'
import { nodeById } from '#model/node.ts'
import type { RecoveryPlan } from '#model/responses/recovery.ts'
import { dataByName } from '#model/secrets/data-object.ts'
import { password, snapshotOf, startCluster } from './backed-up-cluster.ts'

const Address = 's3:moved/offsite'
const request = { Address, Password: password, Confirmed: 'aaaaaaaa' }

/** Backs up a cluster with a database on n2, and returns a new one with the nodes n2 and spare. */
async function loseCluster() {
  await using lost = await startCluster()
  await lost.api.call('POST', '/secrets/create', { Name: 'keys', Data: btoa('id:old') })
  lost.addTarget('offsite', { Secret: 'keys' })
  const volumeId = lost.addVolume('data')
  lost.addBackups('offsite', 'data', [], { Requested: ['backup'] })
  await lost.createDatabase('data')
  await lost.meshctl('notify', 'add', 'https://example.com/hook')
  for (const name of ['n2', 'n3'])
    await lost.meshctl('node', 'update', '--label-add', `was=${name}`, name)
  const state = takeSnapshot(lost.api.mesh.view().catalog, { clusterId: 'lost', takenAtMs: 0 })
  // Fake clusters generate the same ids.
  const text = lost.api.mesh.nodeIds.reduce(
    (json, id) => json.replaceAll(id, `0${id.slice(0, -1)}`),
    JSON.stringify(state).replace(`"ClusterID":"${lost.api.mesh.clusterId}"`, '"ClusterID":"lost"'),
  )
  const content = Buffer.concat(await encodeSnapshot(JSON.parse(text) as typeof state))
  const cluster = await startCluster(
    new Map([[`${Address}/cluster`, [{ ...snapshotOf('a', 1), content }]]]),
    ['n2', 'spare'],
  )
  const recover = (body: object) => cluster.api.call('POST', '/mesh/recovery', body)
  return { ...cluster, recover, content, volumeId, catalog: () => cluster.api.mesh.view().catalog }
}

test('volumes arrive before services and targets last, with the new address and credentials', async () => {
  await using cluster = await loseCluster()
  const kinds: string[] = []
  cluster.api.mesh.watchCatalog(
    ({ reset, upserts }) => void (reset || kinds.push(...upserts.map(({ kind }) => kind))),
  )
  const { json } = await cluster.recover({ Address, Password: password })
  assert.partialDeepStrictEqual(json, {
    Volumes: [{ Name: 'data', NodeID: cluster.node(0) }],
    MissingNodes: ['n1', 'n3'],
  })
  assert.deepEqual(kinds, [])

  await cluster.recover({ ...request, Credentials: 'id:new' })
  const order = ['volume', 'service', 'secret', 'backup-target', 'backup-repository']
  assert.deepEqual(
    [...new Set(kinds)].filter((kind) => order.includes(kind)),
    order,
  )
  const catalog = cluster.catalog()
  assert.equal(nodeById(catalog, cluster.volumes()[0]?.Home ?? ''), undefined)
  assert.equal(backupTargetsOf(catalog)[0]?.Address, Address)
  assert.deepEqual(repositoriesOf(catalog)[0]?.RecoveredFolders, ['volume-data-data0000'])
  assert.equal(dataByName(catalog, 'secret', 'keys')?.body.Spec.Data, btoa('id:new'))
  assert.deepEqual(nodeById(catalog, cluster.node(0))?.body.Spec.Labels, { was: 'n2' })
  assert.deepEqual(presetLabelsOf(catalog, 'n3'), { was: 'n3' })
})

test('a recovery needs the password and an empty cluster, and a repeated one removes nothing', async () => {
  await using cluster = await loseCluster()
  assert.match((await cluster.recover({ ...request, Password: 'a' })).text, /does not open/)
  const createSecret = (Name: string) =>
    cluster.api.call('POST', '/secrets/create', { Name, Data: 'YQ==' })
  await createSecret('own')
  assert.match((await cluster.recover(request)).text, /not empty/)
  await cluster.meshctl('secret', 'rm', 'own')
  await createSecret('keys')
  assert.equal((await cluster.recover(request)).status, 200)
  await createSecret('own')
  assert.equal(((await cluster.recover(request)).json as RecoveryPlan).IsResumed, true)
  assert.ok(dataByName(cluster.catalog(), 'secret', 'own'))
})

test('a copy that has survived on a node wins over the backup', async () => {
  await using cluster = await loseCluster()
  const record = { exists: true, hasData: true, marker: { id: cluster.volumeId, epoch: 3 } }
  cluster.api.mesh.volumes.set(cluster.node(1), new Map([['data', record]]))
  const { code, out } = await cluster.meshctl('cluster', 'recover', Address, '--yes')
  assert.match(out, /Volume data still has its data on spare/)
  assert.equal(code, 0)
  assert.partialDeepStrictEqual(cluster.volumes(), [
    { Home: cluster.node(1), Epoch: 4, Setup: 'as-is' },
  ])
})

test('a copy on a worker that cannot prove it is neither taken nor replaced by the backup', async () => {
  await using cluster = await loseCluster()
  await cluster.meshctl('node', 'demote', 'spare')
  const record = { exists: true, hasData: true, marker: { id: cluster.volumeId, epoch: 3 } }
  cluster.api.mesh.volumes.set(cluster.node(1), new Map([['data', record]]))
  const { code, out, err } = await cluster.meshctl('cluster', 'recover', Address, '--yes')
  assert.match(out, /Volume data waits for your choice, because spare reports a copy/)
  assert.match(err, /volume restore data --from spare/)
  const [{ Epoch, Transfer } = assert.fail()] = cluster.volumes()
  assert.deepEqual([code, Epoch, Transfer], [1, 1, undefined])
})

test('a volume without a backup keeps waiting, and the command fails', async () => {
  await using cluster = await loseCluster()
  cluster.targets.set(`${Address}/volume-data-data0000`, [])
  const { code, err } = await cluster.meshctl('cluster', 'recover', Address, '--yes')
  assert.match(err, /volume data has no backup[^]*the state is restored, but not volume data/)
  assert.deepEqual([code, cluster.volumes()[0]?.Epoch], [1, 1])
})

test('a recovery of a chosen state takes no data that is newer than that state', async () => {
  await using cluster = await loseCluster()
  cluster.targets.set(`${Address}/volume-data-data0000`, [snapshotOf('b', 0.5)])
  const { code, err } = await cluster.meshctl('cluster', 'recover', Address, '--at=aaaaaaaa', '-y')
  assert.match(err, /volume data has no backup/)
  assert.deepEqual([code, cluster.volumes()[0]?.Transfer], [1, undefined])
  assert.match((await cluster.meshctl('volume', 'restore', 'data')).out, /bbbbbbbb/)
})

test("neither a drill nor another cluster's snapshot starts backups, until a recovery does", async () => {
  await using cluster = await loseCluster()
  const obstacle = () => {
    const [state] = backupSubjectsOf(cluster.catalog())
    assert.ok(state)
    return obstacleOf(state, cluster.catalog())?.what ?? null
  }
  await cluster.api.call('POST', '/mesh/snapshot?force=1', cluster.content)
  assert.match(obstacle() ?? '', /read-only/)
  await cluster.recover(request)
  assert.equal(obstacle(), null)
  await cluster.recover({ ...request, IsDrill: true })
  assert.match(obstacle() ?? '', /read-only/)
})

test('the receivers of a lost cluster get messages after a recovery, but not in a drill', async () => {
  await using cluster = await loseCluster()
  const status = async () => (await cluster.meshctl('notify', 'ls', '--format', '{{.Status}}')).out
  await cluster.recover({ ...request, IsDrill: true })
  assert.equal(await status(), 'inactive\n')
  await cluster.recover(request)
  assert.equal(await status(), 'untested\n')
})
