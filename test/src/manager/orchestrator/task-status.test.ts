import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

test("the volumes of a task's image are stored once, and only from its own node", () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  cluster.addService('db', { Mode: { Replicated: { Replicas: 1 } } })
  cluster.converge()
  cluster.addNode('n2')
  const { id } = cluster.running[0] ?? assert.fail()
  const { record } = cluster.records.get(id) ?? assert.fail()
  const storedAfter = (node: string, path: string) => {
    cluster.records.set(id, { node: idOf(node), record: { ...record, imageVolumes: [path] } })
    cluster.pass()
    return cluster.running[0]?.body.ImageVolumes
  }
  assert.deepEqual(
    [storedAfter('n2', '/forged'), storedAfter('n1', '/data'), storedAfter('n1', '/other')],
    [undefined, ['/data'], ['/data']],
  )
})
