import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { GenericResource, ServiceSpec } from '#model/docker.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const discrete = (Kind: string, Value: number): GenericResource => ({
  DiscreteResourceSpec: { Kind, Value },
})
const gpu = (Value: string): GenericResource => ({ NamedResourceSpec: { Kind: 'gpu', Value } })

/** Two nodes, of which only the second offers resources, and a service that reserves some. */
function start(
  offered: GenericResource[],
  reserved: GenericResource[],
  Replicas: number,
  spec: Partial<ServiceSpec> = {},
): FakeCluster {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  const id = cluster.addNode('n2')
  const record = cluster.nodeRecords.get(id)
  assert.ok(record)
  const Resources = { ...record.description.Resources, GenericResources: offered }
  cluster.nodeRecords.set(id, { ...record, description: { ...record.description, Resources } })
  const TaskTemplate = {
    ContainerSpec: { Image: 'a' },
    Resources: { Reservations: { GenericResources: reserved } },
  }
  cluster.addService('web', { TaskTemplate, Mode: { Replicated: { Replicas } }, ...spec })
  cluster.converge()
  return cluster
}

const unitsOf = ({ running }: FakeCluster): string[] =>
  running
    .flatMap(
      ({ body }) => body.GenericResources?.map((one) => one.NamedResourceSpec?.Value ?? '') ?? [],
    )
    .sort()

test('places as many tasks as the counts allow, and explains the rest', () => {
  const cluster = start([discrete('ssd', 5)], [discrete('ssd', 2)], 3)
  assert.deepEqual(
    cluster.running.map(({ node, body }) => [node, body.GenericResources]),
    Array.from({ length: 2 }, () => [idOf('n2'), [discrete('ssd', 2)]]),
  )
  const pending = cluster.tasks.find(({ node }) => node === null)
  assert.match(pending?.body.Status.Err ?? '', /insufficient generic resource ssd on 2 nodes/)
})

test('gives each named unit to one task, and to another once that task has ended', () => {
  const cluster = start([gpu('a'), gpu('b')], [discrete('gpu', 1)], 3)
  assert.deepEqual(unitsOf(cluster), ['a', 'b'])
  const [first] = cluster.running
  assert.ok(first)
  cluster.report(first, 'failed')
  cluster.converge()
  cluster.advance(10_000)
  cluster.converge()
  assert.deepEqual(unitsOf(cluster), ['a', 'b'])
})

for (const Order of ['stop-first', 'start-first'] as const) {
  test(`a ${Order} update passes the units on when none is free`, () => {
    const cluster = start([gpu('a'), gpu('b')], [discrete('gpu', 1)], 2, {
      UpdateConfig: { Order },
    })
    cluster.setImage('web', 'b')
    for (let step = 0; step < 40; step++) {
      cluster.pass()
      cluster.runAgents()
      cluster.advance(1000)
      assert.equal(new Set(unitsOf(cluster)).size, cluster.running.length)
    }
    assert.deepEqual(
      cluster.running.map(({ spec }) => spec.image),
      ['b', 'b'],
    )
    assert.deepEqual(unitsOf(cluster), ['a', 'b'])
  })
}
