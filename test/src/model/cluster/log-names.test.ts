import assert from 'node:assert/strict'
import { test } from 'node:test'
import { LogNames } from '#model/cluster/log-names.ts'
import { project } from '#model/kinds.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

test('a worker knows the names of nodes, services and tasks, also after their removal', () => {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2']) cluster.addNode(name)
  cluster.addService('web', { Mode: { Replicated: { Replicas: 2 } } })
  cluster.addService('agent', { Mode: { Global: {} } })
  cluster.converge()
  const upserts = project(cluster.view.catalog, idOf('n2'))
  const names = new LogNames()
  const all = (): string[] => upserts.flatMap(({ id }) => names.nameOf(id) ?? []).sort()
  const expected = ['agent', 'agent.n1', 'agent.n2', 'n1', 'n2', 'web', 'web.1', 'web.2']
  names.apply({ index: 1, reset: true, upserts, removals: [] })
  assert.deepEqual(all(), expected)
  names.apply({ index: 2, reset: false, upserts: [], removals: upserts })
  assert.deepEqual(all(), expected)
})
