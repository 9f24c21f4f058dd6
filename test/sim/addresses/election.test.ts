import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { elect } from '#model/addresses/election.ts'
import { toJson } from '#model/catalog-object.ts'
import { claimStates, type AddressRecord } from '#model/observed.ts'
import { firstSeed } from '#test/support/failed-seeds.ts'
import { pick } from '../hostile/arbitrary.ts'
import { floating, routerMac, Segment, type SegmentMachine } from './segment.ts'

/** Starts the machines, and returns them in the order of the election. The first one holds the address. */
async function settled(nodes: number, seed = firstSeed, hasRouter = true) {
  const world = new Segment(nodes, seed)
  world.hasRouter = hasRouter
  await world.run(2000)
  world.setAddress({})
  await world.run(5000 + world.random.below(5000))
  const [holder, next, ...others] = ranked(world) as [
    SegmentMachine,
    SegmentMachine,
    SegmentMachine,
  ]
  assert.deepEqual(world.claims.splice(0), [holder.name])
  return { world, holder, next, others }
}

const ranked = ({ cluster, machines }: Segment): SegmentMachine[] =>
  elect(cluster.view, { Address: floating, Constraints: [] }).nodes.flatMap(({ id }) =>
    machines.filter((machine) => machine.id === id),
  )

const ownersOf = (world: Segment): string[] => world.owners.map(({ name }) => name)

const assertAtMost = (actual: number, limit: number): void =>
  assert.ok(actual <= limit, `${actual} exceeds ${limit}`)

