import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

test("the volumes of a task's image are stored once, and only from its own node", () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('db', { Mode: { Replicated: { Replicas: 1 } } })
  cluster.converge()
  const { record: running } = [...cluster.records.values()][0] ?? assert.fail()
  cluster.addService('new', { Mode: { Replicated: { Replicas: 1 } } })
  cluster.pass()
  cluster.addNode('n2')
  const task = () => cluster.tasks.find(({ serviceName }) => serviceName === 'new') ?? assert.fail()
  const { id, serviceId, body } = task()
  const record = { ...running, service: serviceId, generation: body.Generation }

  const storedAfter = (node: string, path: string) => {
    cluster.records.set(id, { node: idOf(node), record: { ...record, imageVolumes: [path] } })
    cluster.pass()
    return task().body.ImageVolumes
  }
  assert.deepEqual(
    [storedAfter('n2', '/forged'), storedAfter('n1', '/data'), storedAfter('n1', '/other')],
    [undefined, ['/data'], ['/data']],
  )
})
