import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { CertRenewer } from '#mesh/node/pki/cert-renewer.ts'
import type { RenewalIssued } from '#mesh/wire/renewal-message.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

/** Returns how many requests a disconnected node has sent when it first takes a certificate. */
async function countRequests(isRedundant: boolean): Promise<number> {
  const clock = new FakeClock()
  let requests = 0
  let isTaken = false
  const renewer = new CertRenewer({
    clock,
    random: new SeededRandom(1),
    log: silentLog,
    renewAtMs: () => Infinity,
    isNotYetValid: () => false,
    hasOtherRole: () => false,
    hasOtherIssuer: () => false,
    isConnected: () => false,
    request: async () => {
      requests++
      return { kind: 'issued', role: 'worker' } as RenewalIssued
    },
    isRedundant: () => isRedundant,
    onIssued: async () => void (isTaken = true),
    onRemoved: () => {},
  })
  assert.ok(await clock.runUntil(() => isTaken, 60_000))
  renewer.stop()
  return requests
}

test('a disconnected node keeps its certificate at first, unless a reply has news', async () => {
  assert.deepEqual([await countRequests(false), await countRequests(true)], [1, 6])
})

test('a change of role does not wait for the back-off of an earlier outage', async () => {
  const clock = new FakeClock()
  const reasons: string[] = []
  const isBack = (): boolean => reasons.length >= 8
  const renewer = new CertRenewer({
    clock,
    random: new SeededRandom(1),
    log: silentLog,
    renewAtMs: () => Infinity,
    isNotYetValid: () => false,
    hasOtherRole: isBack,
    hasOtherIssuer: () => false,
    isConnected: isBack,
    request: async (reason) => {
      reasons.push(reason)
      return null
    },
    isRedundant: () => false,
    onIssued: async () => {},
    onRemoved: () => {},
  })
  assert.ok(await clock.runUntil(isBack, 600_000))
  await clock.run(1000)
  renewer.stop()
  assert.equal(reasons.at(-1), 'role-changed')
})
