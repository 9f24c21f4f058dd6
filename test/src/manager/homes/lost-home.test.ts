// The alert and the listing, which the dashboard shows, give one remedy for the volumes of a lost node.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { describeVolumes } from '#api/volumes/volume-status.ts'
import { alertTextOf } from '#manager/alerts/tracker.ts'
import { nodeDown } from '#manager/health/node-rules.ts'
import { toJson } from '#model/catalog-object.ts'
import { nodeById } from '#model/node.ts'
import { volumesNamed } from '#model/volumes/volume.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { HomeCluster, volumeMount } from './home-cluster.ts'

function addBackup(cluster: HomeCluster, Name: string, more: object = {}, Target = 't'): void {
  const Volume = { ID: volumesNamed(cluster.catalog, Name)[0]?.id, Name }
  const Backups = [{ ID: '00000001', AtMs: Date.UTC(2020, 0, 3), ...more }]
  const body = toJson({ Target, Name, Volume, Backups, Outcomes: {} })
  const object = { kind: 'backup-repository', id: `${Target}/${Name}`, claims: [], body }
  cluster.apply([{ kind: 'create', object }])
}

/** A cluster in which `etcd` has a member with a backup on each node. */
function withMembers(backup: object = {}): HomeCluster {
  const cluster = new HomeCluster()
  cluster.deploy('etcd', { mounts: [volumeMount('keys-{{.Task.Slot}}')], replicas: 3 })
  for (const slot of [1, 2, 3]) addBackup(cluster, `keys-${slot}`, backup)
  return cluster
}

/** Lets a node die, and returns its alert. */
function lose(cluster: HomeCluster, name: string) {
  cluster.setMember(name, 'dead')
  cluster.wait(60_000)
  const node = nodeById(cluster.catalog, idOf(name)) ?? assert.fail()
  return alertTextOf(nodeDown(cluster.view, node)[0] ?? assert.fail())
}

const problemsOf = ({ view }: HomeCluster) => describeVolumes(view).flatMap((it) => it.Problems)

test('the alert of a home names what waits and its last backup, with the remedy of the listing', () => {
  const cluster = withMembers()
  cluster.deploy('wiki', { on: 'b', mounts: [volumeMount('pages')] })
  cluster.deploy('db', { on: 'b' })
  addBackup(cluster, 'data')
  const { Detail, Remedy } = lose(cluster, 'b')
  assert.deepEqual(Detail.split('; ').slice(0, 3), [
    'db waits for volume data (last backup at 2020-01-03T00:00:00Z)',
    'wiki waits for volume pages (no backup)',
    'etcd runs 2 of 3 replicas',
  ])
  assert.match(Remedy, /^start b again, .* switch it off and run meshctl volume restore node\/b$/)
  assert.equal(problemsOf(cluster)[0]?.Remedy, Remedy)
})

test('no backup is offered for a member while another member runs', () => {
  const cluster = withMembers()
  const { Remedy } = lose(cluster, 'b')
  assert.match(
    Remedy,
    /^start b again.*to an empty replica, run meshctl volume restore keys-\d --empty$/,
  )
  const [problem] = problemsOf(cluster)
  assert.match(problem?.Problem ?? '', /^etcd runs 2 of 3 replicas: volume keys-\d is on b/)
  assert.equal(problem?.Remedy, Remedy)

  assert.match(lose(cluster, 'a').Detail, /^etcd runs 1 of 3 replicas/)
  assert.match(lose(cluster, 'c').Remedy, /volume restore node\/c$/)
})

const losses: Record<string, (cluster: HomeCluster) => void> = {
  'its node was removed': (cluster) => cluster.remove('node', idOf('b')),
  'its volume was deleted'(cluster) {
    const task = cluster.running.find(({ node }) => node === idOf('b')) ?? assert.fail()
    cluster.setRecord('b', `keys-${task.slot}`, { exists: false, hasData: false })
    cluster.report(task, 'failed')
  },
  'its node was removed, and its partners are still starting'(cluster) {
    for (const task of cluster.running) cluster.report(task, 'starting')
    cluster.runAgents = () => false
    cluster.remove('node', idOf('b'))
  },
}

for (const [loss, cause] of Object.entries(losses)) {
  for (const IsDump of [false, true]) {
    test(`no ${IsDump ? 'dump' : 'backup'} is offered for a member if ${loss}`, () => {
      const cluster = withMembers({ IsDump })
      cause(cluster)
      cluster.wait(60_000)
      const [problem] = problemsOf(cluster)
      const advice =
        /if etcd copies its data to an empty replica, run \S+ volume restore keys-\d --empty/
      assert.match(problem?.Remedy ?? '', advice)
      assert.match(cluster.placeOf('etcd'), advice)
      assert.doesNotMatch(`${problem?.Remedy} ${cluster.placeOf('etcd')}`, /backup|dump/)
    })
  }
}

test('a volume that the command for the node would leave alone has its own remedy', () => {
  const cluster = new HomeCluster()
  cluster.deploy('db', { on: 'b' })
  assert.match(lose(cluster, 'b').Remedy, /volume restore data --empty starts without data$/)
  addBackup(cluster, 'data', { IsDump: true })
  assert.match(lose(cluster, 'b').Remedy, /meshctl backup dump data/)
})

test('backups on the lost node count as lost, and an older one elsewhere is offered', () => {
  const cluster = new HomeCluster()
  cluster.deploy('db', { on: 'b' })
  const body = toJson({ Name: 't', Address: 'node:b', StoreNode: idOf('b') })
  cluster.apply([{ kind: 'create', object: { kind: 'backup-target', id: 't', claims: [], body } }])
  addBackup(cluster, 'data', { IsDump: true })
  assert.equal(
    lose(cluster, 'b').Remedy,
    'start b again, which loses nothing; if it is lost, so are the backups on t: switch it off, and then: meshctl volume restore data --empty starts without data',
  )
  addBackup(cluster, 'data', { ID: '00000002', AtMs: Date.UTC(2020, 0, 2), IsDump: true }, 'far')
  assert.match(
    lose(cluster, 'b').Remedy,
    /and then: meshctl backup dump data --target far prints the dump on far /,
  )
})

test('each volume that needs a choice has its step in the remedy, up to a limit', () => {
  const cluster = new HomeCluster()
  cluster.deploy('admin', { on: 'b', mounts: [volumeMount('cache')] })
  cluster.deploy('db', { on: 'b' })
  addBackup(cluster, 'data', { IsDump: true })
  const { Remedy } = lose(cluster, 'b')
  assert.match(Remedy, /for cache, meshctl volume restore cache --empty/)
  assert.match(Remedy, /for data, meshctl backup dump data/)

  const crowded = new HomeCluster()
  crowded.deploy('db', {
    on: 'b',
    mounts: ['v1', 'v2', 'v3', 'v4', 'v5'].map((it) => volumeMount(it)),
  })
  assert.match(lose(crowded, 'b').Remedy, /has the steps for 2 more volumes$/)
})

test('the alert does not name a volume whose service is stopped', () => {
  const cluster = new HomeCluster()
  cluster.deploy('db', { on: 'b' })
  cluster.scale('db', 0)
  const { Detail, Remedy } = lose(cluster, 'b')
  assert.doesNotMatch(Detail + Remedy, /volume/)
})
