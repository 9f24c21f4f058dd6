import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConsensusCluster, createService, idOf } from './consensus-cluster.ts'

const lost = ['b', 'c']

/** Starts three managers and waits until each knows that all are voters. */
async function startThreeManagers(seed: number): Promise<ConsensusCluster> {
  const cluster = await ConsensusCluster.bootstrap(['a', ...lost], { seed })
  const index = await cluster.write('a', createService('before'))
  await cluster.runUntil(() => cluster.isVoterEverywhere('c', index))
  await cluster.runUntil(() => false, 500)
  return cluster
}

async function recoverSurvivor(cluster: ConsensusCluster): Promise<void> {
  await cluster.forceRecovery('a')
  await cluster.write('a', createService('afterwards'))
}

async function assertLostManagersRefuseWrites(
  cluster: ConsensusCluster,
  label: string,
): Promise<void> {
  const atMs = cluster.clock.nowMs()
  const writes = lost.map((name) =>
    cluster.consensus(name).propose({ request: name, atMs, changes: [createService(name)] }),
  )
  for (const write of await cluster.runUntilSettled(Promise.allSettled(writes))) {
    assert.ok(write.status === 'rejected', `a write was acknowledged, ${label}`)
    assert.match(String(write.reason), /raft\/no-leader/)
  }
  for (const name of lost) {
    assert.equal(cluster.consensus(name).leader().leader, null, `${name}, ${label}`)
    assert.equal(cluster.consensus(name).isConnected(), false)
  }
  await cluster.write('a', createService('still'))
}

test('managers that restart together after a forced recovery commit nothing', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await startThreeManagers(seed)
    for (const name of lost) cluster.crash(name)
    await recoverSurvivor(cluster)
    for (const name of lost) await cluster.start(name)
    await assertLostManagersRefuseWrites(cluster, `seed ${seed}`)
    await cluster.stop()
  }
})

test('lost managers commit nothing even if they start seconds before the survivor', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await startThreeManagers(seed)
    for (const name of lost) cluster.crash(name)
    await recoverSurvivor(cluster)
    cluster.crash('a')
    for (const name of lost) await cluster.start(name)
    const hasLeader = await cluster.runUntil(() => cluster.leaderName() !== undefined, 3500)
    assert.equal(hasLeader, false, `the lost managers elected a leader, seed ${seed}`)
    await cluster.start('a')
    await assertLostManagersRefuseWrites(cluster, `seed ${seed}`)
    await cluster.stop()
  }
})

test('lost managers commit nothing after a partition that isolated each of them', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await startThreeManagers(seed)
    const [a, b, c] = ['a', 'b', 'c'].map((name) => [idOf(name)])
    assert.ok(a !== undefined && b !== undefined && c !== undefined)
    cluster.network.partition(a, b, c)
    await cluster.runUntil(() => false, 20_000)
    await recoverSurvivor(cluster)
    // The lost managers reconnect to each other shortly before they reach the survivor.
    cluster.network.partition(a, [...b, ...c])
    cluster.clock.after(1000, () => cluster.network.heal())
    await assertLostManagersRefuseWrites(cluster, `seed ${seed}`)
    await cluster.stop()
  }
})

test('with one of three managers down, the others elect a leader within seconds of starting', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await startThreeManagers(seed)
    for (const name of ['a', ...lost]) cluster.crash(name)
    for (const name of lost) await cluster.start(name)
    const hasLeader = await cluster.runUntil(() => cluster.leaderName() !== undefined, 6000)
    assert.ok(hasLeader, `no leader, seed ${seed}`)
    await cluster.stop()
  }
})

test('with one of three managers down, restarting another delays no election', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await startThreeManagers(seed)
    cluster.crash('a')
    assert.ok(await cluster.runUntil(() => cluster.leaderName() !== undefined, 2000))
    await cluster.runUntil(() => false, 20_000)
    cluster.crash('b')
    await cluster.runUntil(() => false, 5000)
    await cluster.start('b')
    const hasLeader = await cluster.runUntil(() => cluster.leaderName() !== undefined, 1500)
    assert.ok(hasLeader, `no leader, seed ${seed}`)
    await cluster.stop()
  }
})

test('recently restarted managers replace a failed leader without extra delay', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await startThreeManagers(seed)
    for (const name of lost) {
      cluster.crash(name)
      const { consensus } = await cluster.start(name)
      assert.ok(await cluster.runUntil(() => consensus.isConnected(), 2000))
    }
    cluster.crash('a')
    const hasLeader = await cluster.runUntil(() => cluster.leaderName() !== undefined, 1500)
    assert.ok(hasLeader, `no leader, seed ${seed}`)
    await cluster.stop()
  }
})
