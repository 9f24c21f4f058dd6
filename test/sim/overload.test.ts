import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MembershipCluster } from './membership-cluster.ts'

const nodes = 24
/** About four times what a quiet member needs. */
const normalShare = 0.035

test('membership becomes quiet by itself after an overload, and still detects a crash', () => {
  const cluster = new MembershipCluster({ nodes, seed: 1, cpuShare: 1 })
  /** Returns the mean share of a core that a member has used. */
  const run = (share: number, forMs: number): number => {
    const budgets = cluster.running.flatMap(({ cpu }) => cpu ?? [])
    for (const cpu of budgets) Object.assign(cpu, { share, usedMs: 0 })
    cluster.clock.advance(forMs)
    return budgets.reduce((sum, { usedMs }) => sum + usedMs, 0) / budgets.length / forMs
  }
  run(1, 5000)
  const quietShare = run(1, 5000)
  run(normalShare / 10, 20_000)
  run(normalShare, 30_000)

  const from = cluster.observations.length
  const share = run(normalShare, 30_000)
  assert.ok(share < 1.2 * quietShare, `${share} of a core, and ${quietShare} before`)
  const deaths = cluster.observations.slice(from).filter(({ state }) => state === 'dead')
  assert.equal(deaths.length, 0)

  run(1, 65_000)
  cluster.crash(cluster.id(3), 'silent')
  assert.notEqual(cluster.msUntil(cluster.id(3), 'dead', 2500), null)
})
