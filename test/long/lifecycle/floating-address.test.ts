// What docs/operate/lost-machine.md promises, for IPv4 and IPv6, with a client on the segment.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import type { DoctorReport } from '#model/diagnosis/report.ts'
import {
  AddressLan,
  addressesAt,
  clientAddresses,
  floatingAddresses,
  ip,
} from '#test/support/addresses/address-lan.ts'
import type { ClientResult } from '#test/support/addresses/address-lan.ts'
import { runProgram, sleep, waitUntilUp } from '#test/support/daemon.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { lines, ok } from '#test/support/meshctl.ts'
import { namespacesUnavailable } from '#test/support/namespaces.ts'

const udpPort = 5353
const udpEcho = `
const socket = require('node:dgram').createSocket('udp4')
socket.on('message', (bytes, { address, port }) => socket.send(bytes, port, address))
socket.bind(Number(process.env.PORT), process.env.HOST)`

/** Sends one datagram to the address in its argument, from a socket that takes replies only from there. */
const udpClient = `
const host = process.argv[1]
const socket = require('node:dgram').createSocket(host.includes(':') ? 'udp6' : 'udp4')
socket.on('message', () => process.exit(0)).connect(${udpPort}, host, () => socket.send('ping'))
setTimeout(() => process.exit(1), 3000)`

/** Takes the TCP and the UDP port in its argument on all addresses, until its input ends. */
const otherProgram = `
const port = Number(process.argv[1])
require('node:net').createServer().listen(port, () =>
  require('node:dgram').createSocket('udp6').bind(port, () => console.log('ready')))
process.stdin.on('end', () => process.exit()).resume()`

/** Some connections are open at every moment of a handover. */
const overlapping = { periodMs: 100, holdMs: 300 }

function assertGaps({ gapsMs }: ClientResult, limitMs: number): void {
  assert.ok(Math.max(...gapsMs) <= limitMs, `no service for ${gapsMs.join(' and ')} ms`)
}

