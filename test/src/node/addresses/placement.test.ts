import assert from 'node:assert/strict'
import { test } from 'node:test'
import { closedPortsOn, placeAddress, type HostLinks } from '#node/addresses/placement.ts'

const link = (index: number, name: string, hasCarrier = true) => {
  return { index, name, hasCarrier, mac: `02:00:00:00:00:0${index}` }
}
const own = (index: number, cidr: string, isLeased = false) => {
  const [address = '', prefixLength] = cidr.split('/')
  return { link: index, address, prefixLength: Number(prefixLength), isLeased }
}

const host: HostLinks = {
  links: [link(2, 'eth0', false), link(3, 'br-lan'), link(4, 'docker0'), link(5, 'veth0a1b2c3')],
  addresses: [
    own(2, '10.0.0.2/24'),
    own(2, '10.1.0.2/24'),
    own(3, '10.0.0.3/24'),
    own(3, 'fd00::3/64'),
    own(4, '172.17.0.1/16'),
    own(9, '10.8.0.1/24'),
  ],
  routers: ['10.0.0.1'],
}

test('an address goes to an Ethernet interface of its subnet, preferably one with a carrier', () => {
  const cases = {
    '10.0.0.50': 'br-lan',
    'fd00::ffff:ffff:ffff:ffff': 'br-lan',
    '10.1.0.50': 'no-carrier',
    '10.0.0.1': 'router',
    '10.0.0.2': 'own',
    '10.0.0.0': 'no-subnet',
    '10.0.0.255': 'no-subnet',
    'fd00::': 'no-subnet',
    '172.17.0.50': 'no-subnet',
    '10.8.0.50': 'no-subnet',
  }
  for (const [address, expected] of Object.entries(cases)) {
    const placement = placeAddress(address, host)
    assert.equal(placement.problem ?? placement.link?.name, expected, address)
  }
  assert.deepEqual(placeAddress('10.0.0.50', host).macs, ['02:00:00:00:00:03', '02:00:00:00:00:02'])
})

test('a leased address keeps its interface, and is no subnet of its own', () => {
  const leased = [own(2, '10.0.0.50/32', true), own(3, '10.9.0.50/32', true)]
  const holder = { ...host, addresses: [...host.addresses, ...leased] }
  const { link: found, leasedOn, problem } = placeAddress('10.0.0.50', holder)
  assert.deepEqual([found?.name, leasedOn, problem], ['eth0', 2, 'no-carrier'])
  assert.equal(placeAddress('10.9.0.50', holder).problem, 'no-subnet')
})

test('a port is closed if it fails on the wildcard, or on both the loopback and the interface', () => {
  const failures = {
    80: ['::'],
    81: ['0.0.0.0'],
    82: ['127.0.0.1', '10.0.0.1'],
    83: ['127.0.0.1'],
    84: ['10.0.0.1', '10.0.0.50'],
  }
  const states = Object.entries(failures).flatMap(([port, hosts]) =>
    hosts.map((host) => ({ protocol: 'udp', host, port: Number(port), state: 'taken' }) as const),
  )
  const open = { protocol: 'tcp', host: '::', port: 80, state: 'bound' } as const
  const link = { index: 2, name: 'eth0', mac: '', hasCarrier: true, subnet: '' }
  const closedOn = (address: string) => closedPortsOn({ ...link, address }, [open, ...states])
  assert.deepEqual(closedOn('10.0.0.1'), ['80/udp', '81/udp', '82/udp'])
  assert.deepEqual(closedOn('fd00::1'), ['80/udp'])
})
