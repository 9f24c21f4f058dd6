import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MembershipCluster } from './membership-cluster.ts'

const minuteMs = 60_000

/** Starts a cluster, and runs it until the initial gossip has ended. */
function startCluster(
  options: ConstructorParameters<typeof MembershipCluster>[0],
): MembershipCluster {
  const cluster = new MembershipCluster(options)
  cluster.clock.advance(4000 + options.seed * 37)
  return cluster
}

function deaths(cluster: MembershipCluster): string[] {
  return cluster.observations
    .filter(({ state }) => state === 'dead')
    .map(({ by, of, atMs }) => `${by.slice(0, 6)} declared ${of.slice(0, 6)} dead at ${atMs} ms`)
}

for (const { nodes, seeds, minutes } of [
  { nodes: 5, seeds: 2, minutes: 2 },
  { nodes: 30, seeds: 1, minutes: 0.25 },
]) {
  test(`none of ${nodes} members is falsely declared dead at 10 % packet loss`, () => {
    for (let seed = 1; seed <= seeds; seed++) {
      const cluster = startCluster({ nodes, seed, lossPercent: 10, connections: false })
      cluster.clock.advance(minutes * minuteMs)
      assert.deepEqual(deaths(cluster), [], `seed ${seed}`)
      const suspects = cluster.observations.filter(({ state }) => state === 'suspect')
      assert.ok(suspects.length > 0, 'the loss causes at least one suspicion')
    }
  })
}

for (const { nodes, seeds } of [
  { nodes: 2, seeds: 5 },
  { nodes: 3, seeds: 5 },
  { nodes: 5, seeds: 6 },
  { nodes: 30, seeds: 1 },
]) {
  test(`${nodes} members detect a silent crash within 2.5 s, and a process exit within 1 s`, () => {
    for (const [mode, limitMs] of [
      ['silent', 2500],
      ['refused', 1000],
    ] as const) {
      for (let seed = 1; seed <= seeds; seed++) {
        const cluster = startCluster({ nodes, seed })
        const victim = cluster.id(seed % nodes)
        cluster.crash(victim, mode)
        const ms = cluster.msUntil(victim, 'dead', 10_000)
        assert.ok(ms !== null && ms <= limitMs, `${mode}, seed ${seed}: ${ms} ms`)
      }
    }
  })
}

test('two simultaneous crashes are detected within 2.5 s, even by a single survivor', () => {
  for (const nodes of [3, 5]) {
    for (let seed = 1; seed <= 5; seed++) {
      const cluster = startCluster({ nodes, seed })
      const victims = [cluster.id(0), cluster.id(1)]
      for (const victim of victims) cluster.crash(victim, 'silent')
      cluster.clock.advance(2500)
      const states = victims.map((victim) => cluster.statesOf(victim).join())
      assert.deepEqual(states, ['dead', 'dead'], `${nodes} members, seed ${seed}`)
    }
  }
})

test('a restarted member is alive to all others within 2 s', () => {
  for (let seed = 1; seed <= 4; seed++) {
    const cluster = startCluster({ nodes: 5, seed })
    const victim = cluster.id(seed % 5)
    cluster.crash(victim, 'silent')
    assert.notEqual(cluster.msUntil(victim, 'dead', 10_000), null)
    cluster.start(victim)
    const ms = cluster.msUntil(victim, 'alive', 10_000)
    assert.ok(ms !== null && ms <= 2000, `seed ${seed}: ${ms} ms`)
  }
})

