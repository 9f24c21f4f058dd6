// A service that is new to a volume must not become its second writer by accident.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { volumeWarnings } from '#api/services/volume-warnings.ts'
import { describeVolumes } from '#api/volumes/volume-status.ts'
import { Reconciler } from '#manager/orchestrator/reconcile.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { ContainerSpec } from '#model/container-spec.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { load, stackOf } from '../../clients/compose/fixture.ts'
import { HomeCluster, volumeMount, type StatefulOptions } from './home-cluster.ts'

const waits = /db already writes to volume data .*service rm db.*meshctl stack deploy/

const container = (fields: Partial<ContainerSpec>): StatefulOptions => ({
  TaskTemplate: { ContainerSpec: { Image: 'db', Mounts: [volumeMount('data')], ...fields } },
})

function withBoth(first: StatefulOptions = {}, second = first): HomeCluster {
  const cluster = new HomeCluster()
  cluster.deploy('db', first)
  cluster.advance(1000)
  cluster.deploy('renamed', second)
  return cluster
}

const warningsOf = (cluster: HomeCluster): string =>
  volumeWarnings(cluster.view, cluster.service('renamed')).join('\n')

const problemsOf = ({ view }: HomeCluster): string =>
  describeVolumes(view)
    .flatMap(({ Problems }) => Problems.map((it) => `${it.Severity}: ${it.Problem}`))
    .join('\n')

test('a renamed service waits, also while the former one restarts, until that is removed', () => {
  const cluster = withBoth()
  const home = cluster.placeOf('db')
  cluster.redeploy('db')
  assert.equal(cluster.placeOf('db'), home)
  assert.match(cluster.placeOf('renamed'), waits)
  assert.match(warningsOf(cluster), waits)
  assert.match(problemsOf(cluster), /^error: renamed cannot start a task: db already writes.*$/)
  cluster.removeService('db')
  assert.deepEqual([cluster.placeOf('renamed'), problemsOf(cluster)], [home, ''])
})

test('the former service waits in turn if it is scaled up again', () => {
  const cluster = withBoth()
  cluster.scale('db', 0)
  cluster.wait(5000)
  cluster.scale('db', 1)
  cluster.wait(5000)
  assert.match(cluster.placeOf('renamed'), /^[abc]$/)
  assert.match(cluster.placeOf('db'), /renamed already writes/)
})

test('a service also waits if a pass has no time to look at the current writer', () => {
  const cluster = withBoth()
  cluster.scale('db', 0)
  cluster.wait(5000)
  cluster.scale('db', 1)

  const reconciler = new Reconciler(1)
  const random = new SeededRandom(99)
  for (let pass = 0; pass < 10; pass++) {
    const { view, nowMs, leaderState: state } = cluster
    cluster.apply(reconciler.pass({ view, nowMs, random, state }).changes)
  }
  assert.match(cluster.placeOf('db'), /renamed already writes/)
})

test('of two new services, one starts', () => {
  const cluster = new HomeCluster()
  for (const name of ['db', 'renamed']) cluster.addService(name, container({}))
  cluster.wait(5000)
  assert.equal(cluster.running.length, 1)
})

test('the rule covers another spelling of the image, shared volumes and global services', () => {
  const DriverConfig = { Options: { type: 'nfs' } }
  const nfs = { mounts: [volumeMount('data', { VolumeOptions: { DriverConfig } })] }
  for (const cluster of [
    withBoth({}, container({ Image: `docker.io/library/db:latest@sha256:${'0'.repeat(64)}` })),
    withBoth({}, { mounts: [volumeMount('data', { Target: '/data/' })] }),
    withBoth(nfs),
    withBoth({ Mode: { Global: {} } }),
  ]) {
    assert.deepEqual([...new Set(cluster.running.map((it) => it.serviceName))], ['db'])
    assert.match(warningsOf(cluster), waits)
  }
})

test('any other sharing starts, and warns if both write', () => {
  const others: [StatefulOptions, boolean][] = [
    [container({ Image: 'db:2' }), true],
    [container({ Args: ['worker'] }), true],
    [{ mounts: [volumeMount('data', { Target: '/other' })] }, true],
    [{ mounts: [volumeMount('data', { VolumeOptions: { Subpath: 'own' } })] }, true],
    [{ mounts: [volumeMount('data', { ReadOnly: true })] }, false],
  ]
  for (const [options, warns] of others) {
    const cluster = withBoth({}, options)
    assert.equal(cluster.running.length, 2)
    assert.equal(warningsOf(cluster), '', 'an update repeats the warning')

    const created = cluster.service('renamed')
    cluster.removeService('renamed')
    const warnings = volumeWarnings(cluster.view, created).join()
    assert.match(warnings, warns ? /^volume data is also written by db/ : /^$/)
  }
  const apart = withBoth({ on: 'a' }, { on: 'b' })
  assert.deepEqual([apart.running.length, warningsOf(apart)], [2, ''])
})

test('services of one stack file run together, and keep doing so without their label', () => {
  const service = '{image: db, volumes: [data:/data]}'
  const file = `services: {a: ${service}, b: ${service}}\nvolumes: {data: }`
  const specs: ServiceSpec[] = stackOf(load(file)).services.map(({ spec }) => spec)
  const cluster = new HomeCluster()
  for (const { Name, Labels = {} } of specs) cluster.deploy(Name, { Labels })
  cluster.wait(5000)
  assert.deepEqual([cluster.running.length, problemsOf(cluster)], [2, ''])
  for (const { Name } of specs) cluster.patchSpec(Name, { Labels: {} })
  cluster.redeploy('s_b')
  assert.equal(cluster.running.length, 2)
  assert.match(problemsOf(cluster), /^warning: s_. is a second writer/)
})
