import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { MemberRegistry } from '#mesh/node/member-registry.ts'
import { loadCatalogCache } from '#mesh/node/replica/catalog-cache.ts'
import { WorkerReplica } from '#mesh/node/replica/worker-replica.ts'
import type { Transport } from '#mesh/transport/transport.ts'
import { meshPolicy as policy } from '#model/cluster/mesh-policy.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { MemoryDisk } from '#test/support/fakes/memory-disk.ts'

test('a worker does not save secrets and configs, even encrypted', async () => {
  const disk = new MemoryDisk()
  const clock = new FakeClock()
  const upserts = ['task', 'secret', 'config'].map((kind) => {
    return { kind, id: 'a', claims: [], body: {}, version: 1, createdAtMs: 1, updatedAtMs: 1 }
  })
  const transport = { connected: () => [], managers: () => [] } as unknown as Transport
  const registry = { members: [] } as unknown as MemberRegistry
  const replica = new WorkerReplica(
    { disk, clock, policy, transport, registry, random: new SeededRandom(1), log: silentLog },
    { index: 1, reset: true, upserts, removals: [] },
  )
  await clock.run(1)
  await replica.stop()
  assert.equal(replica.catalog().list('secret').length, 1)
  assert.deepEqual((await loadCatalogCache(disk, silentLog))?.upserts, upserts.slice(0, 1))
})