for (const nodes of [2, 4]) {
  describe(`a floating address on ${nodes} nodes`, () => {
    test('moves after a power cut, and does not move back', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.powerOff()
      assertAtMost(await world.run(10_000), 2500)
      holder.start(3000)
      assert.equal(await world.run(20_000), 0)
      assert.deepEqual(world.claims, [next.name])
      assert.equal(world.reportOf(holder).Status, 'held')
    })

    test('stays in an outage of a second, a failover of the ingress, and a restart of the daemon', async () => {
      const { world, holder } = await settled(nodes)
      for (const set of [holder.setPlugged.bind(holder), holder.setIngress.bind(holder)]) {
        set(false)
        await world.run(1000)
        set(true)
        assert.equal(await world.run(5000), 0)
      }
      holder.killDaemon()
      assert.equal(await world.run(12_000), 0)
      holder.start(4000)
      assert.equal(await world.run(40_000), 0)
      assert.deepEqual([world.claims, ownersOf(world)], [[], [holder.name]])
    })

    test('leaves a daemon that stays away before the lease ends', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.killDaemon()
      assert.equal(await world.run(26_000), 0)
      assert.equal(next.forwardsTo, holder.linkAddress)
      assert.equal(await world.run(20_000), 0)
      assert.deepEqual([ownersOf(world), next.forwardsTo], [[next.name], null])
    })

    test('leaves a node whose daemon and ingress are killed, also if it restarts with the address', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.killDaemon()
      holder.hasIngress = false
      assertAtMost(await world.run(12_000), 5000)
      assert.match(world.reportOf(next).Reason, new RegExp(`${holder.name} also responds`))
      holder.start(2000)
      assert.equal(await world.run(10_000), 0)
      assert.deepEqual([world.claims, ownersOf(world)], [[next.name], [next.name]])
    })

    test('leaves a node whose ingress stays broken', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.setIngress(false)
      assertAtMost(await world.run(10_000), 3500)
      assert.deepEqual(ownersOf(world), [next.name])
    })

    test('leaves a node whose ingress hangs, but not one whose ingress only stops reporting', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.isSilent = true
      world.notify()
      assert.equal(await world.run(9000), 0)
      assert.deepEqual(world.claims, [])
      holder.hasIngress = false
      assertAtMost(await world.run(10_000), 2500)
      assert.deepEqual([world.claims, ownersOf(world)], [[next.name], [next.name]])
    })

    test('is handed over by a node that cannot open a port, which takes it back only as the last one', async () => {
      const { world, holder, next, others } = await settled(nodes)
      holder.hasConnections = true
      holder.takePorts(443)
      assert.equal(await world.run(10_000), 0)
      assert.deepEqual([world.clientMac, next.forwardsTo], [next.mac, holder.linkAddress])
      assert.ok(holder.hasAddress)
      assert.equal(await world.run(20_000), 0)
      assert.equal(world.reportOf(next).Reason, `${holder.name} cannot open port 443`)
      const order = [next, ...others, holder]
      for (const machine of order.slice(0, -1)) {
        machine.powerOff()
        assertAtMost(await world.run(10_000), 3000)
      }
      assert.deepEqual(
        world.claims,
        order.map(({ name }) => name),
      )
    })

    test('stays if no node can open a port, or if each lacks another one', async () => {
      const { world, holder } = await settled(nodes)
      holder.takePorts(443)
      await world.run(3000)
      for (const machine of world.machines) machine.takePorts(443)
      assert.equal(await world.run(15_000), 0)
      for (const machine of world.machines) machine.takePorts(22)
      holder.takePorts(80, 443)
      assert.equal(await world.run(15_000), 0)
      assert.deepEqual([world.claims, ownersOf(world)], [[], [holder.name]])
    })

    test('is taken from a removed node at once, and kept although that node never lets go', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.daemon?.addresses.detach()
      const renewal = world.clock.every(5000, () => holder.renew())
      world.cluster.remove('node', holder.id)
      world.notify()
      await world.run(1500)
      assert.equal(world.clientMac, next.mac)
      await world.run(60_000)
      assert.deepEqual([world.claims, next.hasAddress], [[next.name], true])
      assert.equal(world.reportOf(next).Status, 'conflict')
      renewal()
      await world.run(70_000)
      assert.deepEqual([world.reportOf(next).Status, next.onRequest], ['held', null])
    })

    test('corrects a client that resolves it to a dead node, until that lease has ended', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.killDaemon()
      holder.hasIngress = false
      await world.run(8000)
      for (let round = 0; round < 10; round++) {
        world.resolve(holder)
        assertAtMost(await world.run(1300), 50)
      }
      await world.run(25_000)
      assert.equal(next.onRequest, null)
    })

    test('leaves a node whose kernel refuses the renewal, and the report names the error', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.isPermitted = false
      assert.equal(await world.run(40_000), 0)
      assert.deepEqual([world.claims, ownersOf(world)], [[next.name], [next.name]])
      next.powerOff()
      await world.run(5000)
      if (nodes === 2) assert.match(world.reportOf(holder).Reason, /addresses \(EPERM\)/)
    })

    test('is handed over in a drain, and open connections get the drain deadline', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.hasConnections = true
      world.cluster.setAvailability(holder.name, 'drain')
      world.notify()
      assert.equal(await world.run(9000), 0)
      assert.deepEqual([world.clientMac, next.forwardsTo], [next.mac, holder.linkAddress])
      assert.ok(holder.hasAddress)
      assert.equal(await world.run(4000), 0)
      assert.deepEqual([ownersOf(world), next.forwardsTo], [[next.name], null])
    })

    test('is announced by the successor before a stop goes on', async () => {
      const { world, holder, next } = await settled(nodes)
      const handedOver = holder.daemon?.addresses.handOver().then(() => world.clientMac)
      assert.equal(await world.run(5000), 0)
      assert.deepEqual([await handedOver, ownersOf(world)], [next.mac, [next.name]])
    })

    test('follows a move, a constraint and its removal', async () => {
      const { world, holder } = await settled(nodes)
      const last = ranked(world).at(-1) ?? assert.fail()
      world.setAddress({ Move: { To: last.id, AtMs: 0 } })
      assert.equal(await world.run(5000), 0)
      world.setAddress({})
      assert.equal(await world.run(5000), 0)
      world.setAddress({ Constraints: [`node.id==${holder.id}`] })
      assert.equal(await world.run(5000), 0)
      assert.deepEqual([world.claims, ownersOf(world)], [[last.name, holder.name], [holder.name]])
      world.setAddress(null)
      await world.run(100)
      assert.deepEqual(ownersOf(world), [])
    })

    test('has one holder within 5 s after a split, and the client follows it', async () => {
      const { world, holder, next } = await settled(nodes)
      const others = world.machines.filter((it) => it !== holder).map(({ id }) => id)
      world.network.partition([holder.id], others)
      assert.equal(await world.run(20_000), 0)
      assert.equal(world.owners.length, 2)
      assert.equal(world.reportOf(holder).Status, 'conflict')
      world.network.heal()
      world.clientMac = next.mac
      assertAtMost(await world.run(5000), 300)
      assert.deepEqual([ownersOf(world), world.clientMac], [[holder.name], holder.mac])
    })

    test('leaves a holder that is silent on the segment, and does not move back', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.switch = 1
      assertAtMost(await world.run(20_000), 4000)
      const { Holders, Reason } = world.reportOf(holder)
      assert.deepEqual(Holders, [next.name])
      assert.match(Reason, new RegExp(`so does ${holder.name}, which is cut off`))
      holder.switch = 0
      assertAtMost(await world.run(10_000), 200)
      assert.deepEqual([world.claims, ownersOf(world)], [[next.name], [next.name]])
      assert.equal(world.reportOf(holder).Status, 'held')
    })

    test('has one holder again after a failure of a segment without a router', async () => {
      const { world, holder, next } = await settled(nodes, firstSeed, false)
      holder.switch = 1
      assertAtMost(await world.run(20_000), 4000)
      assert.match(world.reportOf(next).Reason, /each hold it, and get no response from each other/)
      holder.switch = 0
      assertAtMost(await world.run(10_000), 200)
      assert.equal(world.owners.length, 1)
    })

    test('stays if the segment fails for a second, and is not moved to a node that is cut off', async () => {
      const { world, holder, next } = await settled(nodes)
      holder.switch = 1
      await world.run(1000)
      holder.switch = 0
      assert.deepEqual([await world.run(10_000), world.claims], [0, []])
      next.switch = 1
      world.setAddress({ Move: { To: next.id, AtMs: 0 } })
      assert.equal(await world.run(20_000), 0)
      next.switch = 0
      world.setAddress({})
      assertAtMost(await world.run(10_000), 200)
      assert.deepEqual(ownersOf(world), [holder.name])
    })

    test('stays on its holder behind a switch that drops probes', async () => {
      const world = new Segment(nodes, firstSeed)
      world.dropsProbes = true
      await world.run(2000)
      world.setAddress({})
      await world.run(40_000)
      assert.deepEqual([world.claims.length, world.owners.length], [1, 1])
    })

    test('leaves a holder that reaches no task, and a node that reaches none does not take it', async () => {
      const { world, holder, next } = await settled(nodes)
      next.services = ['web']
      world.network.partition([holder.id])
      assertAtMost(await world.run(10_000), 6000)
      assert.deepEqual([await world.run(60_000), ownersOf(world)], [0, [next.name]])
      world.network.heal()
      await world.run(15_000)
      world.network.partition([holder.id])
      assert.deepEqual([await world.run(60_000), world.claims], [0, [next.name]])
    })

    test('stays where it is if no node reaches all services, and goes to a lone survivor', async () => {
      const { world, holder, next, others } = await settled(nodes)
      holder.services = ['web']
      next.services = ['db']
      for (const machine of others) machine.powerOff()
      world.network.partition([holder.id])
      await world.run(40_000)
      assert.deepEqual([world.claims, ownersOf(world)], [[], [holder.name]])
      holder.powerOff()
      await world.run(2500)
      assert.deepEqual(ownersOf(world), [next.name])
      await world.run(60_000)
      assert.deepEqual([world.claims, ownersOf(world)], [[next.name], [next.name]])
    })

    test('goes to a stranded survivor although the kernel of the dead holder responds', async () => {
      const { world, holder, next, others } = await settled(nodes)
      holder.services = ['web']
      for (const machine of others) machine.powerOff()
      await world.run(10_000)
      holder.killDaemon()
      holder.hasIngress = false
      await world.run(6000)
      assert.equal(world.clientMac, next.mac)
    })

    test('is left to a machine that has it, also to one that appears later', async () => {
      const world = new Segment(nodes, firstSeed)
      world.isRouterAddress = true
      world.setAddress({})
      await world.run(20_000)
      assert.deepEqual(world.claims, [])
      const { Status, Reason } = world.reportOf(world.machines[0] ?? assert.fail())
      assert.equal(Status, 'unheld')
      assert.match(Reason, new RegExp(`^n1 finds it in use by the machine ${routerMac} \\(also n2`))
      world.isRouterAddress = false
      await world.run(15_000)
      assert.equal(world.owners.length, 1)
      world.isRouterAddress = true
      await world.run(55_000)
      assert.deepEqual(ownersOf(world), [])
    })
  })
}

