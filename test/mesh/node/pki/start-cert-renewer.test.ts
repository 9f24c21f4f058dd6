import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { silentLog } from '../../../../mesh/base/log.ts'
import { SeededRandom } from '../../../../mesh/base/random.ts'
import {
  startCertRenewer,
  type RenewalClientDeps,
} from '../../../../mesh/node/pki/start-cert-renewer.ts'
import { FakeClock } from '../../../support/fakes/fake-clock.ts'
import { TestCluster } from '../../identity/test-cluster.ts'

/** Whom a node that is out of touch asks, in that order; nobody can be reached. */
async function askedOf(names: readonly string[], times: number, seed: number): Promise<string[]> {
  const asked: string[] = []
  const clock = new FakeClock()
  const log = {
    ...silentLog,
    child: () => log,
    info: ({ fault }: { fault: { manager: string } }) => asked.push(fault.manager),
  }
  const renewals = startCertRenewer({
    standing: {
      identity: await new TestCluster().member(),
      isInTouch: false,
      onIdentity: () => {},
      table: { catalog: () => null },
    },
    roster: {
      members: names.map((name) => ({ node: name, name, role: 'manager', controlAddress: '' })),
    },
    policy: { members: () => [] },
    random: new SeededRandom(seed),
    clock,
    log,
  } as unknown as RenewalClientDeps)
  for (let second = 0; second < 1000 && asked.length < times; second++) {
    clock.advance(1000)
    await nextTurn()
  }
  renewals.stop()
  return asked
}

test('who is out of touch asks every manager before it asks one again', async () => {
  const names = ['a', 'b', 'c']
  const firsts = new Set<string | undefined>()
  for (let seed = 1; seed <= 10; seed++) {
    const asked = await askedOf(names, names.length, seed)
    assert.deepEqual(asked.toSorted(), names)
    firsts.add(asked[0])
  }
  assert.ok(firsts.size > 1, 'all nodes begin with the same manager')
})
