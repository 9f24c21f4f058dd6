// Managers that are idle, starved of CPU, or behind a stalled disk, on the real consensus driver.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isFault } from '#mesh/base/mesh-error.ts'
import { RoleTransport } from '#mesh/node/role-transport.ts'
import type { RequestHandler, Transport } from '#mesh/transport/transport.ts'
import {
  ConsensusCluster,
  createService,
  hasService,
} from '../mesh/node/consensus/consensus-cluster.ts'
import { MachineClock } from './raft/machine-clock.ts'

const one = ['ann']
const three = ['ann', 'bob', 'cyd']

/** Counts the wake-ups of a process. While it is paused, its timers and its input wait. */
class PausableProcess extends RoleTransport {
  readonly clock: MachineClock
  wakeUps = 0
  #unread: (() => void)[] = []

  constructor(world: ConsensusCluster['clock'], transport: Transport) {
    super(transport)
    this.clock = new MachineClock(world, (callback) => callback())
    const after = this.clock.after.bind(this.clock)
    this.clock.after = (delayMs, action) => after(delayMs, () => this.#wake(action))
  }

  /** As in Node, the overdue timers run before the input is read. */
  resume(): void {
    this.clock.resume()
    for (const read of this.#unread.splice(0)) read()
  }

  override onFrame(protocol: string, listener: Parameters<Transport['onFrame']>[1]): void {
    super.onFrame(protocol, (from, frame) => this.#read(() => listener(from, frame)))
  }

  override onRequest(protocol: string, handler: RequestHandler): void {
    super.onRequest(protocol, async (from, frame) => {
      await new Promise<void>((resolve) => this.#read(resolve))
      return handler(from, frame)
    })
  }

  #read(action: () => void): void {
    if (this.clock.isPaused) this.#unread.push(action)
    else this.#wake(action)
  }

  #wake(action: () => void): void {
    this.wakeUps++
    action()
  }
}

async function startIdleCluster(names: readonly string[], seed = 1) {
  const processes = new Map<string, PausableProcess>()
  const gossip = { areOthersDead: false }
  const cluster = await ConsensusCluster.bootstrap(names, {
    seed,
    wrap: (name, { clock, transport }) => {
      const process = new PausableProcess(clock as ConsensusCluster['clock'], transport)
      processes.set(name, process)
      return { clock: process.clock, transport: process, isDead: () => gossip.areOthersDead }
    },
  })
  const leader = await cluster.agreedLeader()
  await cluster.clock.run(5000)
  const processOf = (name: string): PausableProcess => processes.get(name) ?? assert.fail(name)
  const followers = names.filter((name) => name !== leader)
  const terms = (): number[] => names.map((name) => cluster.consensus(name).leader().term)
  return { cluster, leader, followers, processOf, terms, gossip }
}

/** Starts a read and then a write, as a request to the API does. Resolves with the error, or null. */
function request(cluster: ConsensusCluster, through: string, id: string): Promise<unknown> {
  const consensus = cluster.consensus(through)
  return consensus
    .barrier()
    .then(() => consensus.propose({ request: id, atMs: 1, changes: [createService(id)] }))
    .then(
      () => (hasService(consensus.catalog(), id) ? null : `${id} is missing`),
      (error: unknown) => error,
    )
}

test('an idle single manager wakes only to check its disk, and an idle follower only for heartbeats', async () => {
  for (const [names, maxOfLeader, maxOfFollower] of [
    [one, 6, 0],
    [three, 156, 56],
  ] as const) {
    const { cluster, leader, followers, processOf } = await startIdleCluster(names)
    for (const name of names) processOf(name).wakeUps = 0
    await cluster.clock.run(10_000)
    assert.ok(processOf(leader).wakeUps <= maxOfLeader, `${processOf(leader).wakeUps}`)
    for (const { wakeUps } of followers.map(processOf)) {
      assert.ok(wakeUps <= maxOfFollower, `${wakeUps}`)
    }
  }
})

test('an idle leader that falls silent is replaced within 2 s, also for a write that it was sent', async () => {
  for (let seed = 1; seed <= 5; seed++) {
    const { cluster, leader, followers, processOf } = await startIdleCluster(three, seed)
    const [follower = ''] = followers
    await cluster.clock.run(seed * 40)
    processOf(leader).clock.pause()
    await cluster.runUntilSettled(cluster.write(follower, createService('web')), 2000)
  }
})

test('a follower does not conclude from its own pause that the leader is lost', async () => {
  const { cluster, followers, processOf } = await startIdleCluster(three)
  let changes = 0
  for (const name of followers) cluster.consensus(name).watchLeader(() => changes++)
  changes = 0
  for (const process of followers.map(processOf)) {
    process.clock.pause()
    await cluster.clock.run(20_000)
    process.resume()
    await cluster.clock.run(1000)
  }
  assert.equal(changes, 0)
})

test('a pause of all managers at once causes no election', async () => {
  const { cluster, processOf, terms } = await startIdleCluster(three)
  const before = terms()
  for (const name of three) processOf(name).clock.pause()
  await cluster.clock.run(60_000)
  for (const name of three) processOf(name).resume()
  await cluster.clock.run(3000)
  assert.deepEqual(terms(), before)
})

test('a read fails after 4 s if gossip has found most managers dead, although they are still connected', async () => {
  const { cluster, leader, followers, processOf, gossip } = await startIdleCluster(three)
  for (const name of followers) processOf(name).clock.pause()
  await cluster.clock.run(2500)
  gossip.areOthersDead = true
  const error = await cluster.runUntilSettled(request(cluster, leader, 'web'), 5000)
  assert.ok(isFault(error, 'raft/no-leader'))
  assert.deepEqual(error.fault['unreachable'], followers)
})

for (const names of [one, three]) {
  test(`no request fails in a group of ${names.length} whose disks stall for 15 s`, async () => {
    for (const victims of names === one ? ['leader'] : ['leader', 'followers', 'all']) {
      const { cluster, leader, followers } = await startIdleCluster(names)
      const stalled = { leader: [leader], followers, all: names }[victims] ?? []
      const releases = stalled.map((name) => cluster.disks.get(name)?.holdSyncs())
      const results: Promise<unknown>[] = []
      for (const atMs of [0, 5000, 10_000]) {
        results.push(...names.map((name) => request(cluster, name, name + atMs)))
        await cluster.clock.run(5000)
      }
      for (const release of releases) release?.()
      const errors = await cluster.runUntilSettled(Promise.all(results))
      assert.deepEqual(errors.filter(Boolean), [], victims)
    }
  })

  test(`no request fails in a group of ${names.length} whose leader runs a tenth of the time`, async () => {
    for (const periodMs of [1000, 10_000]) {
      const { cluster, leader, processOf } = await startIdleCluster(names)
      const slow = processOf(leader)
      const disk = cluster.disks.get(leader) ?? assert.fail()
      disk.pace = () => new Promise((resolve) => slow.clock.after(30, resolve))
      const results: Promise<unknown>[] = []
      for (let round = 0; round < 5; round++) {
        results.push(...names.map((name) => request(cluster, name, name + round)))
        slow.clock.pause()
        await cluster.clock.run(0.9 * periodMs)
        slow.resume()
        await cluster.clock.run(0.1 * periodMs)
        assert.equal(cluster.consensus(leader).stallError(), null, 'the disk is not blamed')
      }
      const errors = await cluster.runUntilSettled(Promise.all(results))
      assert.deepEqual(errors.filter(Boolean), [], `a period of ${periodMs} ms`)
    }
  })
}

test('a write that outlasts the limit names the disk, and not a lost leader', async () => {
  const { cluster, leader, followers } = await startIdleCluster(three)
  const [follower = ''] = followers
  cluster.disks.get(follower)?.holdSyncs()
  const error = await cluster.runUntilSettled(request(cluster, follower, 'web'))
  assert.ok(isFault(error, 'raft/outcome-unknown'))
  assert.match(error.fault.reason ?? '', /disk .* hangs/)
  assert.equal(cluster.leaderName(), leader)
})
