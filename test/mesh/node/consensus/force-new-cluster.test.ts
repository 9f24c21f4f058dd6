import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConsensusCluster, createService, has } from './consensus-cluster.ts'

test('a survivor that has lost the number of its life says so, and can go on alone again', async () => {
  const cluster = await ConsensusCluster.founded(['a', 'b', 'c'])
  for (const name of ['b', 'c']) cluster.crash(name)
  await cluster.goOnAlone('a')
  await cluster.write('a', createService('afterwards'))
  cluster.crash('a')
  await cluster.disks.get('a')?.remove('raft/id.json')
  // Under the number of its first life it would have no vote in the cluster of one.
  await assert.rejects(cluster.start('a'), /path="raft\/id.json"/)
  await cluster.goOnAlone('a')
  await cluster.write('a', createService('at last'))
  assert.ok(has(cluster.consensus('a').catalog(), 'afterwards'))
  await cluster.stop()
})