describe('a segment that fails for several of five nodes', () => {
  test('is noticed within 5 s if the holder and the next candidate still hear each other', async () => {
    const { world, holder, next, others } = await settled(5)
    holder.switch = next.switch = 1
    assertAtMost(await world.run(20_000), 4000)
    assert.deepEqual(world.claims, [others[0]?.name])
  })

  for (const event of ['power cut', 'drain'] as const) {
    test(`blocks no failover after a ${event}, although a node that is cut off has a claim`, async () => {
      const { world, holder, next, others } = await settled(5)
      for (const machine of [next, ...others.slice(0, 1)]) machine.switch = 1
      assert.equal(await world.run(20_000), 0)
      if (event === 'drain') world.cluster.setAvailability(holder.name, 'drain')
      else holder.powerOff()
      world.notify()
      assertAtMost(await world.run(20_000), event === 'drain' ? 0 : 5000)
    })
  }

  test('costs two probes a second while it is quiet', async () => {
    const { world } = await settled(5)
    for (const machine of world.machines) machine.probes = 0
    await world.run(60_000)
    const probes = ranked(world).map((it) => it.probes)
    assert.ok(
      probes.every((count, rank) => count <= ([12, 63, 63][rank] ?? 6)),
      probes.join(),
    )
  })
})

