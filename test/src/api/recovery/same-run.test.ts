// The restore of a stack, of a lost node and of a lost cluster take the same run.
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { encodeSnapshot, takeSnapshot } from '#api/cluster/snapshot-file.ts'
import type { Backup } from '#model/backup/repository.ts'
import { namespaceLabel } from '#model/docker.ts'
import { completeTransfer } from '#model/volumes/transfer-groups.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { password, snapshotOf, startCluster, type FakeTargets } from './backed-up-cluster.ts'

type Cluster = Awaited<ReturnType<typeof startCluster>>

/** How the newest backup of `rows` differs from a good one. */
type Flaw = Partial<Backup> & { readonly isDamaged?: true }

const earlierRun = 'files a, rows c'
const newestRun = 'files b, rows d'
const damaged: Flaw = { isDamaged: true }
const emptiedDatabase: Flaw = { Bytes: 0, ShrunkFromBytes: 50e6 }
const emptiedSpool: Flaw = { Bytes: 0, ShrunkFromBytes: 2e6 }

/** Starts the stack `app` on n2, with two runs of `files`, which has 10 MB, and of `rows`. */
async function startStack({ isDamaged, ...newest }: Flaw): Promise<Cluster> {
  const cluster = await startCluster()
  cluster.addTarget('offsite')
  const times = [30, 5].map((hours) => snapshotOf('0', hours).timeMs)

  for (const [Source, digits] of Object.entries({ files: ['a', 'b'], rows: ['c', 'd'] })) {
    const Name = `app_${Source}`
    const Mounts = [{ Type: 'volume', Source, Target: '/data' }]
    await cluster.api.call('POST', '/services/create', {
      Name,
      Labels: { [namespaceLabel]: 'app' },
      TaskTemplate: { ContainerSpec: { Image: Name, Mounts } },
    })
    cluster.addVolume(Source, Name)

    const snapshots = digits.map((digit, at) => ({
      ...snapshotOf(digit, 0),
      timeMs: times[at] ?? 0,
      ...(digit === 'd' && isDamaged && { isDamaged }),
    }))
    const Backups = snapshots.toReversed().map(({ id, timeMs }) => ({
      ID: id.slice(0, 8),
      AtMs: timeMs,
      Run: { ID: `${timeMs}`, Size: 2 },
      Bytes: 10e6,
      ...(id.startsWith('d') && newest),
    }))
    cluster.addBackups('offsite', Source, snapshots, { Backups })
  }
  return cluster
}

/** Runs a command, and does the work of the nodes and the leader. `restored` names the backups that it took. */
async function run({ api: { mesh, socketPath } }: Cluster, ...args: string[]) {
  const taken: string[] = []
  const onSleep = (): void => {
    for (const volume of volumesOf(mesh.view().catalog)) {
      const { StackRestore: _hold, ...body } = volume.body
      if (body.Transfer?.Source.Kind !== 'backup') continue
      taken.push(`${volume.name} ${body.Transfer.Source.Snapshot[0]}`)
      const now = new Date().toISOString()
      const ended = completeTransfer(mesh.view().catalog, body, body.Transfer, now)
      mesh.apply([updateVolume(volume, ended)])
    }
  }
  const options = { onSleep, secret: password, hasVirtualTime: true }
  const { out, err, code } = await meshctl(socketPath, args, options)
  return { out, err, code, restored: taken.toSorted().join(', ') }
}

function restoreNode(cluster: Cluster, ...flags: string[]) {
  cluster.api.mesh.setMember(cluster.node(1), 'dead')
  return run(cluster, 'volume', 'restore', 'node/n2', ...flags)
}

const restoreStack = (cluster: Cluster, ...flags: string[]) =>
  run(cluster, 'volume', 'restore', 'app', ...flags)

async function recover({ api: { mesh }, targets }: Cluster, ...flags: string[]) {
  const state = takeSnapshot(mesh.view().catalog, { clusterId: 'lost', takenAtMs: Date.now() })
  // Fake clusters generate the same ids.
  const text = mesh.nodeIds.reduce(
    (json, id) => json.replaceAll(id, `0${id.slice(0, -1)}`),
    JSON.stringify(state),
  )
  const content = Buffer.concat(await encodeSnapshot(JSON.parse(text) as typeof state))
  targets.set('s3:host/offsite/cluster', [{ ...snapshotOf('f', 1), content }])
  await using fresh = await startCluster(targets, ['n2'])
  return await run(fresh, 'cluster', 'recover', 's3:host/offsite', ...flags)
}