test('the sides of a partition declare each other dead, and recover when it heals', () => {
  for (let seed = 1; seed <= 3; seed++) {
    const cluster = startCluster({ nodes: 6, seed, connections: seed % 2 === 0 })
    const one = cluster.ids.slice(0, 3)
    const two = cluster.ids.slice(3)
    cluster.network.partition(one, two)
    cluster.clock.advance(20_000)
    for (const { id, driver } of cluster.running) {
      const near = one.includes(id) ? one : two
      for (const member of driver.members()) {
        assert.equal(member.state, near.includes(member.id) ? 'alive' : 'dead', `seed ${seed}`)
      }
    }
    cluster.network.heal()
    cluster.clock.advance(10_000)
    for (const id of cluster.ids) assert.deepEqual(cluster.statesOf(id), ['alive'], `seed ${seed}`)
  }
})

test('a member that receives nothing is declared dead, and causes no lasting false deaths', () => {
  const cluster = startCluster({ nodes: 5, seed: 3, connections: false })
  const isolated = cluster.id(2)
  cluster.member(isolated).host.datagrams.onPacket(() => {})
  cluster.clock.advance(20_000)
  assert.deepEqual(cluster.statesOf(isolated), ['dead'])
  for (const id of cluster.ids.filter((id) => id !== isolated)) {
    const others = cluster.running.filter((member) => member.id !== id && member.id !== isolated)
    for (const { driver } of others) {
      assert.notEqual(driver.members().find((member) => member.id === id)?.state, 'dead')
    }
  }
})

test('a leave reaches all members within 400 ms, and is not treated as a death', async () => {
  for (let seed = 1; seed <= 3; seed++) {
    const cluster = startCluster({ nodes: 10, seed, lossPercent: 5 })
    const leaver = cluster.id(4)
    const leaving = cluster.member(leaver).driver.leave()
    cluster.clock.advance(400)
    await leaving
    assert.deepEqual(cluster.statesOf(leaver), ['left'], `seed ${seed}`)
    cluster.crash(leaver, 'refused')
    cluster.clock.advance(5000)
    assert.deepEqual(deaths(cluster), [], `seed ${seed}`)
  }
})

test('a member with blocked UDP stays alive over TCP, and is reported as blocked', () => {
  const cluster = startCluster({ nodes: 6, seed: 9 })
  const firewalled = cluster.id(3)
  cluster.network.blockDatagrams(firewalled, true)
  cluster.clock.advance(30_000)
  assert.deepEqual(deaths(cluster), [])
  const reporters = (): number =>
    cluster.running.filter(({ id, driver }) => {
      const blocked = driver.members().filter(({ isUdpBlocked }) => isUdpBlocked === true)
      // The firewalled member cannot tell on which side UDP is blocked.
      const expected =
        id === firewalled ? cluster.ids.filter((other) => other !== firewalled) : [firewalled]
      for (const { id: node } of blocked) assert.ok(expected.includes(node))
      return blocked.length > 0
    }).length
  assert.ok(reporters() >= 2, `${reporters()} members report it`)

  // It still receives updates, and its own crash is detected as usual.
  const victim = cluster.id(0)
  cluster.crash(victim, 'silent')
  assert.ok(cluster.msUntil(victim, 'dead', 10_000) !== null)
  cluster.network.blockDatagrams(firewalled, false)
  cluster.clock.advance(20_000)
  assert.equal(reporters(), 0)
  cluster.crash(firewalled, 'silent')
  const ms = cluster.msUntil(firewalled, 'dead', 10_000)
  assert.ok(ms !== null && ms <= 2500, `${ms} ms`)
})

test('the crash of a member with blocked UDP is detected within 2.5 s', () => {
  for (let seed = 1; seed <= 4; seed++) {
    const cluster = startCluster({ nodes: 5, seed })
    const firewalled = cluster.id(seed)
    cluster.network.blockDatagrams(firewalled, true)
    cluster.clock.advance(20_000)
    assert.deepEqual(cluster.statesOf(firewalled), ['alive'])
    cluster.crash(firewalled, 'silent')
    const ms = cluster.msUntil(firewalled, 'dead', 10_000)
    assert.ok(ms !== null && ms <= 2500, `seed ${seed}: ${ms} ms`)
  }
})

