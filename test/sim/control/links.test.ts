import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import { shuffled } from '#mesh/base/random.ts'
import { nodesOf } from '#model/node.ts'
import { tasksOf } from '#model/task.ts'
import { eligibleBackends, virtualIpsOf } from '#node/network/overlay-rules.ts'
import { deriveNetworks } from '#test/support/derive-tables.ts'
import { createService } from '#test/support/api-writes.ts'
import { detourDelayMs } from './connectivity.ts'
import { createSmallNetwork, specs } from './services.ts'
import { ControlWorld } from './world.ts'

/** Lists the pairs `FROM>TO` in which the virtual IP of a global service on FROM skips the task on TO. */
function skippedPairs({ machines }: ControlWorld): string[] {
  return machines.flatMap(({ id: self, view }) => {
    const { networks } = deriveNetworks({ view: view ?? assert.fail(self), self, version: 1 })
    const used = virtualIpsOf(networks).flatMap(eligibleBackends)
    return machines.flatMap(({ id }) =>
      used.some(({ node }) => node === id) ? [] : `${self}>${id}`,
    )
  })
}

test('a cut link changes the virtual IPs of its two ends only, and costs no node and no task', async () => {
  const world = new ControlWorld(1)
  const { clock, connectivity, log, random } = world
  const global = specs.find(({ Mode }) => Mode?.Global !== undefined) ?? assert.fail()
  log.append({
    request: 'network',
    atMs: clock.nowMs(),
    changes: [createSmallNetwork(world.manager)],
  })
  const changes = createService(world.manager, 'global'.padEnd(25, '0'), global)
  log.append({ request: 'deploy', atMs: clock.nowMs(), changes })
  await clock.run(45_000)
  const runnable = () =>
    tasksOf(log.catalog).flatMap(({ id, isRunnable }) => (isRunnable ? id : []))
  const tasks = runnable()
  assert.deepEqual(skippedPairs(world), [])
  for (let round = 0; round < 12; round++) {
    const [from, to] = shuffled(connectivity.nodes, random) as [NodeId, NodeId]
    const cut = { from, to, isBothWays: round % 2 === 0, hasDetour: round % 4 < 2 }
    const skipped = [`${from}>${to}`, ...(cut.isBothWays ? [`${to}>${from}`] : [])].sort()
    connectivity.cutLink(cut)
    await clock.run(detourDelayMs - 1000)
    assert.deepEqual(skippedPairs(world), skipped)
    await clock.run(45_000)
    assert.deepEqual(skippedPairs(world), cut.hasDetour ? [] : skipped)
    assert.ok(nodesOf(log.catalog).every(({ state }) => state === 'ready'))
    connectivity.mendLink()
    await clock.run(2000)
    assert.deepEqual(skippedPairs(world), [])
  }
  assert.deepEqual(runnable(), tasks)
  assert.deepEqual(world.violations, [])
})
