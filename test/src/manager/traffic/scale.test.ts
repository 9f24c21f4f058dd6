import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withStoredCount } from '#api/traffic/replicas.ts'
import { TrafficController } from '#manager/traffic/traffic-controller.ts'
import { withReplicas } from '#model/service.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { storeTrafficState } from '#model/traffic/state.ts'
import { TrafficCluster } from './traffic-cluster.ts'

const load = (cluster: TrafficCluster, perSecond: number) => (): void =>
  cluster.countLoad({ requests: 2 * perSecond })

/** The service has scaled from 2 to 5. */
function loaded(labels: Record<string, string> = {}): TrafficCluster {
  const cluster = new TrafficCluster(
    { 'mesh.scale': '2-10', 'mesh.scale.requests': '90', ...labels },
    1,
  )
  assert.equal(cluster.running.length, 2)
  cluster.run(40, load(cluster, 412))
  assert.equal(cluster.running.length, 5)
  return cluster
}

test('scales up at once, down after five minutes, and states its figures', () => {
  const cluster = loaded()
  assert.match(cluster.decisions.at(-1) ?? '', /^\d → 5: 412 requests\/s, goal 90 each$/)
  cluster.run(290)
  assert.equal(cluster.running.length, 5)
  cluster.run(50)
  assert.equal(cluster.running.length, 2)
  assert.equal(cluster.service('web').body.PreviousSpec, undefined)
})

test('a new leader, a failed canary and a redeploy change no count', () => {
  const cluster = loaded({ 'mesh.canary': '50%' })
  cluster.controller = new TrafficController()
  cluster.setImage('web', 'v2')
  cluster.run(20)
  assert.deepEqual([cluster.runningWith('v1').length, cluster.runningWith('v2').length], [5, 3])
  cluster.report(cluster.runningWith('v2')[0] ?? assert.fail(), 'failed')
  cluster.run(20)
  assert.equal(cluster.running.length, 5)
  const service = cluster.service('web')
  const store = (count: number) => {
    const submitted = withReplicas(service.body.Spec, count) ?? assert.fail()
    const { spec, warnings } = withStoredCount(cluster.catalog, service, submitted, cluster.nowMs)
    return `${spec.Mode?.Replicated?.Replicas} ${warnings.join()}`
  }
  assert.equal(store(5), '1 ')
  assert.match(store(3), /^1 the count 3 is ignored, because mesh.scale has chosen 5/)
  assert.equal(store(0), '0 ')
})

test('a scale-up of the former leader that is committed late is held for five minutes', () => {
  const cluster = new TrafficCluster({ 'mesh.scale': '2-10', 'mesh.scale.requests': '90' }, 2)
  cluster.run(10)
  cluster.apply([storeTrafficState(cluster.catalog, cluster.service('web').id, { Replicas: 5 })])
  cluster.run(290)
  assert.equal(cluster.running.length, 5)
  cluster.run(20)
  assert.equal(cluster.running.length, 2)
})

test('missing figures allow a scale-up, but no scale-down', () => {
  const cluster = loaded()
  cluster.silent.add(idOf('n2'))
  cluster.run(400)
  assert.equal(cluster.running.length, 5)
  cluster.run(10, load(cluster, 2000))
  assert.equal(cluster.running.length, 10)
})

test('the requests of the rounds that a node missed are no burst', () => {
  const cluster = loaded()
  cluster.silent.add(idOf('n1'))
  cluster.run(14, load(cluster, 412))
  cluster.silent.clear()
  cluster.run(40, load(cluster, 412))
  assert.equal(cluster.running.length, 5)
})

test('adds no task while one is pending', () => {
  const TaskTemplate = { ContainerSpec: { Image: 'v1' }, Placement: { MaxReplicas: 1 } }
  const labels = { 'mesh.scale': '4-10', 'mesh.scale.requests': '1' }
  const cluster = new TrafficCluster(labels, 4, { TaskTemplate })
  cluster.run(40, load(cluster, 100))
  assert.deepEqual(cluster.decisions, [])
})

test('without a target it follows the CPU, but not that of tasks that are starting', () => {
  const cluster = new TrafficCluster({ 'mesh.scale': '1-2' }, 1)
  cluster.taskLoad = { ...cluster.taskLoad, cpus: 1 }
  cluster.run(30)
  assert.equal(cluster.running.length, 1)
  cluster.run(30)
  assert.match(cluster.decisions.join(), /^1 → 2: 0\.\d+ cores, goal 0\.7 each$/)
})
