import assert from 'node:assert/strict'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { ClientError } from '#clients/api-client/client-error.ts'
import { parseDaemonAddress } from '#clients/api-client/daemon-address.ts'
import { MeshClient } from '#clients/api-client/mesh-client.ts'
import { startApi } from '#test/support/api-server.ts'

test("parses unix, tcp and ssh addresses in Docker's syntax", () => {
  assert.deepEqual(parseDaemonAddress('unix:///run/x.sock'), { kind: 'unix', path: '/run/x.sock' })
  assert.deepEqual(parseDaemonAddress('tcp://10.0.0.1:2375'), {
    kind: 'tcp',
    host: '10.0.0.1',
    port: 2375,
  })
  assert.deepEqual(parseDaemonAddress('tcp://[::1]:1'), { kind: 'tcp', host: '::1', port: 1 })
  assert.deepEqual(parseDaemonAddress('tcp://a'), { kind: 'tcp', host: 'a', port: 2377 })
  assert.deepEqual(parseDaemonAddress('ssh://me@a:2222/x.sock'), {
    kind: 'ssh',
    destination: 'me@a',
    port: 2222,
    path: '/x.sock',
  })
  assert.deepEqual(parseDaemonAddress('ssh://a'), {
    kind: 'ssh',
    destination: 'a',
    path: '/run/meshd.sock',
  })
  for (const bad of ['', 'unix://', 'tcp://', 'tcp://x:0', 'tcp://x:99999', 'ssh://-x', 'x:1']) {
    assert.equal(parseDaemonAddress(bad), null, bad)
  }
})

test('an error response keeps its status, code and message', async () => {
  await using server = await startApi()
  using client = new MeshClient({ kind: 'unix', path: server.socketPath })
  await assert.rejects(client.call('GET /services/{}', 'no/such'), (error) => {
    assert.ok(error instanceof ClientError && error.fault.kind === 'refused')
    assert.equal(error.fault.status, 404)
    assert.equal(error.fault.code, 'api/not-found')
    assert.equal(error.fault.what, 'service no/such not found')
    return true
  })
})

test('reports a server that does not respond with JSON as unreachable', async () => {
  const server = createServer((_req, res) => res.end('<html>'))
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  await using cleanup = new AsyncDisposableStack()
  cleanup.defer(() => new Promise((resolve) => server.close(() => resolve())))
  cleanup.defer(() => server.closeAllConnections())
  const { port } = server.address() as AddressInfo
  using client = new MeshClient({ kind: 'tcp', host: '127.0.0.1', port })
  await assert.rejects(client.call('GET /info'), (error) => {
    assert.ok(error instanceof ClientError && error.fault.kind === 'unreachable')
    assert.match(error.fault.reason, /probably not meshd/)
    return true
  })
})
