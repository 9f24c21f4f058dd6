// The failover of a lost node's volumes, and where the members of a service go in a failover.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { newObject, putChange } from '#model/catalog-object.ts'
import { nodeById } from '#model/node.ts'
import { namespaceLabel } from '#model/docker.ts'
import { serviceByName } from '#model/service.ts'
import { tasksOf } from '#model/task.ts'
import { completeTransfer, failTransfer } from '#model/volumes/transfer-groups.ts'
import { updateVolume, volumesOf } from '#model/volumes/volume.ts'
import { meshctl } from '#test/support/fakes/fake-io.ts'
import { succeeded } from '#test/support/meshctl.ts'
import { snapshotOf, startCluster } from './backed-up-cluster.ts'

/** Starts a cluster whose node n2 is down. Volumes have their home there, and services are in the stack `app`. */
async function startWithLostNode() {
  const cluster = await startCluster()
  const { mesh, socketPath } = cluster.api
  const catalog = () => mesh.view().catalog
  cluster.addTarget('offsite')
  mesh.setMember(cluster.node(1), 'dead')

  async function addService(
    Name: string,
    sources: string[],
    { Replicas = 1, hasBackups = true, stack = 'app' } = {},
  ) {
    const Mounts = sources.map((Source, at) => ({ Type: 'volume', Source, Target: `/${at}` }))
    await cluster.api.call('POST', '/services/create', {
      Name,
      Labels: { [namespaceLabel]: stack },
      TaskTemplate: { ContainerSpec: { Image: Name, Mounts } },
      Mode: { Replicated: { Replicas } },
    })
    for (let slot = 1; slot <= Math.max(1, Replicas); slot++) {
      for (const name of sources.map((it) => it.replace('{{.Task.Slot}}', String(slot)))) {
        cluster.addVolume(name, Name)
        if (hasBackups) cluster.addBackups('offsite', name, [snapshotOf('a', 2)])
      }
    }
  }

  /** Puts the volume of a member of `etcd` on the node with this index. */
  function placeMember(Slot: number, at: number, { isRunning = true } = {}): void {
    const volume = volumesOf(catalog()).find(({ name }) => name === `keys${Slot}`) ?? assert.fail()
    const NodeID = cluster.node(at)
    mesh.apply([updateVolume(volume, { ...volume.body, Home: NodeID })])
    const Status = { State: 'running', Timestamp: new Date().toISOString() } as const
    const { id } = serviceByName(catalog(), 'etcd') ?? assert.fail()
    if (isRunning) mesh.putTask(`t${Slot}`, id, { Slot, NodeID, Status, DesiredState: 'running' })
  }

  /** Runs `volume restore`, and meanwhile does the work of the nodes and the leader. */
  function restore(args: string, failing?: string) {
    const onSleep = (): void => {
      const now = new Date().toISOString()
      for (const volume of volumesOf(catalog())) {
        const { name, body } = volume
        if (body.Transfer === undefined) continue
        const ended =
          name === failing
            ? failTransfer(body, 'disk full', now)
            : completeTransfer(catalog(), body, body.Transfer, now)
        mesh.apply([updateVolume(volume, ended)])
      }
    }
    return meshctl(socketPath, ['volume', 'restore', ...args.split(' ')], {
      onSleep,
      hasVirtualTime: true,
    })
  }

  const namesOn = (at: number): string[] =>
    cluster.volumes().flatMap(({ Name, Home }) => (Home === cluster.node(at) ? Name : []))
  return { ...cluster, addService, placeMember, restore, namesOn }
}

const keys = ['keys{{.Task.Slot}}']

test('one command fails over what waits for a node, and names what it leaves alone', async () => {
  await using cluster = await startWithLostNode()
  await cluster.addService('db', ['rows', 'log'])
  await cluster.addService('web', ['files'])
  await cluster.addService('wiki', ['pages'], { hasBackups: false })
  await cluster.addService('stopped', ['old'], { Replicas: 0 })
  await cluster.addService('etcd', keys, { Replicas: 3 })
  cluster.placeMember(1, 0)
  cluster.placeMember(3, 2)

  const before = cluster.volumes()
  const { out: plan, err } = await cluster.restore('node/n2')
  assert.equal(plan.match(/^The backup of (rows|log|files) is 2 hours old/gm)?.length, 3, plan)
  assert.match(plan, /keys2 is left alone, because another replica/)
  assert.match(plan, /old is left alone, because no service/)
  assert.match(plan, /pages is left alone, because it has no backup.*\n.*pages --empty/)
  assert.equal(err.match(/Switch that machine off/g)?.length, 1)
  assert.deepEqual(cluster.volumes(), before)

  const done = await cluster.restore('node/n2 --yes')
  assert.equal(done.code, 1, done.err)
  assert.match(done.err, /error: services still wait for pages/)
  assert.deepEqual(cluster.namesOn(1), ['pages', 'old', 'keys2'])
  assert.match((await cluster.restore('node/n2 --yes')).err, /error: services still wait for pages/)
})

