import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '#mesh/base/clock.ts'
import { silentLog } from '#mesh/base/log.ts'
import { createOrUpdate } from '#api/server/lookup.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import type { AliasRecord } from '#model/edge/aliases/alias.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { AliasKeeper } from '#node/edge-aliases/alias-keeper.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'

const address = '172.30.0.200'

function startKeeper() {
  const cluster = new FakeCluster()
  const self = cluster.addNode('n1')
  const clock = new FakeClock()
  const world = { isEngineUp: true, hasTraefik: false, hasNft: true, isListening: true, startMs: 0 }
  const seen = { listings: 0, held: [] as readonly string[], records: [] as readonly AliasRecord[] }
  const keeper = new AliasKeeper({
    self,
    clock,
    log: silentLog,
    publishAddr: '::',
    ingressUid: 999,
    watchEngine: () => () => {},
    report: (records) => (seen.records = records),
    placeholders: {
      async sync(aliases, _mayRemove, onStart) {
        seen.listings++
        assert.ok(world.isEngineUp)
        if (world.startMs > 0) {
          aliases.forEach(onStart)
          await sleep(clock, world.startMs)
        }
        const running = { pid: 1, device: 'br0', subnets: ['172.30.0.0/24'], addresses: [address] }
        return aliases.map((alias) =>
          world.hasTraefik ? { alias, obstacle: 'in-use' } : { alias, ...running },
        )
      },
    },
    host: {
      events: () => new DisposableStack(),
      setRules: async () => assert.ok(world.hasNft),
      takeAddresses: ({ addresses }) => (seen.held = addresses),
      keepAddresses: (kept) => (seen.held = kept.length > 0 ? seen.held : []),
      accepts: async () => world.isListening,
    },
  })

  const Aliases = [{ Network: 'proxy', Node: self, Names: ['traefik'], Addresses: [address] }]
  const set = (settings: Partial<EdgeSettings>): Promise<void> => {
    const object = edgeObject({ ...defaultEdgeSettings, Enabled: true, ...settings })
    cluster.apply([createOrUpdate(cluster.view.catalog, object)])
    keeper.update(cluster.view.catalog, { version: 1, self, networks: [] })
    return clock.run(1000)
  }
  return { keeper, clock, world, seen, Aliases, set }
}

test('a cluster that never had an alias asks nothing of the engine', async () => {
  const { keeper, seen, set } = startKeeper()
  keeper.confirm()
  await set({})
  await keeper.leave()
  assert.equal(seen.listings, 0)
})

test('an address is taken after Traefik and the rules, and counts once the edge answers', async () => {
  const { clock, world, seen, Aliases, set } = startKeeper()
  Object.assign(world, { hasTraefik: true, hasNft: false, isListening: false })
  await set({ Aliases })
  for (const [change, obstacle, held] of [
    [{}, 'in-use', []],
    [{ hasTraefik: false }, 'kernel', []],
    [{ hasNft: true }, 'closed', [address]],
    [{ isListening: true }, undefined, [address]],
  ] as const) {
    Object.assign(world, change)
    await clock.run(40_000)
    assert.deepEqual([seen.records[0]?.obstacle, seen.held], [obstacle, held])
  }
})

test('an address stays while the engine is down, or the catalog may be old', async () => {
  const { keeper, clock, world, seen, Aliases, set } = startKeeper()
  await set({ Aliases })
  world.isEngineUp = false
  await clock.run(400_000)
  await set({ Aliases, Enabled: false })
  assert.deepEqual(seen.held, [address])

  // It is reported until its placeholder is gone too, because Traefik could not start before.
  keeper.confirm()
  await clock.run(1000)
  assert.deepEqual([seen.held, seen.records.length], [[], 1])
  world.isEngineUp = true
  await clock.run(40_000)
  assert.deepEqual(seen.records, [])
})

test('a stopped Traefik is not reported as the obstacle while a slow engine starts the placeholder', async () => {
  const { clock, world, seen, Aliases, set } = startKeeper()
  world.hasTraefik = true
  await set({ Aliases })

  Object.assign(world, { hasTraefik: false, startMs: 20_000 })
  await clock.run(10_000)
  assert.equal(seen.records[0]?.obstacle, 'starting')
  await clock.run(20_000)
  assert.deepEqual(seen.records, [{ network: 'proxy', addresses: [address] }])
})
