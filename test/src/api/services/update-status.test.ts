// Clients poll `UpdateStatus`, and each of these waits must end.
import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import { asStored } from '#api/server/lookup.ts'
import { visibleUpdateStatus } from '#api/services/update-status.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

let cluster: FakeCluster

beforeEach(() => {
  cluster = new FakeCluster()
  cluster.addNode('n1')
})

function state(): string | undefined {
  const object = cluster.catalog.get('service', cluster.service('web').id) ?? assert.fail()
  return visibleUpdateStatus(asStored('service', object), cluster.view, cluster.nowMs)?.State
}

function runPastMonitor(): void {
  cluster.converge()
  cluster.advance(5000)
  cluster.converge()
}

const image = (Image: string): Partial<ServiceSpec> => ({
  TaskTemplate: { ContainerSpec: { Image } },
})

for (const Mode of [{ Replicated: { Replicas: 2 } }, { Global: {} }]) {
  test(`an update before the first task completes after its tasks: ${Object.keys(Mode)[0]}`, () => {
    cluster.addService('web', { Mode })
    cluster.patchSpec('web', image('v2'))
    cluster.converge()
    assert.equal(state(), 'updating')
    runPastMonitor()
    assert.equal(state(), 'completed')
  })
}

test('an update before the first task is rolled back if that task fails', () => {
  cluster.addService('web')
  cluster.patchSpec('web', { ...image('v2'), UpdateConfig: { FailureAction: 'rollback' } })
  cluster.converge()
  cluster.report(cluster.tasks[0] ?? assert.fail(), 'failed')
  cluster.converge()
  assert.equal(cluster.service('web').body.Spec.TaskTemplate.ContainerSpec.Image, 'nginx')
})

test('a service that can have no task gets no status, as in Swarm', () => {
  const Placement = { Constraints: ['node.hostname==nowhere'] }
  const template = (Image: string) => ({ TaskTemplate: { ContainerSpec: { Image }, Placement } })
  cluster.addService('web', { Mode: { Global: {} }, ...template('v1') })
  cluster.patchSpec('web', template('v2'))
  runPastMonitor()
  assert.equal(state(), undefined)
})

test('a change that only Swarm needs new tasks for completes after the monitor period', () => {
  cluster.addService('web')
  cluster.converge()
  const RestartPolicy = { Condition: 'on-failure' } as const
  cluster.patchSpec('web', { TaskTemplate: { ContainerSpec: { Image: 'nginx' }, RestartPolicy } })
  cluster.converge()
  assert.equal(state(), undefined)
  runPastMonitor()
  assert.deepEqual([state(), cluster.tasks.length], ['completed', 1])
  const TaskTemplate = { ContainerSpec: { Image: 'nginx' }, RestartPolicy, ForceUpdate: 0 }
  cluster.patchSpec('web', { TaskTemplate, Mode: { Replicated: { Replicas: 2 } } })
  runPastMonitor()
  assert.equal(state(), undefined, "Docker's CLI would not wait for the replicas of a scale")
})

test('a constraint that the nodes of all tasks meet gets no status, as in Swarm', () => {
  cluster.addService('web')
  cluster.converge()
  const Placement = { Constraints: ['node.labels.x!=y'] }
  cluster.patchSpec('web', { TaskTemplate: { ContainerSpec: { Image: 'nginx' }, Placement } })
  runPastMonitor()
  assert.deepEqual([state(), cluster.tasks.length], [undefined, 1])
})

test('a stopped service has nothing to wait for, until it is started', () => {
  cluster.addService('web', { Labels: { 'mesh.stopped': 'true' } })
  assert.equal(state(), 'completed')
  cluster.patchSpec('web', image('v2'))
  assert.equal(state(), 'completed')
  cluster.patchSpec('web', { Labels: {} })
  assert.equal(state(), undefined)
})

test('an update that is scaled to zero is completed until it has replicas again', () => {
  cluster.addService('web')
  cluster.converge()
  cluster.patchSpec('web', image('v2'))
  cluster.pass()
  cluster.scale('web', 0)
  cluster.converge()
  assert.equal(state(), 'completed')
  cluster.scale('web', 1)
  assert.equal(state(), 'updating')
})
