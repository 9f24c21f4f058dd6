import assert from 'node:assert/strict'
import { test } from 'node:test'
import { serviceView } from '#model/service.ts'
import { taskName, taskView } from '#model/task.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

test('a task keeps the drain time of its service', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('web', { Labels: { 'mesh.drain': '3s', team: 'a' } })
  cluster.pass()
  const [task] = cluster.tasks
  assert.ok(task !== undefined)
  assert.equal(task.drainMs, 3000)
  assert.deepEqual(task.body.Labels, { 'mesh.drain': '3s' })
  assert.equal(taskName(task), 'web.1')
})

test('throws an InvariantError for a view of the wrong kind', () => {
  const cluster = new FakeCluster()
  cluster.addService('web')
  const [object] = cluster.catalog.list('service')
  assert.ok(object !== undefined)
  assert.throws(() => taskView(object), { name: 'InvariantError' })
  assert.throws(() => serviceView({ ...object, kind: 'task' }), { name: 'InvariantError' })
})
