import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import { draftVersion } from '#api/secrets/data-draft.ts'
import { project } from '#model/kinds.ts'
import { dataByName } from '#model/secrets/data-object.ts'
import { targetPath } from '#model/secrets/data-reference.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'

const random = new SeededRandom(99)

/** Stores the next version of the secret `pw`, and returns a task template that uses it. */
function store(cluster: FakeCluster, Data: string, Constraints: string[] = []) {
  const { catalog } = cluster
  const current = dataByName(catalog, 'secret', 'pw')
  const spec = { Name: 'pw', Data, Labels: { a: 'b' } }
  const { id, changes } = draftVersion(spec, { kind: 'secret', catalog, random, current })
  cluster.apply(changes)
  const Secrets = [{ SecretID: id, SecretName: 'pw', File: { Name: 'pw' } }]
  return { TaskTemplate: { ContainerSpec: { Image: 'a', Secrets }, Placement: { Constraints } } }
}

test('resolves targets as Swarm does', () => {
  assert.equal(targetPath('secret', 'a/b'), '/run/secrets/a/b')
  assert.equal(targetPath('secret', '/etc//a/'), '/etc/a')
  assert.equal(targetPath('secret', '../../../a'), '/a')
  assert.equal(targetPath('config', './a/b'), '/a/b')
})

test('a worker holds the data only while it has a live task with it', () => {
  const cluster = new FakeCluster()
  for (const name of ['n1', 'n2']) cluster.addNode(name, { role: 'worker' })
  const held = (node: string) =>
    project(cluster.catalog, idOf(node)).flatMap(({ kind, body }) =>
      kind === 'secret' ? [body] : [],
    )
  store(cluster, 'AAAA')
  cluster.addService('web', store(cluster, 'BBBB', ['node.hostname==n1']))
  assert.deepEqual(held('n1'), [])
  cluster.converge()
  assert.equal(JSON.stringify(held('n1')), '[{"Spec":{"Name":"pw","Data":"BBBB"}}]')
  assert.deepEqual(held('n2'), [])
  cluster.scale('web', 0)
  cluster.converge()
  assert.deepEqual(held('n1'), [])
})

test('an earlier version is kept for a rollback, and then collected', () => {
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  const stored = (): string[] => {
    for (let round = 0; round < 3; round++) {
      cluster.converge()
      cluster.advance(10_000)
    }
    return (
      JSON.stringify(cluster.catalog.list('secret')).match(/(?<="Data":")\w+/g) ?? []
    ).toSorted()
  }
  cluster.addService('web', store(cluster, 'AAAA'))
  assert.deepEqual(stored(), ['AAAA'])
  cluster.patchSpec('web', store(cluster, 'BBBB'))
  assert.deepEqual(stored(), ['AAAA', 'BBBB'])
  cluster.patchSpec('web', store(cluster, 'CCCC'))
  assert.deepEqual(stored(), ['BBBB', 'CCCC'])
  cluster.remove('service', cluster.service('web').id)
  assert.deepEqual(stored(), ['CCCC'])
})

test('nodes that cannot deliver files take no such task, and the task names the reasons', () => {
  const cluster = new FakeCluster()
  cluster.addNode('disk', { role: 'worker' })
  cluster.addNode('proc', { runtime: 'process' })
  const record = cluster.nodeRecords.get(idOf('disk')) ?? assert.fail()
  cluster.nodeRecords.set(idOf('disk'), { ...record, secretsError: '/x is not a tmpfs' })
  const {
    TaskTemplate: { ContainerSpec },
  } = store(cluster, 'AAAA')
  cluster.addService('web', { TaskTemplate: { ContainerSpec: { ...ContainerSpec, Args: ['x'] } } })
  cluster.converge()
  const err = cluster.tasks[0]?.body.Status.Err ?? ''
  for (const reason of [/process has no Secrets/, /\/x is not a tmpfs/]) assert.match(err, reason)
  cluster.nodeRecords.set(idOf('disk'), record)
  cluster.converge()
  assert.deepEqual(
    cluster.running.map(({ node }) => node),
    [idOf('disk')],
  )
})