for (const [subject, restore] of Object.entries({
  stack: restoreStack,
  node: restoreNode,
  cluster: recover,
})) {
  describe(`the restore of a ${subject}`, () => {
    test('passes over a run with a damaged backup', async () => {
      await using cluster = await startStack(damaged)
      const { restored, err } = await restore(cluster, '--yes')
      assert.equal(restored, earlierRun, err)
      assert.match(err, /dddddddd .* cannot be read/)
    })

    for (const [what, flaw] of Object.entries({ large: emptiedDatabase, small: emptiedSpool })) {
      test(`chooses no run after a ${what} volume was emptied, and offers both`, async () => {
        await using cluster = await startStack(flaw)
        const { restored, err, code } = await restore(cluster, '--yes')
        assert.deepEqual([restored, code === 0], ['', false], err)
        assert.match(err, /rows has only 0B.*risk backup:size/)
        assert.equal(err.match(/--at \S+/g)?.length, 2, err)
      })
    }
  })
}

for (const [index, expected] of [earlierRun, newestRun].entries()) {
  test(`the offered time selects the run "${expected}" of a stack`, async () => {
    await using cluster = await startStack(emptiedSpool)
    const { err } = await restoreStack(cluster, '--yes')
    const at = err.match(/(?<=--at )[^\s,;]+/g)?.[index] ?? ''
    assert.equal((await restoreStack(cluster, '--yes', '--at', at)).restored, expected)
  })

  test(`a failover restores the others, and offers the command for the run "${expected}"`, async () => {
    await using cluster = await startStack(emptiedSpool)
    await cluster.createDatabase('other')
    cluster.addVolume('other')
    cluster.addBackups('offsite', 'other', [snapshotOf('e', 1)])

    const { restored, err } = await restoreNode(cluster, '--yes')
    assert.equal(restored, 'other e', err)
    const command = err.match(/(?<=`meshctl )volume restore app --at [^`]+/g)?.[index] ?? ''
    assert.equal((await run(cluster, ...command.split(' '), '--yes')).restored, expected)
  })
}

test('the accepted risk takes the newest run, and a time after that run does not', async () => {
  for (const restore of [restoreStack, restoreNode]) {
    await using cluster = await startStack(emptiedDatabase)
    assert.equal((await restore(cluster, '--yes', '--at', '1h')).restored, '')
    assert.equal((await restore(cluster, '--yes', '--accept', 'backup:size')).restored, newestRun)
  }
})

test('a failover offers no command that replaces the data of a node that is up', async () => {
  await using cluster = await startStack(emptiedDatabase)
  const { mesh } = cluster.api
  const files = volumesOf(mesh.view().catalog).find(({ name }) => name === 'files') ?? assert.fail()
  mesh.apply([updateVolume(files, { ...files.body, Home: cluster.node(2) })])
  const { err } = await restoreNode(cluster, '--yes')
  assert.match(err, /`meshctl volume restore rows --at /)
  assert.doesNotMatch(err, /restore app/)
})

test('a recovery takes a run that is newer than the state, if each volume has a snapshot of it', async () => {
  for (const [volumes, expected] of [
    [['files-files000'], newestRun],
    [['files-files000', 'rows-rows0000'], 'files e, rows e'],
  ] as const) {
    await using cluster = await startStack({})
    const late = { ...snapshotOf('e', 2, 'run=late'), bytes: 10e6 }
    for (const name of volumes) cluster.targets.get(`s3:host/offsite/volume-${name}`)?.push(late)
    assert.equal((await recover(cluster, '--yes')).restored, expected)
  }
})

test('a volume that is restored by its name stops only for its own size', async () => {
  await using cluster = await startStack(emptiedSpool)
  const restore = (name: string) => run(cluster, 'volume', 'restore', name, '--yes')
  assert.match((await restore('rows')).err, /risk backup:size/)
  assert.equal((await restore('files')).restored, 'files b')
})

test('a failover that follows later takes the run of the first', async () => {
  await using cluster = await startStack(damaged)
  cluster.api.mesh.setMember(cluster.node(1), 'dead')
  assert.equal((await run(cluster, 'volume', 'restore', 'rows', '--yes')).restored, 'rows c')
  assert.equal((await restoreNode(cluster, '--yes')).restored, 'files a')
})

test('the failovers of one command share what the target has shown', async (t) => {
  await using cluster = await startStack({})
  const targets: FakeTargets = cluster.targets
  const { mock } = t.mock.method(targets, 'get')
  await restoreNode(cluster)
  assert.equal(mock.callCount(), 2)
})

test('failovers of one command that overlap ask the target only once too', async (t) => {
  await using cluster = await startStack({})
  const { api } = cluster
  api.mesh.setMember(cluster.node(1), 'dead')
  const targets: FakeTargets = cluster.targets
  const { mock } = t.mock.method(targets, 'get')
  const plan = (name: string) => api.call('POST', `/mesh/volumes/${name}/failover?command=1`, {})
  const plans = await Promise.all(['files', 'rows', 'files'].map(plan))
  assert.deepEqual([...plans.map(({ status }) => status), mock.callCount()], [200, 200, 200, 2])
})
