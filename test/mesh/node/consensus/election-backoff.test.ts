import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '#mesh/base/clock.ts'
import { ElectionBackoff } from '#mesh/node/consensus/election-backoff.ts'
import { ConsensusCluster, createService } from './consensus-cluster.ts'

function advance(backoff: ElectionBackoff, ticks: number): number {
  for (let tick = 0; tick < ticks; tick++) backoff.tick()
  return backoff.electionTicks
}

function failElections(backoff: ElectionBackoff, count: number): number[] {
  return Array.from({ length: count }, () => {
    advance(backoff, backoff.electionTicks)
    backoff.recordElection()
    return backoff.electionTicks
  })
}

test('the election timeout doubles from the third election on, up to eight times', () => {
  assert.deepEqual(failElections(new ElectionBackoff(5), 7), [5, 5, 10, 20, 40, 40, 40])
})

test('the steps of one election count once', () => {
  const backoff = new ElectionBackoff(5)
  for (let step = 0; step < 5; step++) {
    backoff.recordElection()
    assert.equal(advance(backoff, 1), 5)
  }
})

test('the election timeout halves with each minute without an election', () => {
  const backoff = new ElectionBackoff(5)
  failElections(backoff, 7)
  const timeouts = [599, 1, 600, 600, 600].map((ticks) => advance(backoff, ticks))
  assert.deepEqual(timeouts, [40, 20, 10, 5, 5])
})

function setSyncTime(cluster: ConsensusCluster, delayMs: number): void {
  for (const disk of cluster.disks.values()) {
    disk.pace = (operation) => sleep(cluster.clock, operation === 'sync' ? delayMs : 0)
  }
}

/** Writes once a second through any manager, and returns how many writes were acknowledged. */
async function writeFor(cluster: ConsensusCluster, seconds: number): Promise<number> {
  const { clock } = cluster
  let acknowledged = 0
  for (let second = 0; second < seconds; second++) {
    const atMs = clock.nowMs()
    const transaction = { request: `r${atMs}`, atMs, changes: [createService(`s${atMs}`)] }
    const written = cluster.consensus('ann').propose(transaction)
    written.then(() => acknowledged++).catch(() => {})
    await cluster.runUntil(() => false, 1000)
  }
  await cluster.runUntil(() => false, 5000)
  return acknowledged
}

for (const seed of [1, 2, 3]) {
  test(`managers whose fsync takes longer than the timeout keep a leader (seed ${seed})`, async () => {
    const cluster = await ConsensusCluster.bootstrap(['ann', 'bob', 'cyd'], { seed })
    setSyncTime(cluster, 800)
    await writeFor(cluster, 25)
    const { term } = cluster.consensus('ann').leader()
    assert.equal(await writeFor(cluster, 20), 20)
    assert.equal(cluster.consensus('ann').leader().term, term)

    // A leader whose process ends is still replaced within the base timeout and a split vote.
    setSyncTime(cluster, 0)
    cluster.crash(await cluster.agreedLeader())
    assert.ok(await cluster.runUntil(() => cluster.leaderName() !== undefined, 2000))
    await cluster.runUntilSettled(cluster.stop())
  })
}