test('a volume that fails does not stop the others, and the repeated command restores only that volume', async () => {
  await using cluster = await startWithLostNode()
  await cluster.addService('db', ['rows'])
  await cluster.addService('web', ['files'])
  const { code, err } = await cluster.restore('node/n2 --yes', 'files')
  assert.match(err, /disk full[^]*services still wait for files/)
  assert.deepEqual([code, cluster.namesOn(1)], [1, ['files']])

  const again = await cluster.restore('node/n2 --yes')
  assert.doesNotMatch(again.out, /rows/)
  assert.deepEqual([again.code, cluster.namesOn(1)], [0, []])
})

test('the stacks of a lost node are spread over the other nodes, each as a whole', async () => {
  await using cluster = await startWithLostNode()
  await cluster.addService('db', ['rows'])
  await cluster.addService('web', ['files'])
  await cluster.addService('wiki', ['pages'], { stack: 'wiki' })
  const { mesh } = cluster.api
  for (const { id, serviceId } of tasksOf(mesh.view().catalog)) {
    mesh.putTask(id, serviceId, { NodeID: cluster.node(1) })
  }
  await cluster.restore('node/n2 --yes')
  const homes = [0, 2].map((at) => cluster.namesOn(at).toSorted().join())
  assert.deepEqual(homes.toSorted(), ['files,rows', 'pages'])
})

test('a node that is up, an unknown node and the flags of one volume are refused', async () => {
  await using cluster = await startWithLostNode()
  await cluster.addService('db', ['rows'])
  assert.equal((await cluster.restore('node/n2 --yes --empty')).code, 2)
  assert.equal((await cluster.restore('node/n9 --yes')).code, 3)
  cluster.api.mesh.setMember(cluster.node(1), 'alive')
  assert.equal((await cluster.restore('node/n2 --yes')).code, 4)
  assert.deepEqual(cluster.namesOn(1), ['rows'])
})

test('a member is restored by its name, and joins another member only as a last resort', async () => {
  await using cluster = await startWithLostNode()
  await cluster.addService('etcd', keys, { Replicas: 3 })
  cluster.placeMember(1, 0, { isRunning: false })
  const apart = await cluster.restore('keys2 --yes')
  assert.match(apart.out, /Restored keys2 on n3/)

  cluster.placeMember(2, 2)
  const { out, err } = await cluster.restore('keys3 --yes')
  assert.match(out, /Restored keys3 on n1/)
  assert.match(err, /n1 has another replica of etcd/)
})

test('only the failover of a volume without partners offers the restore of its stack', async () => {
  await using cluster = await startWithLostNode()
  await cluster.addService('db', ['rows'])
  await cluster.addService('etcd', keys, { Replicas: 3 })
  cluster.placeMember(1, 0)
  const single = await cluster.restore('rows')
  assert.match(single.err, /the whole stack, but also rolls back the volumes whose nodes are up/)

  const member = await cluster.restore('keys2 --empty')
  assert.match(member.out, /keys2 starts without data/)
  assert.doesNotMatch(member.err, /whole stack|newer data/)
})

test('the refusal of a dump does not advise loading it into a member whose partner runs', async () => {
  await using cluster = await startWithLostNode()
  await cluster.addService('etcd', keys, { Replicas: 2, hasBackups: false })
  cluster.placeMember(1, 0)
  for (const name of ['keys1', 'keys2']) {
    cluster.addBackups('offsite', name, [snapshotOf('a', 2, 'dump')])
  }
  const { err } = await cluster.restore('keys2')
  assert.match(err, /is a dump\n.*\ntry: if etcd copies its data .* keys2 --empty\n$/)
  assert.match((await cluster.restore('app')).err, /backup dump keys\d.*"Restoring a dump"/)
})

test('a removed home keeps its name in listings and plans', async () => {
  await using cluster = await startWithLostNode()
  await cluster.addService('db', ['rows'])
  const { mesh } = cluster.api
  const { id, version, body } = nodeById(mesh.view().catalog, cluster.node(1)) ?? assert.fail()
  const { ManagerStatus: _demoted, ...node } = body
  const worker = { ...node, Spec: { ...node.Spec, Role: 'worker' } } as const
  mesh.apply([putChange(newObject('node', id, worker), version)])
  await succeeded(cluster.meshctl('node', 'rm', '--force', 'n2'))

  assert.match((await cluster.meshctl('volume', 'ls')).out, /^rows +n2 \(removed\) /m)
  const { out } = await cluster.restore('node/n2')
  assert.match(out, /Later writes on n2 \(removed\) are lost\.$/m)
})

test('the restore of a stack gives two lost members different nodes', async () => {
  await using cluster = await startWithLostNode()
  await cluster.addService('etcd', keys, { Replicas: 2 })
  const { out } = await cluster.restore('app')
  assert.deepEqual(out.match(/n\d(?= becomes the home)/g)?.toSorted(), ['n1', 'n3'])
})
