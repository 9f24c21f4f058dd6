import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConsensusCluster, createService, hasService } from './consensus-cluster.ts'

test('a full disk refuses writes but serves reads, and accepts writes once space is freed', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  const disk = cluster.disks.get('ann')
  const { consensus, fatals } = cluster.manager('ann')
  assert.ok(disk !== undefined)
  await cluster.write('ann', createService('before'))
  disk.isFull = true
  await cluster.clock.run(1500)
  await assert.rejects(cluster.write('ann', createService('refused')), /storage\/full.*memory/)
  await cluster.runUntilSettled(consensus.barrier())
  disk.isFull = false
  await cluster.clock.run(1500)
  await cluster.write('ann', createService('after'))
  assert.equal(
    hasService(consensus.catalog(), 'refused'),
    false,
    'the refused change was not written',
  )
  assert.deepEqual(fatals, [])
  cluster.crash('ann')
  await cluster.start('ann')
  await cluster.runUntilSettled(cluster.consensus('ann').barrier())
  assert.ok(hasService(cluster.consensus('ann').catalog(), 'after'))
  await cluster.stop()
})

test('refuses the very next write after another program fills the disk', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  const disk = cluster.disks.get('ann')
  const { consensus } = cluster.manager('ann')
  assert.ok(disk !== undefined)
  await cluster.write('ann', createService('before'))
  await cluster.clock.run(100)
  disk.isFull = true
  await assert.rejects(cluster.write('ann', createService('refused')), /storage\/full/)
  await cluster.runUntilSettled(consensus.barrier())
  disk.isFull = false
  await cluster.clock.run(100)
  await cluster.write('ann', createService('after'))
  assert.equal(hasService(consensus.catalog(), 'refused'), false)
  await cluster.stop()
})

test('a write that hits a full disk is retried, and is not applied until it fits', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  const disk = cluster.disks.get('ann')
  const { consensus, fatals } = cluster.manager('ann')
  assert.ok(disk !== undefined)
  disk.isFull = true
  disk.reportsFreeSpace = true
  disk.bytesBeforeFull = 10
  await assert.rejects(cluster.write('ann', createService('late')), /raft\/outcome-unknown/)
  assert.equal(hasService(consensus.catalog(), 'late'), false)
  await cluster.runUntilSettled(consensus.barrier())
  await assert.rejects(cluster.write('ann', createService('refused')), /storage\/full/)
  disk.isFull = false
  assert.ok(await cluster.runUntil(() => hasService(consensus.catalog(), 'late'), 3000))
  await cluster.write('ann', createService('after'))
  assert.deepEqual(fatals, [])
  await cluster.stop()
})

test('only an essential write may use the reserve', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  const disk = cluster.disks.get('ann')
  assert.ok(disk !== undefined)
  disk.sizeBytes = 10_000_000
  await cluster.clock.run(1500)
  await assert.rejects(cluster.write('ann', createService('refused')), /storage\/full/)
  const transaction = { request: 'essential', atMs: 1, changes: [createService('essential')] }
  await cluster.runUntilSettled(cluster.consensus('ann').propose(transaction, true))
  assert.ok(hasService(cluster.consensus('ann').catalog(), 'essential'))
  await cluster.stop()
})

test('the only manager serves reads while its disk hangs, and names the disk for writes', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  const consensus = cluster.consensus('ann')
  const release = cluster.disks.get('ann')?.holdSyncs()
  await assert.rejects(cluster.write('ann', createService('late')), /outcome-unknown.*disk.*hangs/)
  await cluster.runUntilSettled(consensus.barrier())
  assert.equal(hasService(consensus.catalog(), 'late'), false)
  await assert.rejects(cluster.write('ann', createService('refused')), /storage\/hanging/)
  release?.()
  await cluster.clock.run(100)
  await cluster.write('ann', createService('after'))
  assert.equal(hasService(consensus.catalog(), 'refused'), false)
  await cluster.stop()
})

test('a leader whose disk is nearly full transfers leadership', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann', 'bob', 'cid'])
  const leader = await cluster.agreedLeader()
  const disk = cluster.disks.get(leader)
  assert.ok(disk !== undefined)
  disk.sizeBytes = 1000
  const isOther = (): boolean => ![leader, undefined].includes(cluster.leaderName())
  assert.ok(await cluster.runUntil(isOther, 5000))
  await cluster.write(leader, createService('through the full one'))
  await cluster.stop()
})

