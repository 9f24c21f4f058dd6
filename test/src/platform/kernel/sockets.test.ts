import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keepAliveFor, readAddress, writeAddress } from '#platform/kernel/sockets.ts'

test('IPv4 and IPv6 addresses round-trip through a sockaddr', () => {
  const memory = new Uint8Array(28)
  for (const [host, length] of [
    ['127.0.0.1', 16],
    ['255.254.0.9', 16],
    ['::', 28],
    ['::1', 28],
    ['2001:db8::8:0:1', 28],
    ['fe80:1:2:3:4:5:6:7', 28],
    ['::ffff:10.0.0.7', 28],
  ] as const) {
    assert.equal(writeAddress(memory, { host, port: 54_321 }), length)
    assert.deepEqual(readAddress(memory), { host, port: 54_321 })
  }
})

test('keepalive probes outlast an outage that begins just before the first, within the limits of Linux', () => {
  for (const seconds of [0.001, 1, 20, 300, 3600, 86_400, 40 * 86_400]) {
    const { idleSeconds, intervalSeconds, count } = keepAliveFor(seconds * 1000)
    assert.ok((count - 1) * intervalSeconds >= seconds, `${seconds} s`)
    assert.ok((count - 2) * intervalSeconds < seconds, `${seconds} s`)
    assert.ok(idleSeconds >= 1 && idleSeconds <= 15 && intervalSeconds <= 32_767 && count <= 127)
  }
})
