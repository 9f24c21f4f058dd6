import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConsensusCluster, createService, hasService } from './consensus-cluster.ts'

test('a survivor that lost its Raft id file fails to start, and can be recovered again', async () => {
  const cluster = await ConsensusCluster.bootstrap(['a', 'b', 'c'])
  for (const name of ['b', 'c']) cluster.crash(name)
  await cluster.forceRecovery('a')
  await cluster.write('a', createService('afterwards'))
  cluster.crash('a')
  await cluster.disks.get('a')?.remove('raft/id.json')
  // With the id of its first incarnation, it would not be a voter of the new cluster.
  await assert.rejects(cluster.start('a'), /path="raft\/id.json"/)
  await cluster.forceRecovery('a')
  await cluster.write('a', createService('at last'))
  assert.ok(hasService(cluster.consensus('a').catalog(), 'afterwards'))
  await cluster.stop()
})
