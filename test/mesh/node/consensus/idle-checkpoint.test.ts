import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConsensusCluster, createService } from './consensus-cluster.ts'

test('writes one checkpoint when the log becomes idle, and none while it is busy', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  const disk = cluster.disks.get('ann')
  assert.ok(disk !== undefined)
  await cluster.clock.run(2000)
  let checkpoints = 0
  disk.pace = (operation) => {
    if (operation === 'replace') checkpoints++
    return Promise.resolve()
  }
  for (let at = 0; at < 20; at++) {
    await cluster.write('ann', createService(`s${at}`))
    await cluster.clock.run(100)
  }
  assert.equal(checkpoints, 0)
  await cluster.clock.run(10_000)
  assert.equal(checkpoints, 1)
  const path = 'raft/wal/0000000000000001.wal'
  const length = (await disk.read(path))?.length ?? 0
  cluster.crash('ann')
  disk.flipBit(path, length - 1)
  await assert.rejects(cluster.start('ann'), /storage\/corrupt/)
})

test('a manager that restarts without a quorum has the last transaction before its crash', async () => {
  const names = ['ann', 'bob', 'cat']
  const cluster = await ConsensusCluster.bootstrap(names)
  await cluster.write('ann', createService('last'))
  await cluster.clock.run(2000)
  for (const name of names) cluster.crash(name)
  const { consensus } = await cluster.start('bob')
  await cluster.clock.run(2000)
  assert.notEqual(consensus.catalog().get('service', 'last'), undefined)
})
