import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { CatalogFeed } from '#mesh/node/replica/catalog-feed.ts'
import { CatalogFollower } from '#mesh/node/replica/catalog-follower.ts'
import { ManagerSource } from '#mesh/node/replica/manager-source.ts'
import { barrierProtocol, fullFeedProtocol } from '#mesh/wire/catalog-feed-message.ts'
import type { MemoryDisk } from '#test/support/fakes/memory-disk.ts'
import {
  ConsensusCluster,
  createNode,
  createService,
  hasService,
  idOf,
  testPolicy,
} from '../consensus/consensus-cluster.ts'

const names = ['ann', 'bob', 'cyd']
const managers = () => names.map(idOf)

async function startCluster(): Promise<ConsensusCluster> {
  const cluster = await ConsensusCluster.bootstrap(names, { reachable: ['wes'] })
  for (const { consensus, host } of cluster.managers.values()) {
    // oxlint-disable-next-line no-new -- Its constructor starts it.
    new CatalogFeed({
      transport: host.transport,
      policy: testPolicy,
      clock: cluster.clock,
      log: silentLog,
      catalog: () => consensus.catalog(),
      watchCatalog: (listener) => consensus.watchCatalog(listener),
      isCurrent: () => consensus.isConnected(),
      barrier: () => consensus.barrier().then(() => consensus.leader()),
    })
  }
  return cluster
}

const depsOf = ({ clock }: ConsensusCluster) => ({
  clock,
  random: new SeededRandom(7),
  log: silentLog,
  managers,
})

/** Each breaks a disk, and returns the function that repairs it. */
const faults: Record<string, (disk: MemoryDisk) => () => void> = {
  full: (disk) => {
    disk.isFull = disk.reportsFreeSpace = true
    return () => void (disk.isFull = false)
  },
  hanging: (disk) => disk.holdSyncs(),
}

for (const [kind, breakDisk] of Object.entries(faults)) {
  for (const role of ['leader', 'follower']) {
    test(`a ${role} with a ${kind} disk follows in memory, and returns to its log`, async () => {
      const cluster = await startCluster()
      const leader = await cluster.agreedLeader()
      const [follower = '', sound = ''] = names.filter((name) => name !== leader)
      const name = role === 'leader' ? leader : follower
      const { consensus, host, fatals } = cluster.manager(name)
      const source = new ManagerSource(consensus, { ...depsOf(cluster), ...host, self: idOf(name) })
      const indexes: number[] = []
      source.watchCatalog(({ index }) => indexes.push(index))
      const disk = cluster.disks.get(name)
      assert.ok(disk !== undefined)
      const repair = breakDisk(disk)
      await cluster.write(sound, createService('first')).catch(() => {})
      assert.ok(await cluster.runUntil(() => source.current !== consensus, 20_000))
      assert.equal(consensus.stallError()?.fault.code, `storage/${kind}`)
      assert.equal(consensus.isConnected(), false, 'its workers go to another manager')

      await cluster.write(sound, createService('second'), createNode('wes', 'worker'))
      await cluster.runUntilSettled(source.barrier())
      assert.ok(source.catalog().get('node', idOf('wes')), 'it has more than a projection')
      assert.equal(source.leader().leader, idOf(cluster.leaderName() ?? ''))
      const transaction = { request: 'third', atMs: 1, changes: [createService('third')] }
      await cluster.runUntilSettled(source.propose(transaction))
      assert.ok(hasService(source.catalog(), 'third'))
      assert.equal(hasService(consensus.catalog(), 'second'), false)

      repair()
      assert.ok(await cluster.runUntil(() => source.current === consensus))
      assert.ok(hasService(consensus.catalog(), 'third'))
      assert.deepEqual(
        indexes,
        indexes.toSorted((a, b) => a - b),
      )
      assert.deepEqual(fatals, [])
      await cluster.stop()
    })
  }

  test(`a write that waits for a ${kind} disk succeeds through the catalog in memory`, async () => {
    const cluster = await startCluster()
    const name = await cluster.agreedLeader()
    const { consensus, host } = cluster.manager(name)
    const source = new ManagerSource(consensus, { ...depsOf(cluster), ...host, self: idOf(name) })
    const disk = cluster.disks.get(name)
    assert.ok(disk !== undefined)
    breakDisk(disk)
    const written = source.propose({ request: 'r', atMs: 1, changes: [createService('web')] })
    assert.equal((await cluster.runUntilSettled(written, 10_000)).kind, 'applied')
    assert.ok(hasService(source.catalog(), 'web'))
  })

  test(`a manager with a ${kind} disk does not count towards the quorum`, async () => {
    const cluster = await startCluster()
    const leader = await cluster.agreedLeader()
    const [name = '', other = ''] = names.filter((each) => each !== leader)
    const { consensus, host } = cluster.manager(name)
    const source = new ManagerSource(consensus, { ...depsOf(cluster), ...host, self: idOf(name) })
    const disk = cluster.disks.get(name)
    assert.ok(disk !== undefined)
    breakDisk(disk)
    await cluster.write(leader, createService('first'))
    assert.ok(await cluster.runUntil(() => source.current !== consensus, 20_000))
    cluster.crash(other)
    await assert.rejects(cluster.write(leader, createService('unsafe')))
    await assert.rejects(cluster.runUntilSettled(source.barrier()), new RegExp(`storage/${kind}`))
    assert.equal(hasService(source.catalog(), 'unsafe'), false)
  })
}

test('a worker gets neither the whole catalog nor a barrier', async () => {
  const cluster = await startCluster()
  await cluster.write('ann', createNode('wes', 'worker'))
  const { transport } = cluster.host('wes')
  const deps = { ...depsOf(cluster), transport }
  const full = new CatalogFollower({ ...deps, protocol: fullFeedProtocol })
  const projected = new CatalogFollower(deps)
  await cluster.clock.run(5000)
  assert.deepEqual([projected.isCurrent, full.isCurrent], [true, false])
  const request = transport.request(idOf('ann'), barrierProtocol, Buffer.of(), 1000)
  await assert.rejects(cluster.runUntilSettled(request))
  await cluster.stop()
})
