// `backup run`, with the test in the place of the leader and the nodes.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  repositoriesOf,
  updateRepository,
  type BackupRepository,
} from '#model/backup/repository.ts'
import { newObject, putChange } from '#model/catalog-object.ts'
import { nodeById } from '#model/node.ts'
import { namespaceLabel } from '#model/docker.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { startCluster } from './backed-up-cluster.ts'

/** Starts the stack `db`, whose volume `pg1` is on n1, and `pg2` on n2. */
async function startWithMembers() {
  const cluster = await startCluster()
  const { mesh, socketPath } = cluster.api
  cluster.addTarget('offsite')
  const Mounts = [{ Type: 'volume', Source: 'pg{{.Task.Slot}}', Target: '/data' }]
  await cluster.api.call('POST', '/services/create', {
    Name: 'db_pg',
    Labels: { [namespaceLabel]: 'db' },
    TaskTemplate: { ContainerSpec: { Image: 'pg', Mounts } },
    Mode: { Replicated: { Replicas: 2 } },
  })
  for (const name of ['pg1', 'pg2']) cluster.addVolume(name, 'db_pg')
  const [first = assert.fail()] = volumesOf(mesh.view().catalog)
  mesh.apply([updateVolume(first, { ...first.body, Home: cluster.node(0) })])

  function loseMember(): void {
    mesh.setMember(cluster.node(1), 'dead')
    const {
      id,
      version,
      body: node,
    } = nodeById(mesh.view().catalog, cluster.node(1)) ?? assert.fail()
    const down = { ...node, Status: { ...node.Status, State: 'down' } } as const
    mesh.apply([putChange(newObject('node', id, down), version)])
  }

  function completeRequests(isChosen: (body: BackupRepository) => boolean = () => true): void {
    const { catalog } = mesh.view()
    for (const { Requested, ...body } of repositoriesOf(catalog)) {
      if (Requested === undefined || !isChosen(body)) continue
      const backup = { RunID: 'run', Result: 'succeeded', EndedAtMs: 1, Failures: 0 } as const
      const Backups = [{ ID: 'aaaaaaaa', AtMs: 1 }]
      mesh.apply([updateRepository(catalog, { ...body, Outcomes: { backup }, Backups })])
    }
  }
  const run = (...args: string[]) =>
    meshctl(socketPath, ['backup', 'run', ...args], { onSleep: () => completeRequests() })
  return { ...cluster, run, loseMember, completeRequests }
}

async function startWithLostMember() {
  const cluster = await startWithMembers()
  cluster.loseMember()
  return cluster
}

const lostMember = /^error: the backup of pg2 to offsite cannot start\nwhy: its home n2 is down\n/

for (const args of [['db'], ['db_pg'], []]) {
  test(`"backup run ${args.join()}" saves what it can, names the rest, and fails`, async () => {
    await using cluster = await startWithLostMember()
    const { code, out, err } = await cluster.run(...args)
    assert.match(out, /^backed up the cluster's state .*\nbacked up pg1 .*\n$/)
    assert.match(err, lostMember)
    assert.equal(code, 1)
  })
}

test('a detached run fails too, and a run with nothing to save is refused', async () => {
  await using cluster = await startWithLostMember()
  const detached = await cluster.run('--detach', 'db')
  assert.match(detached.err, lostMember)
  assert.deepEqual([detached.code, (await cluster.run('pg2')).code], [1, 4])
})

test('a home that is lost after the request is named during the wait, and in the error', async () => {
  await using cluster = await startWithMembers()
  const { mesh, socketPath } = cluster.api
  const dropRequests = (): void => {
    const { catalog } = mesh.view()
    for (const { Requested: _, ...body } of repositoriesOf(catalog)) {
      mesh.apply([updateRepository(catalog, body)])
    }
  }
  const completeStateBackup = (): void => cluster.completeRequests(({ Volume }) => !Volume)
  const steps = [completeStateBackup, cluster.loseMember, () => {}, dropRequests]

  const onSleep = (): void => steps.shift()?.()
  const { code, err } = await meshctl(socketPath, ['backup', 'run', 'pg2'], { onSleep })
  const [waiting, ...error] = err.split('\n')
  assert.equal(waiting, 'waiting for pg2 on offsite: its home n2 is down')
  assert.match(error.join('\n'), lostMember)
  assert.equal(code, 1)
})

test('a run names the data that it leaves out, and fails until a label has excluded it', async () => {
  await using cluster = await startWithMembers()
  const Mounts = [{ Type: 'bind', Source: '/srv/films', Target: '/films' }]
  const create = (Name: string, labels: object) =>
    cluster.api.call('POST', '/services/create', {
      Name,
      Labels: { [namespaceLabel]: 'db', 'mesh.volume.shared': 'all', ...labels },
      TaskTemplate: { ContainerSpec: { Image: 'player', Mounts } },
    })

  await create('db_player', { 'mesh.backup.exclude': '/films' })
  const decided = await cluster.run('db')
  assert.match(decided.out, /^left out \/srv\/films of db_player: .* mesh.backup.exclude\n/)
  assert.equal(decided.code, 0)

  await create('db_scanner', {})
  for (const args of [['--detach', 'db'], ['db_scanner']]) {
    const { code, err } = await cluster.run(...args)
    assert.match(err, /^error: no backup holds \/srv\/films of db_scanner\nwhy: .*shared storage/)
    assert.equal(code, 1)
  }
})
