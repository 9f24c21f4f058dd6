import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Change } from '#mesh/catalog/types.ts'
import {
  ConsensusCluster,
  createNode,
  createService,
  hasService,
  idOf,
} from './consensus-cluster.ts'

const demotion = (name: string): Change => ({
  kind: 'update',
  object: {
    kind: 'node',
    id: idOf(name),
    claims: [`name/node/${name}`],
    body: { name, role: 'worker' },
  },
  ifVersion: null,
})

test('a restarted manager follows a leader that joined while it was down', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann', 'bob', 'cyd'], { reachable: ['dee'] })
  cluster.crash('cyd')
  await cluster.start('dee')
  const first = cluster.consensus('ann')
  await cluster.write('ann', createNode('dee', 'manager'))
  assert.ok(await cluster.runUntil(() => first.voters().includes(idOf('dee'))))
  await cluster.write('ann', demotion('bob'))
  assert.ok(await cluster.runUntil(() => !first.voters().includes(idOf('bob'))))
  await cluster.runUntilSettled(first.transferLeadership())
  await cluster.write('dee', createService('web'))
  assert.equal(cluster.consensus('ann').leader().leader, idOf('dee'))

  const late = (await cluster.start('cyd')).consensus
  assert.ok(await cluster.runUntil(() => hasService(late.catalog(), 'web')), 'it caught up')
  assert.equal(late.leader().leader, idOf('dee'))
  await cluster.stop()
})
