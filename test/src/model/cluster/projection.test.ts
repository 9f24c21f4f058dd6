import assert from 'node:assert/strict'
import { test } from 'node:test'
import { typedBody } from '#model/catalog-object.ts'
import { project, projectObject } from '#model/kinds.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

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

test("sends the addresses and names of other nodes' tasks, and nothing else of their specs", () => {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2']) cluster.addNode(name, { role: 'worker' })
  const Networks = [{ Target: cluster.addNetwork('back', '10.9.0.0/24'), Aliases: ['sql'] }]
  const Hostname = '{{.Service.Labels.tier}}-{{.Task.Slot}}'
  const ContainerSpec = { Image: 'planted', Env: ['PASSWORD=planted'], Hostname }
  const Placement = { Constraints: ['node.hostname==n1'] }
  const Labels = { tier: 'db', note: 'planted' }
  cluster.addService('pg', { Labels, TaskTemplate: { ContainerSpec, Placement, Networks } })
  cluster.converge()
  const objects = project(cluster.catalog, idOf('n2'))
  const only = (kind: string) => objects.find((object) => object.kind === kind)!
  assert.doesNotMatch(JSON.stringify(objects), /planted/)
  assert.equal(typedBody('network', only('network')).Subnet, '10.9.0.0/24')
  const service = typedBody('service', only('service'))
  assert.deepEqual(service.Spec.TaskTemplate.Networks, Networks)
  assert.equal(service.Endpoint.VirtualIPs?.[0]?.Addr, '10.9.0.242/24')
  const { Addresses, ServiceName, Spec } = typedBody('task', only('task'))
  assert.deepEqual(
    [Addresses?.[0]?.Addr, ServiceName, Spec.ContainerSpec.Hostname],
    ['10.9.0.2/24', 'pg', 'db-1'],
  )
})

test('hides users, the keys of managers, and a kind without a row', () => {
  const viewer = { catalog: new FakeCluster().catalog, worker: idOf('n1'), isGranted: true }
  const object = { id: 'a', claims: [], body: {}, version: 1, createdAtMs: 0, updatedAtMs: 0 }
  for (const kind of ['acme-account', 'user', 'user-ca', 'unknown', 'constructor']) {
    assert.equal(projectObject({ ...object, kind }, viewer), undefined, kind)
  }
})
