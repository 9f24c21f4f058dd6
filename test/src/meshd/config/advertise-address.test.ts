import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { silentLog } from '#mesh/base/log.ts'
import {
  chooseAdvertiseAddress,
  chooseSecondaryAddress,
  hostNetwork,
  watchAdvertiseAddress,
  type AddressInputs,
  type HostNetwork,
} from '#meshd/config/advertise-address.ts'
import { hostAddressesOf, parseShortLived } from '#meshd/config/host-addresses.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'

const original = '10.0.0.2'
const renumbered = '10.0.0.9'
const peer = '10.0.0.1'
const outer = '203.0.113.5'

const subnetOf = (address: string): string => address.replace(/\d+$/, '')

/** Fakes a machine with /24 networks. The address `outer` has the default route. */
const fakeNetwork = (addresses: readonly string[]): HostNetwork => ({
  has: (address) => Promise.resolve([...addresses, '127.0.0.1'].includes(address)),
  sourceFor: (target) =>
    Promise.resolve(
      [...addresses, '127.0.0.1'].find((address) => subnetOf(address) === subnetOf(target)) ??
        (addresses.includes(outer) ? outer : null),
    ),
  addresses: () => addresses,
  events: () => null,
})

const fresh: AddressInputs = { configured: null, preferred: null, current: null, peers: [] }
const member: AddressInputs = {
  configured: null,
  preferred: original,
  current: original,
  peers: [peer],
}
const onLoopback = { preferred: '127.0.0.1', current: '127.0.0.1' }

const cases: readonly [string, AddressInputs, string[], string][] = [
  ['a new cluster takes the default route', fresh, [original, outer], outer],
  ['a new cluster without a default route takes an interface', fresh, [original], original],
  ['a new cluster without an interface takes loopback', fresh, [], '127.0.0.1'],
  [
    'a joining node takes the route to the manager',
    { ...fresh, peers: [peer] },
    [outer, original],
    original,
  ],
  ['a member keeps its address', member, [outer, renumbered, original], original],
  ['the only member keeps its address', { ...member, peers: [] }, [outer, original], original],
  ['a renumbered member takes the route to a member', member, [outer, renumbered], renumbered],
  ['a member without a network keeps its address', member, [], original],
  ['a member ignores an address that reaches no member', member, ['172.16.0.1'], original],
  ['a member returns to its address', { ...member, current: outer }, [outer, original], original],
  ['a member leaves loopback', { ...member, ...onLoopback }, [original], original],
  ['a node that is alone leaves loopback', { ...fresh, ...onLoopback }, [original], original],
  ['a cluster on loopback stays there', { ...fresh, peers: ['127.0.0.2'] }, [outer], '127.0.0.1'],
  ['a configured address may be behind NAT', { ...member, configured: outer }, [original], outer],
]
for (const [name, inputs, addresses, expected] of cases) {
  test(`advertise address: ${name}`, async () => {
    assert.equal(await chooseAdvertiseAddress(inputs, fakeNetwork(addresses)), expected)
  })
}

test('a member refuses a configured loopback address', async () => {
  const inputs = { ...member, configured: '127.0.0.1' }
  await assert.rejects(
    chooseAdvertiseAddress(inputs, fakeNetwork([original])),
    /other nodes cannot reach/,
  )
})

test('a running node follows a lasting change of its address and ignores a brief one', async () => {
  const clock = new FakeClock()
  const addresses = [outer, original]
  const changes: string[] = []
  const stop = watchAdvertiseAddress({
    inputs: () => ({ ...member, current: changes.at(-1) ?? original }),
    onChange: (address) => changes.push(address),
    network: fakeNetwork(addresses),
    clock,
    log: silentLog,
  })
  for (const address of [
    original,
    outer,
    original,
    renumbered,
    renumbered,
    renumbered,
    original,
    original,
  ]) {
    addresses[1] = address
    clock.advance(2000)
    await setImmediate()
  }
  stop()
  assert.deepEqual(changes, [renumbered, original])
})

test("hostNetwork distinguishes this machine's addresses from others", async () => {
  assert.equal(await hostNetwork.has('127.0.0.1'), true)
  assert.equal(await hostNetwork.has('192.0.2.99'), false)
  assert.equal(await hostNetwork.sourceFor('127.0.0.1'), '127.0.0.1')
})

const choose = (addresses: string[], peers: string[] = []) =>
  chooseAdvertiseAddress(
    { ...fresh, peers },
    {
      ...fakeNetwork(addresses),
      sourceFor: (target) => Promise.resolve(target.includes(':') ? 'fd00::2' : null),
    },
  )

test('IPv6 is advertised only by a machine without IPv4, or towards an IPv6 member', async () => {
  assert.equal(await choose(['fd00:1::7', 'fd00::2']), 'fd00::2')
  assert.equal(await choose([original]), original)
  assert.equal(await choose([original], ['fd00::1']), 'fd00::2')
})

test('temporary and deprecated IPv6 addresses are no candidates', () => {
  const rows = { '01': '80', '02': '01', '03': '20' }
  const table = Object.entries(rows)
    .map(([last, flags]) => `20010db8${'0'.repeat(22)}${last} 02 40 00 ${flags}     eth0\n`)
    .join('')
  const eth0 = [1, 2, 3].map((last) => ({
    address: `2001:db8::${last}`,
    family: 'IPv6',
    internal: false,
  }))
  const found = hostAddressesOf({ eth0 }, () => parseShortLived(table))
  assert.deepEqual(
    found.map(({ address }) => address),
    ['2001:db8::1'],
  )
})

test('the secondary address is the source of a route to the members of the other family', async () => {
  const network = { ...fakeNetwork([original]), addresses: () => ['10.9.9.9'] }
  const choose = (...peers: string[]) =>
    chooseSecondaryAddress({ current: 'fd00::2', peers }, network)
  assert.equal(await choose('fd00::1', '198.51.100.1', peer), original)
  assert.equal(await choose('198.51.100.1'), null, 'a private network that leads to no member')
  assert.equal(await choose('fd00::1'), '10.9.9.9')
  assert.equal(await chooseSecondaryAddress({ current: '::1', peers: [peer] }, network), null)
})
