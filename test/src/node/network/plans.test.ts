import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { EngineNetwork } from '#node/containers/engine-networks.ts'
import { bridgeMac } from '#model/network.ts'
import {
  bridgedNetworks,
  bridgeNetworkOf,
  findClash,
  neededNetworks,
  outdatedNetworks,
} from '#node/network/engine-plan.ts'
import { planDnsAccess } from '#node/network/dns-access.ts'
import { isEngineLocal, localSubnetsOf } from '#node/network/host-support.ts'
import { incompleteNetworks, planLinks, tapsOfOthers } from '#node/network/link-plan.ts'
import { planRoutes, planVipRoutes } from '#node/network/route-plan.ts'
import type { HostLink } from '#platform/kernel/interfaces.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'
import { network, peer, self, table } from './test-network.ts'

const bridge = 'mb-aaaaaaaaaaaa'
const tap = 'mt-aaaaaaaaaaaa'
const local = (name: string, subnet: string): EngineNetwork => ({
  id: name,
  name,
  subnets: [subnet],
  device: `br-${name}`,
})
const bridgeOf = (overlay: OverlayNetwork): EngineNetwork => ({
  ...local(overlay.name, overlay.subnet),
  overlay: { ...bridgeNetworkOf(overlay, self), node: self },
})

test('the engine gets the range of its node, or else one without a free address', () => {
  const ranges = [
    { node: peer, range: '10.0.1.128/28' },
    { node: self, range: '10.0.1.144/28' },
  ]
  assert.equal(bridgeNetworkOf(network({ ranges }), self).range, '10.0.1.144/28')
  assert.equal(bridgeNetworkOf(network({ ranges: ranges.slice(0, 1) }), self).range, '10.0.1.1/32')
  const existing = [local('other', '10.9.0.0/24'), bridgeOf(network())]
  assert.deepEqual(outdatedNetworks(table(network()), existing), [])
  assert.deepEqual(outdatedNetworks(table(network({ ranges })), existing), existing.slice(1))
  assert.deepEqual(outdatedNetworks(table(), existing), existing.slice(1))
  assert.deepEqual(neededNetworks(table(network({ endpoints: [] }))), [])
  assert.equal(neededNetworks(table(network({ endpoints: [], ranges }))).length, 1)
})

