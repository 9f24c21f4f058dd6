import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:net'
import { test } from 'node:test'
import { Worker } from 'node:worker_threads'
import { isFault } from '#mesh/base/mesh-error.ts'
import {
  probePort,
  probeTcpConnect,
  startReachabilityResponder,
  type PortAddress,
} from '#mesh/transport/control/reachability.ts'

const host = '127.0.39.1'
const nonce = '0123456789abcdef0123456789abcdef'
const ports: readonly PortAddress[] = [
  { protocol: 'tcp', address: `${host}:2377` },
  { protocol: 'tcp', address: `${host}:7946` },
  { protocol: 'udp', address: `${host}:7946` },
]
const options = { host, tcpPorts: [2377, 7946], udpPort: 7946, nonce }

test('the responder replies with the nonce on each port, and releases the ports', async () => {
  for (let round = 0; round < 2; round++) {
    await using _ = await startReachabilityResponder(options)
    for (const port of ports) assert.equal(await probePort(port, nonce), null, port.protocol)
    assert.equal(await probeTcpConnect(`${host}:2377`), null)
  }
  assert.equal(await probePort(ports[0] as PortAddress, nonce), 'ECONNREFUSED')
  assert.equal(await probeTcpConnect(`${host}:2377`), 'ECONNREFUSED')
})

test('a connection that is reset at once counts as accepted', async () => {
  const resets = new Int32Array(new SharedArrayBuffer(4))
  const server = `
    const { parentPort, workerData } = require('node:worker_threads')
    const onReset = () => (Atomics.store(workerData, 0, 1), Atomics.notify(workerData, 0))
    require('node:net')
      .createServer((socket) => socket.once('close', onReset).resetAndDestroy())
      .listen(2378, '${host}', () => parentPort.postMessage('listening'))`
  await using worker = new Worker(server, { eval: true, workerData: resets })
  await once(worker, 'message')

  // This thread stands still from its connect(2) until the reset, as on a busy machine.
  const probe = probeTcpConnect(`${host}:2378`)
  process.nextTick(() => Atomics.wait(resets, 0, 0, 10_000))
  assert.equal(await probe, null)
})

test('a probe fails if the port replies with another nonce', async () => {
  await using _ = await startReachabilityResponder(options)
  const other = 'f'.repeat(32)
  assert.equal(await probePort(ports[0] as PortAddress, other), 'another program uses the port')
  assert.equal(await probePort(ports[2] as PortAddress, other), 'no response')
})

test('a probe fails if a silent program holds the port, and the responder cannot bind it', async () => {
  const server = createServer((socket) => socket.on('error', () => {})).listen(2377, host)
  await once(server, 'listening')
  try {
    assert.equal(await probePort(ports[0] as PortAddress, nonce), 'no response')
    await assert.rejects(startReachabilityResponder(options), (error) => {
      return isFault(error, 'transport/cannot-listen') && error.fault['port'] === 2377
    })
  } finally {
    server.close()
  }
})

test('a probe reports a malformed address', async () => {
  assert.equal(await probePort({ protocol: 'udp', address: 'nonsense' }, nonce), 'not an address')
  assert.equal(await probeTcpConnect(''), 'not an address')
})
