import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  aliasRules,
  exceptionsOf,
  planExceptions,
  translationsOf,
  type EdgeLocation,
} from '#node/edge-aliases/alias-rules.ts'

const address = '172.30.0.200'
const alias = { Network: 'proxy', Node: 'n1', Names: [], Addresses: [address], Ports: { web: 80 } }
const fixed = { alias, address, device: 'br0', subnet: '172.30.0.0/24' }
const edge: EdgeLocation = {
  entryPoints: [
    { Name: 'private', Protocol: 'tcp', Port: 9000, IsInternal: true },
    { Name: 'web', Protocol: 'tcp', Port: 8080 },
  ],
  isLocal: true,
  host: undefined,
  ingressUid: 999,
}

test("an alias's ports lead to where the edge listens", () => {
  const portsOf = (location: EdgeLocation, from = fixed) =>
    translationsOf(from, location).map(({ port, to }) => `${port} ${to.host} ${to.port}`)
  assert.deepEqual(portsOf(edge), [`80 ${address} 8080`, '9000 169.254.109.1 9000'])
  assert.deepEqual(portsOf({ ...edge, isLocal: false, host: '10.0.0.2' }), ['80 10.0.0.2 8080'])
  assert.deepEqual(portsOf(edge, { ...fixed, address: 'fd00::2' }), ['80 fd00::2 8080'])
})

test('only an ingress with its own user dials from an address, and the host sees only a fixed address', () => {
  const snatOf = (location: EdgeLocation, from = fixed) =>
    aliasRules([from], location)['ip mesh_alias']?.chains['postrouting']?.rules
  assert.deepEqual(snatOf(edge), [
    `meta skuid 999 ip daddr 172.30.0.0/24 snat to ${address}`,
    `meta skuid 999 oifname "lo" meta l4proto tcp ip daddr != 127.0.0.0/8 snat to ${address}`,
  ])
  assert.deepEqual(snatOf({ ...edge, ingressUid: undefined }), [])
  assert.deepEqual(snatOf(edge, { ...fixed, address: '172.30.0.2' }), [
    'meta skuid 999 ip daddr 172.30.0.0/24 snat to 172.30.0.2',
  ])
})

test("the host's firewall admits only the alias's bridge, and keeps the operator's rules", () => {
  const [input = assert.fail()] = exceptionsOf('ip', [fixed], edge)
  const added = planExceptions(input, '')
  assert.deepEqual(
    added.map((rule) => / -i br0 .* --dport (\d+)/.exec(rule)?.[1]),
    ['8080', '9000'],
  )
  const withVerb = (verb: string) => added.map((rule) => rule.replace('-I', verb))
  const listing = ['-A INPUT -i br0 -j ACCEPT', ...withVerb('-A')].join('\n')
  assert.deepEqual(planExceptions(input, listing), [])
  assert.deepEqual(planExceptions({ ...input, matches: [] }, listing), withVerb('-D'))
})

test("the host's own connections pass the engine's rule against direct access to a container", () => {
  const rules = aliasRules([fixed], edge)['ip mesh_alias']?.chains['output']?.rules
  assert.deepEqual(
    rules?.map((rule) => rule.split(' dnat to ')[1]),
    ['127.0.0.1:8080', '169.254.109.1:9000'],
  )

  const [, raw] = exceptionsOf('ip6', [{ ...fixed, address: 'fd00::2' }], edge)
  assert.deepEqual(raw?.matches, ['-d fd00::2/128 -i lo'])
})
