import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isFault } from '#mesh/base/mesh-error.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import type { CatalogDelta } from '#mesh/catalog/types.ts'
import { raftIdOf } from '#mesh/node/consensus/raft-incarnation.ts'
import { raftProtocol } from '#mesh/node/consensus/raft-link.ts'
import { makeMessage } from '#mesh/raft/message.ts'
import { splitRaftMessage, encodeRaftMessage } from '#mesh/wire/raft-message.ts'
import {
  ConsensusCluster,
  createNode,
  createService,
  hasService,
  idOf,
} from './consensus-cluster.ts'

const three = ['ann', 'bob', 'cyd']
const five = [...three, 'dan', 'eve']

function others(cluster: ConsensusCluster, name: string): string[] {
  return [...cluster.managers.keys()].filter((other) => other !== name)
}

const isOnAllManagers = (cluster: ConsensusCluster, service: string): boolean =>
  [...cluster.managers.values()].every(({ consensus }) => hasService(consensus.catalog(), service))

test('a bootstrapped manager becomes leader and applies its first transaction', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  assert.equal(cluster.leaderName(), 'ann')
  assert.ok(cluster.consensus('ann').catalog().get('node', idOf('ann')))
  await cluster.write('ann', createService('web'))
  assert.ok(hasService(cluster.consensus('ann').catalog(), 'web'))
  await cluster.stop()
})

test('a read during the election of a sole manager sees the last write before its crash', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  await cluster.write('ann', createService('web'))
  cluster.crash('ann')
  const { consensus } = await cluster.start('ann')

  // The read arrives while the manager stores its vote.
  const release = cluster.disks.get('ann')?.holdSyncs()
  await cluster.clock.run(100)
  assert.equal(consensus.leader().isSelf, false)
  const read = consensus.barrier().then(() => hasService(consensus.catalog(), 'web'))
  release?.()

  assert.equal(await cluster.runUntilSettled(read), true)
  await cluster.stop()
})

test('managers added to the catalog become voters and receive the full catalog', async () => {
  const cluster = await ConsensusCluster.bootstrap(five)
  for (const name of five) {
    assert.deepEqual([...cluster.consensus(name).voters()].sort(), five.map(idOf).sort())
    assert.equal(cluster.consensus(name).catalog().list('node').length, 5)
  }
  await cluster.stop()
})

test('a write through a follower is readable there when it is acknowledged', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const [follower] = others(cluster, await cluster.agreedLeader())
  assert.ok(follower)
  await cluster.write(follower, createService('web'))
  assert.ok(hasService(cluster.consensus(follower).catalog(), 'web'))
  assert.ok(await cluster.runUntil(() => isOnAllManagers(cluster, 'web')))
  await cluster.stop()
})

test('a committed write that is not applied locally in time has an unknown outcome', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  const [follower] = others(cluster, leader)
  assert.ok(follower)
  const release = cluster.disks.get(follower)?.holdSyncs()
  await assert.rejects(cluster.write(follower, createService('web')), (error) =>
    isFault(error, 'raft/outcome-unknown'),
  )
  assert.ok(hasService(cluster.consensus(leader).catalog(), 'web'))
  assert.ok(!hasService(cluster.consensus(follower).catalog(), 'web'))
  release?.()
  assert.ok(await cluster.runUntil(() => isOnAllManagers(cluster, 'web')))
  await cluster.stop()
})

test('a follower receives the refusal of a transaction that it forwarded', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  await cluster.write('ann', createService('web'))
  const [follower] = others(cluster, await cluster.agreedLeader())
  assert.ok(follower)
  await assert.rejects(cluster.write(follower, createService('web')), /catalog\/exists/)
  await cluster.stop()
})

test('refuses an undecodable transaction before it reaches the log', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const claims = Array.from({ length: 10_000 }, (_, at) => `port/tcp/${at}`)
  const object = { kind: 'service', id: 'wide', claims, body: {} }
  for (const name of three) {
    await assert.rejects(cluster.write(name, { kind: 'create', object }), (error) =>
      isFault(error, 'raft/invalid-transaction'),
    )
  }
  await cluster.write('ann', createService('web'))
  assert.ok([...cluster.managers.values()].every(({ fatals }) => fatals.length === 0))
  await cluster.stop()
})

