import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConsensusCluster, createService, idOf } from './consensus-cluster.ts'

const lost = ['b', 'c']

/** Three managers, of which each knows that the others vote. */
async function three(seed: number): Promise<ConsensusCluster> {
  const cluster = await ConsensusCluster.founded(['a', ...lost], { seed })
  const index = await cluster.write('a', createService('before'))
  await cluster.runUntil(() => cluster.knows('c', index))
  await cluster.runUntil(() => false, 500)
  return cluster
}

async function goOnAlone(cluster: ConsensusCluster): Promise<void> {
  await cluster.goOnAlone('a')
  await cluster.write('a', createService('afterwards'))
}

async function agreeOnNothing(cluster: ConsensusCluster, about: string): Promise<void> {
  const atMs = cluster.clock.nowMs()
  const writes = lost.map((name) =>
    cluster.consensus(name).propose({ request: name, atMs, changes: [createService(name)] }),
  )
  for (const write of await cluster.settled(Promise.allSettled(writes))) {
    assert.ok(write.status === 'rejected', `a write was acknowledged, ${about}`)
    assert.match(String(write.reason), /raft\/no-leader/)
  }
  for (const name of lost) {
    assert.equal(cluster.consensus(name).leader().leader, null, `${name}, ${about}`)
    assert.equal(cluster.consensus(name).isConnected(), false)
  }
  await cluster.write('a', createService('still'))
}

test('those without whom a survivor went on agree on nothing when they come back together', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await three(seed)
    for (const name of lost) cluster.crash(name)
    await goOnAlone(cluster)
    for (const name of lost) await cluster.start(name)
    await agreeOnNothing(cluster, `seed ${seed}`)
    await cluster.stop()
  }
})

test('nor when they are back seconds before the survivor, whose machine refuses them until then', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await three(seed)
    for (const name of lost) cluster.crash(name)
    await goOnAlone(cluster)
    cluster.crash('a')
    for (const name of lost) await cluster.start(name)
    const isLed = await cluster.runUntil(() => cluster.leaderName() !== undefined, 3500)
    assert.equal(isLed, false, `they elect a leader, seed ${seed}`)
    await cluster.start('a')
    await agreeOnNothing(cluster, `seed ${seed}`)
    await cluster.stop()
  }
})

test('nor do those that ran all the time, each cut off from all others', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await three(seed)
    const [a, b, c] = ['a', 'b', 'c'].map((name) => [idOf(name)])
    assert.ok(a !== undefined && b !== undefined && c !== undefined)
    cluster.network.partition(a, b, c)
    await cluster.runUntil(() => false, 20_000)
    await goOnAlone(cluster)
    // They find one another a moment before they find the survivor.
    cluster.network.partition(a, [...b, ...c])
    cluster.clock.after(1000, () => cluster.network.heal())
    await agreeOnNothing(cluster, `seed ${seed}`)
    await cluster.stop()
  }
})

test('with one of three off for good, the others have a leader seconds after they start', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await three(seed)
    for (const name of ['a', ...lost]) cluster.crash(name)
    for (const name of lost) await cluster.start(name)
    const isLed = await cluster.runUntil(() => cluster.leaderName() !== undefined, 6000)
    assert.ok(isLed, `nobody leads, seed ${seed}`)
    await cluster.stop()
  }
})

test('with one of three off for good, the restart of another costs no more than an election', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await three(seed)
    cluster.crash('a')
    assert.ok(await cluster.runUntil(() => cluster.leaderName() !== undefined, 2000))
    await cluster.runUntil(() => false, 20_000)
    cluster.crash('b')
    await cluster.runUntil(() => false, 5000)
    await cluster.start('b')
    const isLed = await cluster.runUntil(() => cluster.leaderName() !== undefined, 1500)
    assert.ok(isLed, `nobody leads, seed ${seed}`)
    await cluster.stop()
  }
})

test('who was restarted a moment ago replaces a leader that dies as fast as ever', async () => {
  for (let seed = 1; seed <= 10; seed++) {
    const cluster = await three(seed)
    for (const name of lost) {
      cluster.crash(name)
      const { consensus } = await cluster.start(name)
      assert.ok(await cluster.runUntil(() => consensus.isConnected(), 2000))
    }
    cluster.crash('a')
    const isLed = await cluster.runUntil(() => cluster.leaderName() !== undefined, 1500)
    assert.ok(isLed, `nobody leads, seed ${seed}`)
    await cluster.stop()
  }
})
