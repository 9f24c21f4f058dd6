import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { startCertRenewer, type RenewalClientDeps } from '#mesh/node/pki/start-cert-renewer.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { TestCluster } from '../../identity/test-cluster.ts'

/**
 * Returns the managers that a disconnected node contacts, in order. All of them are unreachable.
 */
async function contactedManagers(
  names: readonly string[],
  times: number,
  seed: number,
): Promise<string[]> {
  const contacted: string[] = []
  const clock = new FakeClock()
  const log = {
    ...silentLog,
    child: () => log,
    info: ({ fault }: { fault: { manager: string } }) => contacted.push(fault.manager),
  }
  const renewer = startCertRenewer({
    roles: {
      identity: await new TestCluster().member(),
      isConnected: false,
      onIdentity: () => {},
      source: { catalog: () => null },
    },
    registry: {
      addressFrom: (_self: string, _node: string, address: string) => address,
      members: names.map((name) => ({ node: name, name, role: 'manager', controlAddress: '' })),
    },
    policy: { members: () => [] },
    random: new SeededRandom(seed),
    clock,
    log,
  } as unknown as RenewalClientDeps)
  for (let second = 0; second < 1000 && contacted.length < times; second++) {
    clock.advance(1000)
    await nextIteration()
  }
  renewer.stop()
  return contacted
}

test('a disconnected node tries every manager before it repeats one', async () => {
  const names = ['a', 'b', 'c']
  const firsts = new Set<string | undefined>()
  for (let seed = 1; seed <= 10; seed++) {
    const contacted = await contactedManagers(names, names.length, seed)
    assert.deepEqual(contacted.toSorted(), names)
    firsts.add(contacted[0])
  }
  assert.ok(firsts.size > 1, 'the first manager varies between nodes')
})