test('a clash names the local network, and one with a removed overlay is transient', () => {
  assert.equal(findClash(network(), [local('other', '10.0.2.0/24')]), null)
  assert.match(findClash(network(), [local('front', '10.0.2.0/24')])?.reason ?? '', /same name/)
  const overlap = findClash(network(), [local('wide', '10.0.0.0/16')])
  assert.match(overlap?.reason ?? '', /overlaps the engine's local network wide/)
  assert.equal(overlap?.isTransient, false)
  assert.match(
    findClash(network(), [], ['10.0.1.1'])?.reason ?? '',
    /gateway 10.0.1.1 is an address/,
  )
  assert.equal(findClash(network(), [bridgeOf(network({ id: 'old' }))])?.isTransient, true)
})

test('a bridge keeps its isolation rules until the engine has removed it', () => {
  const old = bridgeOf(network({ id: 'old', isInternal: true }))
  const [only, ...others] = bridgedNetworks(table(network()), [old])
  assert.deepEqual([only?.id, only?.isInternal, only?.services, others], ['old', true, [], []])
})

const link = (name: string, fields: Partial<HostLink> = {}): HostLink => {
  return { name, isUp: true, usesArp: true, addresses: [], isHairpin: false, ...fields }
}

const wanted = [{ ...network(), vips: ['10.0.1.2'] }]

test('links are planned from what exists, and foreign devices are left alone', () => {
  const others = [link('mt-bbbbbbbbbbbb'), link('mt-vpn'), link('veth9', { master: 'docker0' })]
  assert.deepEqual(
    planLinks(wanted, [link(bridge), link('veth1', { master: bridge }), ...others]),
    [
      'link delete mt-bbbbbbbbbbbb',
      `link set ${bridge} address ${bridgeMac}`,
      `tuntap add dev ${tap} mode tap user 0 multi_queue vnet_hdr`,
      `link set ${tap} master ${bridge} arp off up`,
      `link set ${tap} type bridge_slave hairpin on`,
      'link set veth1 type bridge_slave hairpin on',
      `link set veth1 alias ${bridge}`,
    ],
  )
  const complete = [
    link(bridge, { mac: bridgeMac }),
    link(tap, { master: bridge, usesArp: false, isHairpin: true }),
  ]
  assert.deepEqual(planLinks(wanted, complete), [])
})

test('a network is incomplete until its bridge and its TAP device are set up', () => {
  const ownBridge = link(bridge, { mac: bridgeMac })
  const ownTap = link(tap, { master: bridge, usesArp: false, isHairpin: true })
  for (const links of [[], [ownBridge], [link(bridge), ownTap], [ownBridge, link(tap)]]) {
    assert.deepEqual(incompleteNetworks(wanted, links), wanted)
  }
  const newPort = link('veth1', { master: bridge })
  assert.deepEqual(incompleteNetworks(wanted, [ownBridge, ownTap, newPort]), [])
})

test('a deleted bridge is restored only for its containers, and removed after them', () => {
  assert.deepEqual(planLinks(wanted, [link(tap), link('veth9')]), [])
  const commands = planLinks(wanted, [link(tap), link('veth1', { alias: bridge }), link('veth9')])
  assert.equal(commands[0], `link add ${bridge} type bridge`)
  assert.deepEqual(
    commands.filter((command) => command.includes(' master ')),
    [`link set ${tap} master ${bridge} arp off up`, `link set veth1 master ${bridge}`],
  )
  const restored = link(bridge, { alias: 'restored-by-meshd' })
  assert.deepEqual(planLinks([], [restored, link('veth1', { master: bridge })]), [])
  assert.deepEqual(planLinks([], [restored]), [`link delete ${bridge}`])
  assert.deepEqual(planLinks([], [link(bridge)]), [])
})

const selectors = [
  'from all fwmark 0x1000/0x1000',
  'from all fwmark 0x6d iif lo',
  'from 10.0.1.1 to 10.0.1.0/24',
  `from all to 10.0.1.0/24 iif ${bridge}`,
  `from all to 10.0.1.0/24 iif ${tap}`,
]
const rulesAt = (preference: number): string[] =>
  selectors.map((selector) => `pref ${preference} ${selector} lookup 7947`)
const lastRule = 'pref 32800 from all lookup 7947'
const routed = {
  links: [link(bridge, { addresses: ['10.0.1.1'] })],
  listing: [
    '0:\tfrom all lookup local',
    ...[...rulesAt(78), lastRule].map((rule) => rule.replace(/^pref (\d+) /, '$1:\t')),
    'broadcast 192.168.1.255 dev eth0 proto kernel scope link src 192.168.1.5',
    `10.0.1.0/24 dev ${bridge} proto kernel scope link`,
    `10.0.1.2 dev ${tap} proto kernel scope link\n`,
  ].join('\n'),
}

test('a bridge gets its routes in a table of their own, and only then its address', () => {
  assert.deepEqual(planRoutes(wanted, { links: [link(bridge)], listing: '' }), [
    `route replace 10.0.1.0/24 dev ${bridge} table 7947 protocol kernel`,
    `route replace 10.0.1.2 dev ${tap} table 7947 protocol kernel`,
    ...[...rulesAt(78), lastRule].map((rule) => `rule add ${rule} protocol kernel`),
    `address add 10.0.1.1/24 dev ${bridge} scope link noprefixroute`,
  ])
  assert.deepEqual(planRoutes(wanted, routed), [])
})

test("a bridge's routes leave the host's tables, and its rules go with the last network", () => {
  const listing = `${routed.listing}broadcast 10.0.1.255 dev ${bridge} proto kernel scope link\n`
  assert.deepEqual(planRoutes(wanted, { ...routed, listing }), [
    `route delete broadcast 10.0.1.255 dev ${bridge} table local`,
  ])
  const detached = routed.listing
    .replaceAll(/iif m\S+/g, '$& [detached]')
    .replaceAll(/^10\..*/gm, '')
  assert.deepEqual(
    planRoutes([], { links: [], listing: detached }),
    [...rulesAt(78), lastRule].map((rule) => `rule delete ${rule}`),
  )
})

const beside = (preference: number): string[] =>
  planRoutes(wanted, {
    ...routed,
    listing: `${preference}:\tnot from all fwmark 0xca6c lookup 51820\n${routed.listing}`,
  })

test("the rules move ahead of another program's, unless that leaves no room", () => {
  assert.deepEqual(beside(77), [
    ...rulesAt(76).map((rule) => `rule add ${rule} protocol kernel`),
    ...rulesAt(78).map((rule) => `rule delete ${rule}`),
  ])
  assert.deepEqual([beside(79), beside(10)], [[], []])
})

test("local subnets leave out overlay networks and default routes, and show the engine's place", () => {
  const networks = [local('a', '172.18.0.0/16'), local('v6', 'fd00::/64'), bridgeOf(network())]
  const routes = [
    { device: 'eth0', destination: '0.0.0.0/0' },
    { device: 'eth0', destination: '192.168.1.0/24' },
    { device: bridge, destination: '10.0.1.0/24' },
    { device: tap, destination: '10.0.1.2/32' },
  ]
  assert.deepEqual(localSubnetsOf(networks, routes, ['192.168.1.1', '10.0.0.2']), [
    '10.0.0.2/32',
    '172.18.0.0/16',
    '192.168.1.0/24',
  ])
  const vpnHosts = Array.from({ length: 300 }, (_, at) => `100.64.${at >> 8}.${at & 255}`)
  const limited = localSubnetsOf(networks, routes, vpnHosts)
  assert.deepEqual([limited.length, limited.at(-1)], [256, '192.168.1.0/24'])
  assert.equal(isEngineLocal(networks, routes), false)
  assert.equal(isEngineLocal(networks, [{ device: 'br-a', destination: '172.18.0.0/16' }]), true)
})

test('DNS gets an iptables rule only behind a firewall, and only while there are networks', () => {
  const open = '-P INPUT ACCEPT\n'
  assert.deepEqual(planDnsAccess(open, true), [])
  const added = planDnsAccess('-P INPUT DROP\n', true)
  assert.equal(added[0], '-I INPUT -i mb-+ -p udp -m udp --dport 7953 -j ACCEPT')
  assert.deepEqual(planDnsAccess(`${open}-A INPUT -j ufw-before-input\n`, true), added)
  const listing = `-P INPUT DROP\n${added.join('\n').replaceAll('-I ', '-A ')}\n`
  assert.deepEqual(planDnsAccess(listing, true), [])
  assert.deepEqual(
    planDnsAccess(listing, false),
    added.map((rule) => rule.replace('-I', '-D')),
  )
})

test("a TAP device of another user or of none is given to the ingress's user", () => {
  const links = [undefined, 0, 60_800, 999].map((owner, at) =>
    link(`mt-${String(at).repeat(12)}`, { owner }),
  )
  assert.deepEqual(
    tapsOfOthers([...links, link('tap0')], 999),
    links.slice(0, 3).map(({ name }) => name),
  )
})

test('the routes of changed VIPs need no listing, and those of a changed network do', () => {
  const next = [{ ...network(), vips: ['10.0.1.3'] }]
  assert.deepEqual(planVipRoutes(next, wanted), [
    `route replace 10.0.1.3 dev ${tap} table 7947 protocol kernel`,
    `route delete 10.0.1.2 dev ${tap} table 7947`,
  ])
  assert.deepEqual(planVipRoutes(wanted, wanted), [])
  assert.equal(planVipRoutes([], wanted), null)
  assert.equal(planVipRoutes([{ ...network({ gateway: '10.0.1.9' }), vips: [] }], wanted), null)
})

test('a deleted task bridge gets its MAC address, its gateway and its containers back', () => {
  const bridges = [{ device: 'br-1', gateway: '172.18.0.1', prefixLength: 16 }]
  const plan = (...links: HostLink[]) => planLinks([], links, 0, bridges)
  const address = '02:42:00:00:00:01'
  const intact = link('br-1', { mac: address, addresses: ['172.18.0.1'] })
  const alias = `br-1/${address}`
  assert.deepEqual(plan(intact, link('veth1', { master: 'br-1' })), [
    `link set veth1 alias ${alias}`,
  ])
  assert.deepEqual(plan(intact, link('veth1', { master: 'br-1', alias })), [])
  assert.deepEqual(plan(link('veth1', { alias }), link('veth9')), [
    `link add br-1 address ${address} type bridge`,
    'link set br-1 alias restored-by-meshd',
    'address add 172.18.0.1/16 broadcast + dev br-1',
    'link set br-1 up',
    'link set veth1 master br-1',
  ])
  assert.deepEqual(plan(link('veth9')), [])
  assert.deepEqual(plan({ ...intact, alias: 'restored-by-meshd' }), [], 'its network needs it')
})