test('a new leader accepts writes after a crash, and the old leader catches up', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const first = await cluster.agreedLeader()
  await cluster.write(first, createService('before'))
  cluster.crash(first)
  const [survivor] = others(cluster, first)
  assert.ok(survivor)
  const startedMs = cluster.clock.monotonicMs()
  await cluster.write(survivor, createService('after'))
  assert.ok(cluster.clock.monotonicMs() - startedMs < 3000, 'writes again within 3 s')
  assert.ok(hasService(cluster.consensus(survivor).catalog(), 'before'))
  await cluster.start(first)
  assert.ok(await cluster.runUntil(() => isOnAllManagers(cluster, 'after')))
  await cluster.stop()
})

test('loses no acknowledged write when all managers crash with torn tails', async () => {
  for (let seed = 1; seed <= 4; seed++) {
    const cluster = await ConsensusCluster.bootstrap(three, { seed })
    const acknowledged: string[] = []
    for (let at = 0; at < 8; at++) {
      const through = three[at % 3] ?? 'ann'
      await cluster.write(through, createService(`s${at}`))
      acknowledged.push(`s${at}`)
    }
    for (const [at, name] of three.entries()) cluster.crash(name, seed * 13 + at * 7)
    for (const name of three) await cluster.start(name)
    const leader = await cluster.agreedLeader()
    await cluster.runUntilSettled(cluster.consensus(leader).barrier())
    for (const service of acknowledged) {
      assert.ok(
        hasService(cluster.consensus(leader).catalog(), service),
        `${service} lost, seed ${seed}`,
      )
    }
    await cluster.write(leader, createService('next'))
    await cluster.stop()
  }
})

test('a barrier on a follower makes earlier acknowledged writes visible', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  for (let at = 0; at < 5; at++) {
    await cluster.write(leader, createService(`s${at}`))
    for (const follower of others(cluster, leader)) {
      await cluster.runUntilSettled(cluster.consensus(follower).barrier())
      assert.ok(hasService(cluster.consensus(follower).catalog(), `s${at}`))
    }
  }
  await cluster.stop()
})

test('without a majority a write names the managers that cannot be reached', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  const [survivor, other] = others(cluster, leader)
  assert.ok(survivor !== undefined && other !== undefined)
  cluster.crash(leader)
  cluster.crash(other)
  await cluster.runUntil(() => cluster.consensus(survivor).leader().leader === null)
  await assert.rejects(cluster.write(survivor, createService('web')), (error) => {
    assert.ok(isFault(error, 'raft/no-leader'))
    assert.deepEqual([...(error.fault['unreachable'] as string[])].sort(), [leader, other].sort())
    return true
  })
  await assert.rejects(cluster.runUntilSettled(cluster.consensus(survivor).barrier()), (error) =>
    isFault(error, 'raft/no-leader'),
  )
  await cluster.stop()
})

test('a partitioned leader reports an unknown outcome and steps down', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  const rest = others(cluster, leader)
  cluster.network.partition([idOf(leader)], rest.map(idOf))
  const cutOff = cluster.write(leader, createService('lost?'))
  await assert.rejects(cutOff, (error) => isFault(error, 'raft/outcome-unknown'))
  assert.equal(cluster.consensus(leader).leader().isSelf, false)
  const [majority] = rest
  assert.ok(majority)
  await cluster.write(majority, createService('kept'))
  cluster.network.heal()
  assert.ok(await cluster.runUntil(() => isOnAllManagers(cluster, 'kept')))
  for (const name of three) assert.ok(!hasService(cluster.consensus(name).catalog(), 'lost?'))
  await cluster.stop()
})

