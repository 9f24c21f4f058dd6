import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatHostPort, parseHostPort, plainHost } from '#mesh/base/host-port.ts'

test('parses and formats names, IPv4 and bracketed IPv6 with a port', () => {
  assert.deepEqual(parseHostPort('[fd00::1]:80'), { host: 'fd00::1', port: 80 })
  for (const text of ['node-1:2377', '10.0.0.1:0', '[::1]:65535']) {
    assert.equal(formatHostPort(parseHostPort(text) ?? assert.fail(text)), text)
  }
})

test('rejects an address without a host or a valid port', () => {
  for (const text of ['', 'host', ':80', 'host:', 'host:65536', 'host:-1', '::1:80']) {
    assert.equal(parseHostPort(text), null, text)
  }
})

test('unmaps IPv4-mapped addresses only', () => {
  const hosts = ['::ffff:10.0.0.1', '::ffff:1', '10.0.0.1', undefined]
  assert.deepEqual(hosts.map(plainHost), ['10.0.0.1', '::ffff:1', '10.0.0.1', ''])
})
