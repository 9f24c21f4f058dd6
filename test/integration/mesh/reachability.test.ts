import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { isFault } from '../../../mesh/base/mesh-error.ts'
import {
  probePort,
  probeTcpConnect,
  startReachabilityResponder,
  type PortAddress,
} from '../../../mesh/transport/control/reachability.ts'

const host = '127.0.39.1'
const nonce = '0123456789abcdef0123456789abcdef'
const doors: readonly PortAddress[] = [
  { protocol: 'tcp', address: `${host}:2377` },
  { protocol: 'tcp', address: `${host}:7946` },
  { protocol: 'udp', address: `${host}:7946` },
]
const options = { host, tcpPorts: [2377, 7946], udpPort: 7946, nonce }

test('open doors answer with the nonce, and are free again afterwards', async () => {
  for (let round = 0; round < 2; round++) {
    await using _ = await startReachabilityResponder(options)
    for (const door of doors) assert.equal(await probePort(door, nonce), null, door.protocol)
    assert.equal(await probeTcpConnect(`${host}:2377`), null)
  }
  assert.equal(await probePort(doors[0] as PortAddress, nonce), 'ECONNREFUSED')
  assert.equal(await probeTcpConnect(`${host}:2377`), 'ECONNREFUSED')
})

test('a port that somebody else answers on is not the newcomer', async () => {
  await using _ = await startReachabilityResponder(options)
  const other = 'f'.repeat(32)
  assert.equal(await probePort(doors[0] as PortAddress, other), 'another program uses the port')
  assert.equal(await probePort(doors[2] as PortAddress, other), 'no response')
})

test('a program that says nothing is not the newcomer either', async () => {
  const server = createServer((socket) => socket.on('error', () => {})).listen(2377, host)
  await once(server, 'listening')
  try {
    assert.equal(await probePort(doors[0] as PortAddress, nonce), 'no response')
    await assert.rejects(startReachabilityResponder(options), (error) => {
      return isFault(error, 'transport/cannot-listen') && error.fault['port'] === 2377
    })
  } finally {
    server.close()
  }
})

test('an address that is none is told as such', async () => {
  assert.equal(await probePort({ protocol: 'udp', address: 'nonsense' }, nonce), 'not an address')
  assert.equal(await probeTcpConnect(''), 'not an address')
})