test('the log stays within its disk budget', async () => {
  const maxLogBytes = 64 * 1024
  const cluster = await ConsensusCluster.bootstrap(['ann'], { maxLogBytes })
  const disk = cluster.disks.get('ann')
  assert.ok(disk !== undefined)
  let peakBytes = 0
  for (let at = 0; at < 150; at++) {
    const id = `s${at % 3}`
    const body = { id, text: 'x'.repeat(3000) }
    const object = { kind: 'service', id, claims: [], body }
    const change = at < 3 ? { kind: 'create' as const, object } : null
    await cluster.write('ann', change ?? { kind: 'update', object, ifVersion: null })
    peakBytes = Math.max(peakBytes, await disk.bytesIn('raft/wal'))
  }
  assert.ok(peakBytes > 20_000, 'the log grew enough to need compaction')
  assert.ok(peakBytes <= maxLogBytes, `it took ${peakBytes} bytes`)
  cluster.crash('ann')
  await cluster.start('ann')
  await cluster.runUntilSettled(cluster.consensus('ann').barrier())
  assert.ok(hasService(cluster.consensus('ann').catalog(), 's2'))
  await cluster.stop()
})

/** Updates one service repeatedly with 500 kB bodies. */
async function rewrite(cluster: ConsensusCluster, through: string, times: number): Promise<void> {
  for (let at = 0; at < times; at++) {
    const text = `${at}`.padEnd(500_000, 'x')
    const object = { kind: 'service', id: 'large', claims: [], body: { text } }
    await cluster.write(through, { kind: 'update', object, ifVersion: null })
  }
}

/** A snapshot is encoded in many iterations of the real event loop. */
async function finishSnapshots(cluster: ConsensusCluster): Promise<void> {
  for (let step = 0; step < 300; step++) await cluster.clock.run(10)
}

test('a small state keeps a short log, far below the disk budget', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  await cluster.write('ann', createService('large'))
  await rewrite(cluster, 'ann', 30)
  const bytes = await cluster.disks.get('ann')?.bytesIn('raft/wal')
  assert.ok(Number(bytes) < 8 * 1024 * 1024, `the log took ${bytes} bytes`)
  await cluster.stop()
})

test('compacts the log early so that it does not fill a small disk', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  const disk = cluster.disks.get('ann')
  assert.ok(disk !== undefined)
  disk.sizeBytes = 40 * 1024 * 1024
  await cluster.write('ann', createService('large'))
  await rewrite(cluster, 'ann', 64)
  cluster.crash('ann')
  await cluster.start('ann')
  await cluster.runUntilSettled(cluster.consensus('ann').barrier())
  assert.ok(hasService(cluster.consensus('ann').catalog(), 'large'))
  await cluster.stop()
})

test('compacts a long log when other files use up the free space', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  const disk = cluster.disks.get('ann')
  assert.ok(disk !== undefined)
  await cluster.write('ann', createService('large'))
  // Only a large state has a long log.
  await flood(cluster, 'ann', 1)
  await finishSnapshots(cluster)
  await rewrite(cluster, 'ann', 30)
  await finishSnapshots(cluster)
  const before = await disk.bytesIn('raft/wal')
  disk.sizeBytes = before + (await disk.bytesIn('raft/snapshots')) + 15 * 1024 * 1024
  await cluster.clock.run(3000)
  await cluster.write('ann', createService('after'))
  const after = await disk.bytesIn('raft/wal')
  assert.ok(after < before / 2, `${after} of ${before} bytes are left`)
  await cluster.stop()
})

/** Writes rounds of twelve concurrent 500 kB changes. */
async function flood(cluster: ConsensusCluster, through: string, rounds: number): Promise<void> {
  const text = 'x'.repeat(500_000)
  for (let round = 0; round < rounds; round++) {
    const writes = Array.from({ length: 12 }, (_, at) => {
      const object = { kind: 'service', id: `s${at}`, claims: [], body: { text } }
      const create = { kind: 'create' as const, object }
      return cluster.write(
        through,
        round === 0 ? create : { kind: 'update', object, ifVersion: null },
      )
    })
    await Promise.all(writes)
  }
}

test('the log stays within its budget under large writes and slow snapshots', async () => {
  const maxLogBytes = 16 * 1024 * 1024
  const cluster = await ConsensusCluster.bootstrap(['ann', 'bob', 'cid'], { maxLogBytes })
  const peakBytes = new Map<string, number>()
  for (const [name, disk] of cluster.disks) {
    disk.pace = async (operation) => {
      const bytes = await disk.bytesIn('raft/wal')
      peakBytes.set(name, Math.max(peakBytes.get(name) ?? 0, bytes))
      const { promise, resolve } = Promise.withResolvers<void>()
      cluster.clock.after(operation === 'replace' ? 300 : 2, resolve)
      return promise
    }
  }
  await flood(cluster, await cluster.agreedLeader(), 8)
  for (const [name, bytes] of peakBytes) {
    assert.ok(bytes <= maxLogBytes, `the log of ${name} took ${bytes} bytes`)
  }
  await cluster.runUntilSettled(cluster.stop())
})
