import assert from 'node:assert/strict'
import { test } from 'node:test'
import { project } from '../../../../src/model/cluster/projection.ts'
import { FakeCluster, idOf } from '../../../support/fakes/fake-cluster.ts'

test("sends registry credentials only to the nodes that run the service's tasks", () => {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2']) cluster.addNode(name, { role: 'worker' })
  const ContainerSpec = { Image: 'a', PullOptions: { RegistryAuth: 'planted-auth' } }
  const Placement = { Constraints: ['node.hostname==n1'] }
  cluster.addService('web', { TaskTemplate: { ContainerSpec, Placement } })
  cluster.pass()
  const sees = (node: string): boolean =>
    JSON.stringify(project(cluster.catalog, idOf(node))).includes('planted-auth')
  assert.deepEqual(
    cluster.tasks.map(({ node }) => node),
    [idOf('n1')],
  )
  assert.deepEqual([sees('n1'), sees('n2')], [true, false])
})
