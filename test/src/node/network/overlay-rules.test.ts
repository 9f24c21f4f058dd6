import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Firewall } from '#node/network/firewall.ts'
import { nftScript, type Ruleset } from '#node/network/nft-script.ts'
import { overlayRules, virtualIpsOf } from '#node/network/overlay-rules.ts'
import { StaleFlows } from '#node/network/stale-flows.ts'
import type { EndpointState, NetworkEndpoint } from '#wire/tables/network-table.ts'
import { silentLog } from '#mesh/base/log.ts'
import { eventually } from '#test/support/eventually.ts'
import { endpoint, network, peer, self } from './test-network.ts'

const rulesOf = (...endpoints: NetworkEndpoint[]): Ruleset =>
  overlayRules({
    self,
    networks: [network({ endpoints })],
    members: [],
    nameServers: [],
  })
const linesOf = (from: Ruleset, to: Ruleset): string[] =>
  nftScript(from, to).split('\n').slice(0, -1)

test("with mesh.prefer=local, a VIP leads to this node's ready tasks while it has any", () => {
  const services = network().services.map((service) => ({ ...service, prefersLocal: true }))
  const targetsWith = (state: EndpointState): unknown => {
    const endpoints = [endpoint(3, state), endpoint(4, 'ready', peer)]
    const networks = [network({ services, endpoints })]
    const rules = overlayRules({ self, networks, members: [], nameServers: [] })
    return rules['ip mesh']?.chains['vip_10_0_1_2']?.rules.join().match(/10\.0\.1\.\d/g)
  }
  assert.deepEqual(targetsWith('ready'), ['10.0.1.3'])
  for (const state of ['starting', 'draining', 'down'] as const) {
    assert.deepEqual(targetsWith(state), ['10.0.1.4'], state)
  }
})

const rulesAt = (state: EndpointState) =>
  rulesOf(endpoint(3, state, peer))['ip mesh']?.chains['vip_10_0_1_2']?.rules

test('a VIP drops new connections while its only task is on a silent node', () => {
  assert.deepEqual([rulesAt('silent'), rulesAt('down')], [['drop'], undefined])
})

test('a VIP balances over ready tasks, and only on its own bridge', () => {
  const rules = rulesOf(
    endpoint(3, 'ready'),
    endpoint(4, 'starting', peer),
    endpoint(5, 'draining'),
    endpoint(6, 'down'),
    endpoint(7, 'ready', peer),
  )
  assert.deepEqual(rules['ip mesh']?.chains['vip_10_0_1_2']?.rules, [
    'dnat to numgen inc mod 2 map { 0 : 10.0.1.3, 1 : 10.0.1.7 }',
  ])
  assert.deepEqual(rules['ip mesh']?.sets['vips']?.elements, [
    '"mb-aaaaaaaaaaaa" . 10.0.1.2 : goto vip_10_0_1_2',
  ])
  // The replies of a draining task must still be translated.
  assert.deepEqual(rules['bridge mesh']?.sets['backends']?.elements, ['10.0.1.3', '10.0.1.5'])
})

test('a frame from a TAP device may carry neither the gateway nor the broadcast address', () => {
  const hosts = '10.0.1.1-10.0.1.254'
  assert.deepEqual(rulesOf()['bridge mesh']?.chains['tap_10_0_1_0_24']?.rules, [
    `ip saddr ${hosts} ip saddr != 10.0.1.1 ip daddr ${hosts} ip daddr != 10.0.1.1 accept`,
    'ether type arp accept',
    'drop',
  ])
})

test('a DNS query must come from the subnet of its bridge', () => {
  const { chains = {} } = rulesOf()['ip mesh'] ?? {}
  assert.match(chains['input']?.rules[0] ?? '', /dport 7953 goto dns_clients$/)
  assert.deepEqual(chains['dns_clients']?.rules, [
    'iifname "mb-aaaaaaaaaaaa" ip saddr 10.0.1.0/24 accept',
    'drop',
  ])
})

test('a change of one service touches only its chain, and no change is an empty script', () => {
  const before = rulesOf(endpoint(3, 'ready', peer))
  assert.deepEqual(linesOf(before, rulesOf(endpoint(3, 'ready', peer))), [])
  assert.deepEqual(linesOf(before, rulesOf(endpoint(4, 'ready', peer))), [
    'flush chain ip mesh vip_10_0_1_2',
    'add rule ip mesh vip_10_0_1_2 dnat to numgen inc mod 1 map { 0 : 10.0.1.4 }',
  ])
  assert.deepEqual(linesOf(before, rulesOf()), [
    'delete element ip mesh vips { "mb-aaaaaaaaaaaa" . 10.0.1.2 }',
    'flush chain ip mesh vip_10_0_1_2',
    'delete chain ip mesh vip_10_0_1_2',
  ])
})

test('the firewall replaces its tables after a failed change and after a flush', async () => {
  const scripts: string[] = []
  let failures = 0
  const firewall = new Firewall((_program, _args, input) => {
    if (input !== undefined) scripts.push(input.split('\n', 2).join('; '))
    return Promise.resolve({ output: '', error: failures-- > 0 ? 'nft: no such chain' : null })
  })
  const replacement = 'add table ip mesh; delete table ip mesh'
  assert.equal(await firewall.apply(rulesOf()), true)
  assert.equal(await firewall.apply(rulesOf()), false)
  assert.deepEqual(scripts.splice(0), [replacement])

  failures = 1
  assert.equal(await firewall.apply(rulesOf(endpoint(3, 'ready'))), true)
  assert.deepEqual(scripts.splice(0).slice(1), [replacement])

  assert.equal(firewall.verify(), false)
  failures = 1
  await assert.rejects(firewall.apply(rulesOf()), /no such chain/)
  assert.deepEqual(scripts, [replacement])
})

const flow = (to: string, replier: string): string =>
  `udp 17 29 src=10.0.1.9 dst=${to} sport=1 dport=53 [UNREPLIED] src=${replier} dst=10.0.1.9\n`

const vipsOf = (...endpoints: NetworkEndpoint[]) => virtualIpsOf([network({ endpoints })])

test('flows are deleted for tasks that are down or gone, and not for draining ones', async () => {
  const deleted: string[] = []
  const output =
    flow('10.0.1.2', '10.0.1.3') + flow('10.0.1.2', '10.0.1.2') + flow('10.0.1.8', '10.0.1.8')
  const flows = new StaleFlows((_program, args) => {
    if (args[0] === '-D') deleted.push(args.at(-1) ?? '')
    return Promise.resolve({ output, error: null })
  }, silentLog)
  flows.update(vipsOf(endpoint(3, 'ready'), endpoint(4, 'ready'), endpoint(5, 'ready')))
  const vips = vipsOf(endpoint(3, 'draining'), endpoint(4, 'down'))
  flows.update(vips)
  await eventually(() => assert.deepEqual(deleted, ['10.0.1.4', '10.0.1.5']))
  // A flow that began while the rules were missing was not translated.
  await flows.sweep(vips)
  await eventually(() => assert.deepEqual(deleted.slice(2), ['10.0.1.2']))
})
