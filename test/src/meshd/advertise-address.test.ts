import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { silentLog } from '../../../mesh/base/log.ts'
import {
  chooseAdvertiseAddress,
  hostNetwork,
  watchAdvertiseAddress,
  type AddressFacts,
  type HostNetwork,
} from '../../../src/meshd/advertise-address.ts'
import { FakeClock } from '../../support/fakes/fake-clock.ts'

const [own, renumbered, peer, outer] = ['10.0.0.2', '10.0.0.9', '10.0.0.1', '203.0.113.5']

const subnetOf = (address: string): string => address.replace(/\d+$/, '')

/** A machine with /24 networks; `outer` has the default route. */
const machine = (addresses: readonly string[]): HostNetwork => ({
  has: (address) => Promise.resolve([...addresses, '127.0.0.1'].includes(address)),
  sourceFor: (target) =>
    Promise.resolve(
      [...addresses, '127.0.0.1'].find((address) => subnetOf(address) === subnetOf(target)) ??
        (addresses.includes(outer) ? outer : null),
    ),
  addresses: () => addresses,
})

const fresh: AddressFacts = { configured: null, preferred: null, current: null, peers: [] }
const member: AddressFacts = { configured: null, preferred: own, current: own, peers: [peer] }
const onLoopback = { preferred: '127.0.0.1', current: '127.0.0.1' }

const cases: readonly [string, AddressFacts, string[], string][] = [
  ['a new cluster takes the default route', fresh, [own, outer], outer],
  ['without one, an interface', fresh, [own], own],
  ['without any, loopback', fresh, [], '127.0.0.1'],
  ['a joining node takes the route to the manager', { ...fresh, peers: [peer] }, [outer, own], own],
  ['a member keeps its address', member, [outer, renumbered, own], own],
  ['also when it is alone', { ...member, peers: [] }, [outer, own], own],
  ['a renumbered member takes the route to a member', member, [outer, renumbered], renumbered],
  ['a member without a network keeps its address', member, [], own],
  ['also with an address that reaches no member', member, ['172.16.0.1'], own],
  ['a member returns to its address', { ...member, current: outer }, [outer, own], own],
  ['a member leaves loopback', { ...member, ...onLoopback }, [own], own],
  ['a node that is alone leaves loopback', { ...fresh, ...onLoopback }, [own], own],
  ['a cluster on loopback stays there', { ...fresh, peers: ['127.0.0.2'] }, [outer], '127.0.0.1'],
  ['a configured address may be behind NAT', { ...member, configured: outer }, [own], outer],
]
for (const [name, facts, addresses, expected] of cases) {
  test(`advertise address: ${name}`, async () => {
    assert.equal(await chooseAdvertiseAddress(facts, machine(addresses)), expected)
  })
}

test('a member refuses a configured loopback address', async () => {
  const facts = { ...member, configured: '127.0.0.1' }
  await assert.rejects(chooseAdvertiseAddress(facts, machine([own])), /other nodes cannot reach/)
})

test('a running node follows a lasting change of its address, and no brief one', async () => {
  const clock = new FakeClock()
  const addresses = [outer, own]
  const changes: string[] = []
  const stop = watchAdvertiseAddress({
    facts: () => ({ ...member, current: changes.at(-1) ?? own }),
    onChange: (address) => changes.push(address),
    network: machine(addresses),
    clock,
    log: silentLog,
  })
  for (const address of [own, outer, own, renumbered, renumbered, renumbered, own, own]) {
    addresses[1] = address
    clock.advance(2000)
    await setImmediate()
  }
  stop()
  assert.deepEqual(changes, [renumbered, own])
})

test("the kernel tells this machine's addresses from others", async () => {
  assert.equal(await hostNetwork.has('127.0.0.1'), true)
  assert.equal(await hostNetwork.has('192.0.2.99'), false)
  assert.equal(await hostNetwork.sourceFor('127.0.0.1'), '127.0.0.1')
})