test('a request that is retried after a lost leader applies once', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  const [follower] = others(cluster, leader)
  assert.ok(follower)
  const transaction = { request: 'same', atMs: 1, changes: [createService('web')] }
  const first = cluster.consensus(follower).propose(transaction)
  await cluster.clock.run(2)
  cluster.crash(leader)
  const result = await cluster.runUntilSettled(first)
  assert.equal(result.kind, 'applied')
  assert.deepEqual(
    await cluster.runUntilSettled(cluster.consensus(follower).propose(transaction)),
    result,
  )
  await cluster.stop()
})

test('transfers leadership without an election timeout, and writes continue', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  const startedMs = cluster.clock.monotonicMs()
  await cluster.runUntilSettled(cluster.consensus(leader).transferLeadership())
  assert.ok(cluster.clock.monotonicMs() - startedMs < 500, 'without an election timeout')
  assert.notEqual(await cluster.agreedLeader(), leader)
  await cluster.write(leader, createService('web'))
  await cluster.stop()
})

test('a lagging manager catches up from a multi-part snapshot', async () => {
  const cluster = await ConsensusCluster.bootstrap(three, { snapshotEvery: 20 })
  const leader = await cluster.agreedLeader()
  const [behind, other] = others(cluster, leader)
  assert.ok(behind !== undefined && other !== undefined)
  cluster.crash(behind)
  const large = 'x'.repeat(40_000)
  for (let at = 0; at < 60; at++) {
    const object = { kind: 'service', id: `s${at}`, claims: [], body: large }
    await cluster.write(leader, { kind: 'create', object })
  }
  await cluster.start(behind)
  const view = new CatalogView()
  const resets: CatalogDelta[] = []
  cluster.consensus(behind).watchCatalog((delta) => {
    view.apply(delta)
    if (delta.reset) resets.push(delta)
  })
  assert.ok(await cluster.runUntil(() => hasService(view, 's59')))
  assert.equal(view.list('service').length, 60)
  assert.equal(resets.length, 2, 'one initial reset, and one for the snapshot')
  cluster.crash(behind)
  await cluster.start(behind)
  assert.ok(hasService(cluster.consensus(behind).catalog(), 's30'), 'from its own snapshot')
  await cluster.stop()
})

test('a watcher that applies the deltas equals the catalog', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const view = new CatalogView()
  const stop = cluster.consensus('bob').watchCatalog((delta) => view.apply(delta))
  await cluster.write('ann', createService('a'), createService('b'))
  await cluster.write('cyd', { kind: 'delete', ref: { kind: 'service', id: 'a' }, ifVersion: null })
  await cluster.runUntilSettled(cluster.consensus('bob').barrier())
  assert.deepEqual(view.list('service'), cluster.consensus('bob').catalog().list('service'))
  assert.equal(view.index, cluster.consensus('bob').catalog().index)
  stop()
  await cluster.write('ann', createService('c'))
  assert.ok(!hasService(view, 'c'))
  await cluster.stop()
})

test('a failed fsync is fatal to the leader, and the write still succeeds', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  cluster.disks.get(leader)?.failSyncs(1)
  const [follower] = others(cluster, leader)
  assert.ok(follower)
  const broken = cluster.managers.get(leader)
  await cluster.write(follower, createService('web'))
  assert.ok(isFault(broken?.fatals[0], 'storage/sync-failed'))
  assert.equal(broken?.fatals.length, 1)
  await cluster.stop()
})

test('a write is acknowledged only when a majority has synced it', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  const releases = others(cluster, leader).map((name) => cluster.disks.get(name)?.holdSyncs())
  let isAcknowledged = false
  const write = cluster.write(leader, createService('web')).then(() => {
    isAcknowledged = true
  })
  await cluster.clock.run(300)
  assert.equal(isAcknowledged, false)
  releases[0]?.()
  await write
  releases[1]?.()
  await cluster.stop()
})

test('a barrier waits until acknowledged writes are applied locally', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  const [slow] = others(cluster, leader)
  assert.ok(slow)
  const release = cluster.disks.get(slow)?.holdSyncs()
  await cluster.write(leader, createService('web'))
  const seen = cluster
    .consensus(slow)
    .barrier()
    .then(() => hasService(cluster.consensus(slow).catalog(), 'web'))
  await cluster.clock.run(300)
  release?.()
  assert.equal(await cluster.runUntilSettled(seen), true)
  await cluster.stop()
})

