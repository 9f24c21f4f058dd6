import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Reachability } from '#manager/health/check.ts'
import { volumesCheck } from '#manager/health/volume-rules.ts'
import { findDataRisks } from '#model/access/data-risks.ts'
import type { Mount } from '#model/container-spec.ts'
import type { Examination } from '#model/diagnosis/observations.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { manualRollbackSpecOf, rollBack } from '#model/rollback.ts'
import { deployLabel } from '#model/service.ts'
import { colocatedLabel, colocatedSourcesOf } from '#model/volumes/mounts.ts'
import { transfersOf } from '#model/volumes/transfer-groups.ts'
import { HomeCluster, statefulSpec, volumeMount, type StatefulOptions } from './home-cluster.ts'

const sharing = (...sources: string[]) => ({ [colocatedLabel]: JSON.stringify(sources) })

/** `web` has three replicas that share `data`. */
function withSite(mounts = [volumeMount('data')], seed = 1): HomeCluster {
  const cluster = new HomeCluster(seed)
  cluster.deploy('web', { replicas: 3, mounts, Labels: sharing(mounts[0]?.Source ?? '') })
  return cluster
}

function assertAllAtHome(cluster: HomeCluster, service: string, count: number): void {
  const { id, home } = cluster.volume
  const places = cluster.tasksOf(service).map((it) => [it.node, it.state, it.body.KeptVolumes])
  assert.deepEqual(
    places,
    Array.from({ length: count }, () => [home, 'running', [id]]),
  )
}

test('all replicas run on the home of their volume or folder, also after an update and a scale', () => {
  const folder: Mount = { Type: 'bind', Source: '/srv/uploads', Target: '/uploads' }
  for (let seed = 1; seed <= 6; seed++) {
    const cluster = withSite([seed % 2 === 0 ? folder : volumeMount('data')], seed)
    assertAllAtHome(cluster, 'web', 3)
    cluster.redeploy('web')
    cluster.scale('web', 5)
    cluster.converge()
    assertAllAtHome(cluster, 'web', 5)
  }
})

test('replicas that only read run on the home of the writer', () => {
  const cluster = new HomeCluster()
  cluster.deploy('app', { on: 'b' })
  const mounts = [volumeMount('data', { ReadOnly: true })]
  cluster.deploy('proxy', { replicas: 3, mounts, Labels: sharing('data') })
  assertAllAtHome(cluster, 'proxy', 3)
})

test('running replicas on one node get their home there, and stay through a removal of the label', () => {
  const cluster = new HomeCluster()
  for (const node of ['a', 'c']) cluster.setAvailability(node, 'pause')
  cluster.deploy('web', { replicas: 3 })
  for (const node of ['a', 'c']) cluster.setAvailability(node, 'active')
  const ids = () => cluster.tasksOf('web').map(({ id }) => id)
  const before = ids()

  cluster.patchSpec('web', { Labels: sharing('data') })
  cluster.converge()
  assert.deepEqual([cluster.homes, ids()], [['data@b'], before])
  assertAllAtHome(cluster, 'web', 3)

  cluster.patchSpec('web', { Labels: {} })
  cluster.redeploy('web')
  assert.deepEqual(cluster.placesOf('web'), ['b', 'b', 'b'])
})

test('a rollback keeps replicas co-located, unless the earlier spec demands otherwise', () => {
  const cluster = withSite()
  const { catalog, random } = cluster
  const { id, body } = cluster.service('web')
  const sharedAfter = (patch: Partial<ServiceSpec>): string[] => {
    const earlier = { ...body.Spec, Labels: {}, ...patch }
    const service = { ...body, PreviousSpec: earlier }
    const status = {
      State: 'rollback_started',
      StartedAt: '2027-01-01T00:00:00Z',
      Message: '',
    } as const
    const expected = manualRollbackSpecOf(service) ?? assert.fail()

    // By hand, after a failed update, and to the spec of a release.
    for (const way of [
      { isManual: true },
      { isManual: false },
      { isManual: true, target: earlier },
    ]) {
      const result = rollBack(service, { id, catalog, random, status, ...way })
      assert.deepEqual(result.kind === 'rolled-back' && result.body.Spec.Labels, expected.Labels)
    }
    return colocatedSourcesOf(expected)
  }

  assert.deepEqual(sharedAfter({}), ['data'])
  assert.deepEqual(sharedAfter({ Labels: { 'mesh.volume.cache': '/data' } }), [])
  assert.deepEqual(sharedAfter({ Labels: { 'meshd.stack.chosen': 'swarm' } }), [])
  assert.deepEqual(sharedAfter({ Mode: { Replicated: { Replicas: 1 } } }), [])
})