describe('a floating address on two nodes', { skip: namespacesUnavailable('nft') ?? false }, () => {
  let world: AddressLan
  const inHost = (number: number, ...command: string[]): [string, string[]] => {
    const [file = '', ...args] = [...world.host(number).prefix, ...command]
    return [file, args]
  }
  const findingsOf = async (number: number): Promise<string[]> => {
    const { stdout } = await world.node(number).meshctl('doctor', '--format', 'json')
    return (JSON.parse(stdout) as DoctorReport).Findings.flatMap(({ Check, Severity, Problem }) =>
      Check === 'addresses' ? `${Severity}: ${Problem}` : [],
    )
  }
  const macOf = (number: number): string =>
    /ether (\S+)/.exec(ip(world.host(number).name, 'link', 'show', 'eth0'))?.[1] ?? assert.fail()
  const restart = async (number: number, flags: string[] = []): Promise<void> => {
    await world.node(number).exited()
    world.node(number).start(undefined, flags)
    await waitUntilUp(world.node(number))
    await world.waitForCandidates(2)
    await world.waitForTasks(2)
  }

  before(async () => {
    world = await AddressLan.start(2)
    for (const address of floatingAddresses) await ok(world.node(1), 'address', 'add', address)
  })
  after(() => world[Symbol.asyncDispose]())

  test("refuses a node's own address, the router's, and one of no subnet", async () => {
    ip(world.host(1).name, 'route', 'add', 'default', 'via', addressesAt(254)[0])
    ip(world.host(2).name, 'route', 'add', 'default', 'via', addressesAt(254)[0])
    const cases = [
      [addressesAt(2)[0], /is the address of node n2/],
      [addressesAt(2)[1], /n2 has it as an address of its own/],
      [addressesAt(254)[0], /n1 uses it as its router/],
      [addressesAt(255)[0], /n1 has no Ethernet interface in a subnet/],
      ['2001:db8::50', /n1 has no Ethernet interface in a subnet/],
    ] as const
    for (const [address, reason] of cases) {
      const { code, stderr } = await world.node(1).meshctl('address', 'add', address)
      assert.equal(code, 4, address)
      assert.match(stderr, reason)
    }
    assert.deepEqual(await lines(world.node(1), 'address', 'ls', '-q'), floatingAddresses)
    assert.deepEqual(await findingsOf(1), [])
  })

  test('serves a UDP port right after each move', async () => {
    const flags = ['--name', 'echo', '--publish', `${udpPort}:${udpPort}/udp`]
    await ok(world.node(1), 'service', 'create', ...flags, 'node', process.execPath, '-e', udpEcho)
    for (const number of [1, 2]) {
      await world.moveTo(number)
      for (const address of floatingAddresses) {
        const client = inHost(3, process.execPath, '-e', udpClient, address)
        assert.equal((await runProgram(...client)).code, 0, address)
      }
    }
    await ok(world.node(1), 'service', 'rm', 'echo')
  })

  test('leaves a node on which another program has a port, and fails no connection', async (t) => {
    const other = spawn(...inHost(2, process.execPath, '-e', otherProgram, '7000'))
    t.after(() => other.stdin.end())
    await once(other.stdout, 'data')
    const ports = ['--publish', '7000:80', '--publish', '7000:80/udp']
    const moved = await world.underLoad(async () => {
      await ok(world.node(1), 'service', 'create', '-d', '--name', 'late', ...ports, 'meshd/whoami')
      await world.waitForOwner(1)
    }, overlapping)
    assert.deepEqual(moved.errors, [])
    for (const address of floatingAddresses) {
      const { stderr } = await world.node(1).meshctl('address', 'move', address, 'n2')
      assert.match(stderr, /n2 cannot open ports 7000\S* and 7000\S*, so n1 would take/)
    }
    assert.match((await findingsOf(1)).join(), /^warning: .*n2 cannot open ports/)
    await ok(world.node(1), 'service', 'rm', 'late')
    await world.moveTo(2)
  })

  test('a drain fails no connection', async () => {
    const drained = await world.underLoad(async () => {
      await ok(world.node(1), 'node', 'update', '--availability', 'drain', 'n2')
      await world.waitForOwner(1)
    }, overlapping)
    assert.deepEqual(drained.errors, [])
    assert.match((await findingsOf(1))[0] ?? '', /^warning: no node can take .*: n2 is drained$/)
    const last = await world
      .node(1)
      .meshctl('node', 'update', '-d', '--availability', 'drain', 'n1')
    assert.match(last.stderr, /^warning: no node can hold floating address .*: n1 is drained/)
    await ok(world.node(1), 'node', 'update', '--availability', 'active', 'n1')
    await ok(world.node(1), 'node', 'update', '--availability', 'active', 'n2')
    await world.moveTo(1)
    await eventually(() =>
      assert.doesNotMatch(String(execFileSync(...inHost(1, 'nft', 'list', 'tables'))), /handover/),
    )
  })

  test('a stop of the only manager fails no connection', async () => {
    await world.waitForTasks(2)
    const stopped = await world.underLoad(() => world.node(1).stop(), overlapping)
    assert.deepEqual(stopped.errors, [])
    assert.deepEqual(
      floatingAddresses.flatMap((address) => world.ownersOf(address)),
      [2, 2],
    )
    await restart(1)
  })

  test('a restart, and an upgrade that replaces the ingress, move nothing and fail no connection', async () => {
    await world.moveTo(2)
    const logLength = world.node(1).log().length
    const restarted = await world.underLoad(async () => {
      for (const flags of [[], ['--ingress-engine', 'epoll']]) {
        process.kill(world.node(2).pid, 'SIGUSR2')
        await restart(2, flags)
        await sleep(4000)
      }
    }, overlapping)
    assert.deepEqual(restarted.errors, [])
    assert.match(world.node(2).log(), /the running ingress .*; replacing it/)
    assert.doesNotMatch(world.node(1).log().slice(logLength), /this node holds the address/)
  })

  test('a power cut of the only manager costs at most 4 s, and is an event when it is back', async () => {
    await world.moveTo(1)
    const sinceSeconds = String(Math.ceil(Date.now() / 1000))
    await sleep(1000)
    const cut = await world.underLoad(async () => {
      await world.powerOff(1)
      await world.waitForOwner(2)
    })
    assertGaps(cut, 4000)
    await world.powerOn(1)
    await world.waitForCandidates(2)
    await world.waitForTasks(2)
    const range = ['--since', sinceSeconds, '--until', '0s', '--filter', 'type=address']
    await eventually(async () => {
      const format = '{{index .Actor.Attributes "holder.new"}}'
      assert.deepEqual(await lines(world.node(1), 'events', ...range, '--format', format), [
        'n2',
        'n2',
      ])
    })
    assert.deepEqual(
      floatingAddresses.flatMap((address) => world.ownersOf(address)),
      [2, 2],
    )
  })

  test('after a split there is one holder within 5 s, and the client is served', async () => {
    const ownerCounts = () => floatingAddresses.map((it) => world.ownersOf(it).length).join()
    const setIsolated = (mode: 'on' | 'off'): void => {
      for (const port of ['port2', 'port3']) {
        ip(world.lan.wire.name, 'link', 'set', port, 'type', 'bridge_slave', 'isolated', mode)
      }
    }
    setIsolated('on')
    await waitFor('both nodes hold the addresses', () => ownerCounts() === '2,2')
    await sleep(12_000)
    const healed = await world.underLoad(async () => {
      setIsolated('off')
      await waitFor('one node holds each address', () => ownerCounts() === '1,1', 5000)
    })
    assertGaps(healed, 2000)
    await eventually(async () => assert.deepEqual(await findingsOf(1), []))
  })

  test('a hung ingress loses the address before its daemon kills it', async () => {
    await world.moveTo(2)
    const dataDir = join(world.node(2).options.dir, 'data')
    const logLength = world.node(2).log().length
    const hung = await world.underLoad(async () => {
      process.kill(
        Number.parseInt(readFileSync(join(dataDir, 'ingress.pid'), 'utf8'), 10),
        'SIGSTOP',
      )
      await waitFor('n1 has the addresses', () =>
        floatingAddresses.every((address) => world.ownersOf(address).includes(1)),
      )
      assert.doesNotMatch(world.node(2).log().slice(logLength), /the ingress is hung/)
    })
    assertGaps(hung, 7000)
    await world.waitForOwner(1)
    await world.waitForTasks(2)
  })

  test('with daemon and ingress killed, it serves within 10 s, and is gone within 35 s', async () => {
    await world.moveTo(2)
    const killed = await world.underLoad(async () => {
      const deadline = sleep(35_000).then(() => assert.fail('the address is still there'))
      deadline.catch(() => {})
      await world.node(2).killNode()
      await eventually(async () =>
        assert.match((await findingsOf(1)).join(), /^error: .*n1 holds it, but n2 also responds/),
      )
      // The dead node's kernel still responds to a client that resolves the address anew.
      const client = world.host(3).name
      const deadMac = macOf(2)
      for (const address of [...floatingAddresses, ...floatingAddresses, ...floatingAddresses]) {
        ip(client, 'neigh', 'flush', 'to', address)
        await world.request(address).catch(() => {})
        await sleep(300)
        assert.ok(!ip(client, 'neigh', 'show', 'to', address).includes(deadMac), address)
      }
      await Promise.race([deadline, world.waitForOwner(1)])
    })
    assertGaps(killed, 10_000)
    await restart(2)
  })

  test('a node that leaves keeps no address, and neither does any after `address rm`', async () => {
    await world.moveTo(2)
    const left = await world.underLoad(() => ok(world.node(2), 'swarm', 'leave'), overlapping)
    assert.deepEqual(left.errors, [])
    assert.deepEqual(
      floatingAddresses.flatMap((address) => world.ownersOf(address)),
      [1, 1],
    )
    await ok(world.node(1), 'address', 'rm', ...floatingAddresses)
    const isGone = () => floatingAddresses.every((address) => world.ownersOf(address).length === 0)
    await waitFor('the addresses are removed', isGone, 5000)
  })
})

