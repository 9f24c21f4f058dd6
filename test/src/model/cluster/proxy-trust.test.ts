import assert from 'node:assert/strict'
import { test } from 'node:test'
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import { parseIpv4Blocks } from '#mesh/base/ipv4.ts'
import { narrowTrust, trustWarnings, withTrustedBridges } from '#model/cluster/proxy-trust.ts'

const sources = {
  subnets: parseIpv4Blocks(['10.232.0.0/24', '10.232.1.0/24', '172.18.0.0/20']),
  peers: parseIpv4Blocks(['10.1.0.2']),
  localSubnets: parseIpv4Blocks(['10.1.0.0/24', '172.18.0.0/20']),
}
const addresses = {
  proxy: '10.1.0.9',
  peer: '10.1.0.2',
  tunnel: '10.232.0.5',
  task: '10.232.1.5',
  beyond: '10.232.2.0',
  bridged: '172.18.1.2',
  v6: 'fd00::1',
}

function trustedBy(...trust: string[]): string {
  const ranges = narrowTrust(trust, sources).flatMap((text) => parseIpRange(text) ?? [])
  return Object.entries(addresses)
    .flatMap(([name, address]) => (isInRanges(address, ranges) ? name : []))
    .join(' ')
}

test('a wider range leaves out the subnets of containers, and the other nodes', () => {
  assert.equal(trustedBy('10.0.0.0/8', '172.16.0.0/12', 'fd00::/8'), 'proxy beyond v6')
  assert.equal(trustedBy('0.0.0.0/0'), 'proxy beyond')
  assert.equal(trustedBy('::ffff:0:0/96'), 'proxy beyond')
  assert.equal(trustedBy('10.232.0.0/23'), '')
})

test('a subnet or an address that is named exactly is trusted', () => {
  assert.equal(trustedBy('10.0.0.0/8', '10.232.0.0/24'), 'proxy tunnel beyond')
  assert.equal(trustedBy('10.232.1.5', '172.18.1.0/24', '10.1.0.2'), 'peer task bridged')
  assert.equal(trustedBy('10.1.0.0/24'), 'proxy peer')
})

test('warns of what is left out, and of a range that has the nodes', () => {
  assert.match(
    trustWarnings(['10.0.0.0/8', '10.232.0.0/24'], sources).join('\n'),
    /^the trusted range 10.0.0.0\/8 leaves out 10.232.1.0\/24, 10.1.0.2\/32, [^\n]*$/,
  )
  assert.match(trustWarnings(['10.1.0.0/24'], sources).join(), /includes the nodes/)
  assert.deepEqual(trustWarnings(['10.1.0.9', '10.232.0.0/24', '::1'], sources), [])
})

test("loopback is trusted only if a bridge's gateway was", () => {
  const bridges = [{ Subnet: '172.18.0.0/16', Gateway: '172.18.0.1' }]
  assert.deepEqual(withTrustedBridges(['172.18.0.1'], bridges), ['172.18.0.1', '127.0.0.1', '::1'])
  assert.deepEqual(withTrustedBridges(['172.18.0.7'], bridges), ['172.18.0.7'])
})