test('a link that fails in one direction causes no false death', () => {
  const seen: string[] = []
  for (const connections of [true, false]) {
    let isBlocked = false
    const cluster = startCluster({
      nodes: 5,
      seed: 4,
      connections,
      passes: (from, to) => !isBlocked || from !== cluster.id(0) || to !== cluster.id(1),
    })
    isBlocked = true
    cluster.clock.advance(60_000)
    assert.deepEqual(deaths(cluster), [], `connections: ${connections}`)
    for (const id of cluster.ids) seen.push(...cluster.statesOf(id))
  }
  assert.deepEqual([...new Set(seen)], ['alive'])
})

test('with UDP blocked, relays keep both ends of a failed link alive, and a crash is still noticed', () => {
  for (let seed = 1; seed <= 12; seed++) {
    const isBothWays = seed % 2 === 0
    const isSimultaneous = seed % 4 < 2
    let isCut = false
    const cluster: MembershipCluster = startCluster({
      nodes: seed > 8 ? 6 : 3,
      seed,
      passes: (from, to) => {
        if (!isCut) return true
        const [one, other] = cluster.ids
        return !((from === one && to === other) || (isBothWays && from === other && to === one))
      },
    })
    for (const id of [cluster.ids, [cluster.id(0)], [cluster.id(2)]][seed % 3] ?? []) {
      cluster.network.blockDatagrams(id, true)
    }
    cluster.clock.advance(isSimultaneous ? 0 : 20_000)
    isCut = true
    cluster.clock.advance(30_000)
    assert.deepEqual(deaths(cluster), [], `seed ${seed}`)
    if (cluster.ids.length === 3) continue
    cluster.crash(cluster.id(4), 'silent')
    assert.notEqual(cluster.msUntil(cluster.id(4), 'dead', 3000), null, `seed ${seed}`)
  }
})

test('push-pull spreads an update when all UDP is blocked', async () => {
  const cluster = new MembershipCluster({ nodes: 20, seed: 5 })
  for (const id of cluster.ids) cluster.network.blockDatagrams(id, true)
  const moved = cluster.id(7)
  cluster.crash(moved, 'refused')
  cluster.start(moved, { address: '10.9.9.9:7946' })
  cluster.network.blockDatagrams(moved, true)
  const knows = ({ driver }: (typeof cluster.running)[number]): boolean =>
    driver.members().find(({ id }) => id === moved)?.meta.gossipAddress === '10.9.9.9:7946'
  assert.ok(await cluster.clock.runUntil(() => cluster.running.every(knows), 60_000, 100))
})

for (const clockMs of [0, -3_600_000]) {
  const variant = clockMs === 0 ? '' : ', even if its clock went back by an hour'
  test(`all members learn the new address of a restarted member${variant}`, () => {
    const cluster = startCluster({ nodes: 6, seed: 8, connections: false })
    const moved = cluster.id(2)
    cluster.crash(moved, 'silent')
    cluster.clock.advance(500)
    cluster.start(moved, { clockMs, address: '10.9.9.9:7946' })
    cluster.clock.advance(5000)
    assert.deepEqual(cluster.statesOf(moved), ['alive'])
    for (const { driver } of cluster.running) {
      const known = driver.members().find(({ id }) => id === moved)
      assert.equal(known?.meta.gossipAddress, '10.9.9.9:7946')
    }
  })
}

test('two of 20 members that crash together are detected within 3 s, also if one probed the other', () => {
  for (let seed = 1; seed <= 3; seed++) {
    const cluster = startCluster({ nodes: 20, seed, connections: false })
    const victims = cluster.ids.toSorted().slice(seed, seed + 2)
    for (const victim of victims) cluster.crash(victim, 'silent')
    cluster.clock.advance(3000)
    const states = victims.map((victim) => cluster.statesOf(victim).join())
    assert.deepEqual(states, ['dead', 'dead'], `seed ${seed}`)
  }
})
