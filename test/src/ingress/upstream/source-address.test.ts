import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatIpv4 } from '#mesh/base/ipv4.ts'
import { SourcePolicy, withClientPort } from '#ingress/upstream/source-address.ts'

const policy = new SourcePolicy({ ports: [80], subnets: ['10.0.16.0/20', '172.18.0.0/20'] })

function sourceOf(client: string, targetPort = 80): string {
  const source = policy.sourceFor(targetPort, client)
  return source === undefined ? 'gateway' : formatIpv4(source.address)
}

test("dials from the client's address", () => {
  for (const client of ['203.0.113.9', '10.0.15.255', '10.0.32.0', '223.255.255.254']) {
    assert.equal(sourceOf(client), client)
  }
})

test('dials from the gateway if the reply would not pass through it', () => {
  const local = ['127.0.0.1', '0.0.0.0', '10.0.16.0', '10.0.31.255', '172.18.0.7']
  for (const client of [...local, '224.0.0.1', '255.255.255.255', '::1', '2001:db8::1', '']) {
    assert.equal(sourceOf(client), 'gateway', client)
  }
})

test('dials from the gateway on a port that hides addresses', () => {
  assert.equal(sourceOf('203.0.113.9', 81), 'gateway')
})

test("shares a UDP client's port only if it is an ephemeral one", () => {
  const ports = [53, 7946, 32_768, 65_535].map((port) => withClientPort({ address: 1 }, port).port)
  assert.deepEqual(ports, [undefined, undefined, 32_768, 65_535])
})