/** Replaces the driver of a machine by one that publishes any record, with any MAC addresses. */
function lie(world: Segment, { daemon, linkAddress }: SegmentMachine, fixed = {}): void {
  daemon?.addresses[Symbol.dispose]()
  const macs = [routerMac, ...world.machines.map(({ mac }) => mac)]
  daemon?.clock.every(300, () => {
    const record: AddressRecord = {
      state: pick(claimStates, world.random),
      sinceMs: world.random.below(2) * 10 ** 13,
      macs,
      linkAddress,
      responder: pick(macs, world.random),
      ...fixed,
    }
    for (const address of [floating, '192.0.2.254']) {
      daemon.discovery.publish(`address/${address}`, toJson(record))
    }
  })
}

async function withHostile() {
  const world = new Segment(3, firstSeed)
  const [hostile, holder, next] = ranked(world) as [SegmentMachine, SegmentMachine, SegmentMachine]
  await world.run(2000)
  return { world, hostile, holder, next, Constraints: [`node.id!=${hostile.id}`] }
}

describe('a hostile worker', () => {
  test('that is no candidate neither takes, moves nor delays the address', async () => {
    const { world, hostile, holder, next, Constraints } = await withHostile()
    lie(world, hostile)
    world.setAddress({ Constraints })
    await world.run(2000)
    for (let second = 0; second < 20; second++) {
      assert.equal(await world.run(1000), 0)
      const { Status, Holders } = world.reportOf(next)
      assert.deepEqual([Status, Holders], ['held', [holder.name]])
    }
    holder.powerOff()
    assertAtMost(await world.run(10_000), 2500)
    assert.deepEqual([world.claims, next.forwardsTo], [[holder.name, next.name], null])
  })

  test('that is no candidate cannot pass the router off as itself', async () => {
    const { world, hostile, Constraints } = await withHostile()
    lie(world, hostile, { state: 'releasing' })
    world.isRouterAddress = true
    world.setAddress({ Constraints })
    await world.run(20_000)
    assert.deepEqual(world.claims, [])
  })

  test('that is no candidate cannot keep a holder on the address of a router', async () => {
    const { world, hostile, Constraints } = await withHostile()
    lie(world, hostile, { state: 'releasing' })
    world.setAddress({ Constraints })
    await world.run(5000)
    world.isRouterAddress = true
    await world.run(55_000)
    assert.deepEqual(ownersOf(world), [])
  })

  test('that is the first candidate cannot keep the address unheld, or take it by a record', async () => {
    const { world, hostile, holder, next } = await withHostile()
    const claim = { state: 'none', sinceMs: 0, macs: [hostile.mac] }
    lie(world, hostile, claim)
    await world.run(1000)
    world.setAddress({})
    assertAtMost(await world.run(6000), 4500)
    claim.state = 'holding'
    assert.equal(await world.run(20_000), 0)
    assert.deepEqual(ownersOf(world), [holder.name])
    assert.equal(world.reportOf(next).Status, 'conflict')
  })
})