test(
  'a holder that is removed by force costs at most 2.5 s',
  { skip: namespacesUnavailable('nft') ?? false },
  async () => {
    await using world = await AddressLan.start(2)
    for (const address of floatingAddresses) await ok(world.node(1), 'address', 'add', address)
    await world.moveTo(2)
    const removed = await world.underLoad(async () => {
      await ok(world.node(1), 'node', 'rm', '--force', 'n2')
      await world.waitForOwner(1)
    })
    assertGaps(removed, 2500)
  },
)

describe(
  'a floating address on two nodes that talk over a second network',
  { skip: namespacesUnavailable('nft') ?? false },
  () => {
    let world: AddressLan
    const routeToPeers = (type: 'unicast' | 'blackhole'): void => {
      for (const number of [1, 2]) {
        const route = [
          type,
          addressesAt(3 - number)[0],
          ...(type === 'unicast' ? ['dev', 'eth1'] : []),
        ]
        ip(world.host(number).name, 'route', 'replace', ...route)
      }
    }
    const ownerCounts = () => floatingAddresses.map((it) => world.ownersOf(it).length).join()

    before(async () => {
      world = await AddressLan.start(2, ['--constraint', 'node.hostname==n1'])
      const first = world.host(1).name
      const second = world.host(2).name
      ip(first, 'link', 'add', 'eth1', 'type', 'veth', 'peer', 'name', 'eth1', 'netns', second)
      for (const name of [first, second]) {
        ip(name, 'link', 'set', 'eth1', 'up')
        ip(name, 'route', 'add', 'default', 'via', clientAddresses[0])
      }
      routeToPeers('unicast')
      for (const address of floatingAddresses) await ok(world.node(1), 'address', 'add', address)
      await world.moveTo(2)
    })
    after(() => world[Symbol.asyncDispose]())

    test('leaves a holder whose switch port stops forwarding within 5 s, and does not return', async () => {
      const cut = await world.underLoad(async () => {
        // Until n1 has probed the new holder once, it trusts an announcement for 11 s. No command shows that probe.
        await sleep(3000)
        world.lan.setSilent(2, true)
        await waitFor('n1 has the addresses too', () => ownerCounts() === '2,2')
      })
      assertGaps(cut, 5000)
      await eventually(async () => {
        const reasons = await lines(world.node(1), 'address', 'ls', '--format', '{{.Reason}}')
        assert.equal(reasons.length, floatingAddresses.length)
        for (const reason of reasons) {
          assert.match(reason, /^n1 holds it, but so does n2, which is cut/)
        }
      })
      const healed = await world.underLoad(async () => {
        world.lan.setSilent(2, false)
        await world.waitForOwner(1)
      })
      assert.deepEqual(healed.errors, [])
    })

    test('leaves a holder that reaches no task, which does not take it back', async () => {
      await world.moveTo(2)
      const cut = await world.underLoad(async () => {
        routeToPeers('blackhole')
        await world.waitForOwner(1)
      })
      assertGaps(cut, 10_000)
      assert.deepEqual((await world.underLoad(() => sleep(8000))).errors, [])
      await world.waitForOwner(1)
    })
  },
)
