// A machine that was installed anew has two nodes, and only the newer node answers at its address.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findNode } from '#api/cluster/nodes.ts'
import type { ApiError } from '#api/server/api-error.ts'
import { nodeDown } from '#manager/health/node-rules.ts'
import { judgeReachability } from '#manager/health/reachability-rules.ts'
import type { ExaminedNode } from '#model/diagnosis/observations.ts'
import { nodeById } from '#model/node.ts'
import { examinationOf } from '#test/support/fakes/examination.ts'
import { idOf } from '#test/support/fakes/fake-cluster.ts'
import { HomeCluster } from '../homes/home-cluster.ts'

const formerId = idOf('b')

/** Lets b die, and a new node with this host name join at its address. */
function reinstall(cluster: HomeCluster, Hostname = 'b'): HomeCluster {
  const { mesh } = nodeById(cluster.catalog, formerId) ?? assert.fail()
  cluster.setMember('b', 'dead')
  cluster.wait(60_000)
  cluster.addNode('new')
  cluster.nodeRecords.delete(idOf('new'))
  cluster.patchNode('new', (node) => ({
    ...node,
    Description: { ...node.Description, Hostname },
    Mesh: { ...node.Mesh, ControlAddress: mesh.ControlAddress },
  }))
  return cluster
}

/** Returns what the doctor says about b. */
function findingOf({ view }: HomeCluster): string {
  const silent = { id: formerId, name: 'b', result: { kind: 'silent' } } as unknown as ExaminedNode
  const [finding] = judgeReachability(examinationOf({ view, nodes: [silent] })).nodeProblems
  return `${finding?.what}: ${finding?.hint}`
}

const alertHintOf = ({ view }: HomeCluster): string =>
  nodeDown(view, nodeById(view.catalog, formerId) ?? assert.fail())[0]?.hint ?? ''

test('the doctor and the alert name the former node by its id', () => {
  const cluster = reinstall(new HomeCluster())
  const hint = `remove the former node with \`meshctl node rm --force ${formerId}\``
  assert.match(findingOf(cluster), /^the machine has joined again as a new node/)
  assert.ok(findingOf(cluster).endsWith(hint))
  assert.equal(alertHintOf(cluster), hint)
})

test('a former manager is demoted first', () => {
  const cluster = reinstall(new HomeCluster())
  cluster.patchNode('b', (node) => ({ ...node, Spec: { ...node.Spec, Role: 'manager' } }))
  assert.match(findingOf(cluster), new RegExp(`node demote ${formerId}\` and .*node rm`))
})

test('the advice for its volume neither starts nor switches off the machine', () => {
  const cluster = new HomeCluster()
  cluster.deploy('db', { on: 'b' })
  reinstall(cluster)
  assert.match(alertHintOf(cluster), /mount that disk; otherwise remove .* restore data --empty/)
  assert.ok(findingOf(cluster).endsWith(alertHintOf(cluster)))
})

test('a node whose address another machine has taken may still return', () => {
  const finding = findingOf(reinstall(new HomeCluster(), 'other'))
  assert.match(finding, /the node other has its address now: start it .* if it is gone for good/)
})

test('the error about the ambiguous name lists the ids and states', () => {
  const { view } = reinstall(new HomeCluster())
  assert.throws(
    () => findNode(view, 'b', ''),
    ({ body }: ApiError) =>
      [`${formerId} (down)`, idOf('new')].every((it) => body.why?.includes(it)),
  )
})