const seeds = Number(process.env['MESH_SIM_ADDRESS_SEEDS'] ?? 4)

test('after any sequence of faults there is one holder, which the client and all nodes agree on', async () => {
  for (let seed = firstSeed; seed < firstSeed + seeds; seed++) {
    const { world } = await settled(2 + (seed % 3), seed)
    const { random, machines, cluster, network } = world
    const repair = (machine: SegmentMachine): void => {
      machine.setPlugged(true)
      machine.switch = 0
      machine.takePorts()
      if (machine.daemon === null) machine.start(random.below(3000))
      else machine.setIngress(true)
      cluster.setAvailability(machine.name, 'active')
    }
    const faults: readonly ((machine: SegmentMachine) => void)[] = [
      (it) => it.powerOff(),
      (it) => it.killDaemon(),
      (it) => it.setIngress(false),
      (it) => it.setPlugged(false),
      (it) => void (it.switch = 1),
      (it) => void (it.services = pick([[], ['web'], ['db']], random)),
      (it) => it.takePorts(pick([80, 443], random)),
      (it) => cluster.setAvailability(it.name, 'drain'),
      (it) => network.partition([it.id]),
      (it) => world.setAddress({ Move: { To: it.id, AtMs: 0 } }),
      () => network.heal(),
      repair,
      repair,
    ]
    for (let step = 0; step < 12; step++) {
      pick(faults, random)(pick([...world.owners, ...machines], random))
      world.notify()
      await world.run(random.below(pick([500, 6000], random)))
    }
    network.heal()
    machines.forEach(repair)
    world.setAddress({})
    await world.run(20_000)
    world.claims.length = 0
    assert.equal(await world.run(10_000), 0, `seed ${seed}`)
    assert.deepEqual([world.owners.length, world.claims], [1, []], `seed ${seed}`)
    for (const machine of machines) {
      const { Status, Holders } = world.reportOf(machine)
      assert.deepEqual([Status, Holders], ['held', ownersOf(world)], `seed ${seed}`)
      assert.equal(machine.forwardsTo, null, `seed ${seed}`)
    }
  }
})