test('sequential writes and barriers do not wait for ticks', async () => {
  const cluster = await ConsensusCluster.bootstrap(three)
  const leader = await cluster.agreedLeader()
  for (const through of three) {
    const { consensus } = cluster.manager(through)
    const writeSequentially = async (): Promise<void> => {
      for (let at = 0; at < 10; at++) {
        const changes = [createService(`${through}${at}`)]
        await consensus.propose({ request: `${through}${at}`, atMs: 1, changes })
        await consensus.barrier()
      }
    }
    const startedMs = cluster.clock.monotonicMs()
    await cluster.runUntilSettled(writeSequentially())
    const passedMs = cluster.clock.monotonicMs() - startedMs
    assert.ok(passedMs < 200, `${passedMs} ms for ten through ${through}, ${leader} leads`)
  }
  await cluster.stop()
})

test('concurrent proposals share their syncs', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  const before = cluster.disks.get('ann')?.syncs ?? 0
  const writes = Array.from({ length: 100 }, (_, at) =>
    cluster
      .consensus('ann')
      .propose({ request: `r${at}`, atMs: 1, changes: [createService(`s${at}`)] }),
  )
  const results = await cluster.runUntilSettled(Promise.all(writes))
  assert.ok(results.every(({ kind }) => kind === 'applied'))
  assert.ok((cluster.disks.get('ann')?.syncs ?? 0) - before <= 3)
  await cluster.stop()
})

test('refuses an oversized transaction', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  const body = 'x'.repeat(3_000_000)
  const object = { kind: 'config', id: 'big', claims: [], body }
  await assert.rejects(cluster.write('ann', { kind: 'create', object }), (error) =>
    isFault(error, 'raft/too-large'),
  )
  await cluster.stop()
})

test('a worker does not become a Raft member or receive the log', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'])
  await cluster.write('ann', createNode('wes', 'worker'))
  await cluster.start('wes')
  await cluster.clock.run(3000)
  assert.deepEqual(cluster.consensus('ann').voters(), [idOf('ann')])
  assert.equal(cluster.consensus('wes').catalog().index, 0)
  await cluster.stop()
})

test('a new manager with an empty log accepts Raft messages only from managers', async () => {
  const cluster = await ConsensusCluster.bootstrap(['ann'], { reachable: ['new', 'wes'] })
  const { consensus } = await cluster.start('new')
  const joiner = cluster.network.transport(idOf('new'))
  assert.ok(joiner)
  joiner.isManager = (node) => node !== idOf('wes')
  const worker = cluster.host('wes').transport
  await cluster.clock.run(1000)
  const claim = makeMessage('heartbeat', raftIdOf(idOf('new')), {
    from: raftIdOf(idOf('wes')),
    term: 99,
  })
  for (const part of splitRaftMessage(encodeRaftMessage(claim), 1)) {
    assert.ok(worker.send(idOf('new'), raftProtocol, part))
  }
  await cluster.clock.run(100)
  assert.equal(consensus.leader().leader, null)
  await cluster.write('ann', createNode('new', 'manager'))
  assert.ok(await cluster.runUntil(() => consensus.leader().leader === idOf('ann')))
  await cluster.stop()
})

test('managers do not all take a snapshot at the same moment', async () => {
  const cluster = await ConsensusCluster.bootstrap(three, { snapshotEvery: 40 })
  const firstSnapshots = async (): Promise<string[]> => {
    const names = [...cluster.disks.values()].map((disk) => disk.list('raft/snapshots'))
    return (await Promise.all(names)).map(([first]) => first ?? '')
  }
  for (let number = 0; (await firstSnapshots()).includes(''); number++) {
    assert.ok(number < 60, 'each manager takes a snapshot within one interval')
    await cluster.write('ann', createService(`s${number}`))
  }
  assert.ok(new Set(await firstSnapshots()).size > 1)
  await cluster.stop()
})