test('another volume of a former single replica keeps no replica off the home', () => {
  const cluster = new HomeCluster()
  cluster.deploy('web', { mounts: [volumeMount('data'), volumeMount('logs')] })
  const [home] = cluster.placesOf('web')
  cluster.patchSpec('web', { Labels: sharing('data'), Mode: { Replicated: { Replicas: 3 } } })
  cluster.converge()
  assert.deepEqual(cluster.placesOf('web'), [home, home, home])
})

test('a hold stops all replicas', () => {
  const cluster = withSite()
  cluster.setVolume({ ...cluster.volume.body, IsHeldForBackup: true })
  cluster.converge()
  assert.deepEqual(cluster.running, [])
})

test('a drain takes the replicas only to a node that has memory for all of them', () => {
  const cluster = new HomeCluster()
  const { TaskTemplate = assert.fail() } = statefulSpec()
  const Resources = { Reservations: { MemoryBytes: 2 ** 30 } }
  cluster.deploy('web', {
    replicas: 3,
    Labels: sharing('data'),
    TaskTemplate: { ...TaskTemplate, Resources },
  })
  const home = cluster.nameOf(cluster.volume.home)
  for (const node of ['a', 'b', 'c']) if (node !== home) cluster.setAvailability(node, 'pause')
  cluster.addNode('small', { memoryBytes: 2 * 2 ** 30 })
  cluster.setAvailability(home, 'drain')
  cluster.converge()
  assert.deepEqual(transfersOf(cluster.catalog), [])
  assert.match(cluster.volume.body.Drain?.Reason ?? '', /insufficient memory/)
})

test('a single writer that gets a second replica is a risk', () => {
  const cluster = new HomeCluster()
  cluster.deploy('web')
  const { Spec } = cluster.service('web').body
  const wanted = { ...Spec, Labels: sharing('data'), Mode: { Replicated: { Replicas: 2 } } }
  assert.match(findDataRisks(cluster.view, wanted)[0]?.text ?? '', /would all write to the data in/)
})

test('co-located replicas that were scaled to one return without a risk', () => {
  const cluster = withSite()
  const { Spec } = cluster.service('web').body
  cluster.scale('web', 1)
  cluster.converge()
  assert.deepEqual(findDataRisks(cluster.view, Spec), [])
})

/** Returns what the doctor says of a stack's site with three replicas and these labels. */
function findingsOfSite(labels: Record<string, string>, options: StatefulOptions = {}) {
  const Labels = {
    [namespaceLabel]: 'shop',
    [deployLabel]: '1',
    'mesh.route': 'shop.test:80',
    ...labels,
  }
  const cluster = new HomeCluster()
  cluster.deploy('web', { replicas: 3, Labels, ...options })
  const examination = { view: cluster.view, nowMs: cluster.nowMs, nodes: [] }
  return volumesCheck.findings(examination as unknown as Examination, {} as Reachability)
}

test('the doctor names a site whose replicas have no home, and says how to join their files', () => {
  const [finding, ...others] = findingsOfSite({})
  assert.deepEqual([finding?.nodes, others], [['a', 'b', 'c'], []])
  assert.match(`${finding?.what}; ${finding?.hint}`, /web have no home for data.*; constrain/)
  assert.deepEqual(findingsOfSite(sharing('data')), [])
  assert.deepEqual(findingsOfSite({ 'mesh.volume.cache': '/data' }), [])
})

test('the doctor does not call the files of replicas on one node split', () => {
  const [ofVolume] = findingsOfSite({}, { on: 'a' })
  assert.match(`${ofVolume?.what}; ${ofVolume?.hint}`, /would not have its files; deploy its stack/)

  // No node reports a folder without a home.
  const mounts: Mount[] = [{ Type: 'bind', Source: '/srv/uploads', Target: '/uploads' }]
  const [ofFolder] = findingsOfSite({}, { on: 'a', mounts })
  assert.match(ofFolder?.hint ?? '', /^if other nodes have files in \/srv\/uploads, move them/)
})
