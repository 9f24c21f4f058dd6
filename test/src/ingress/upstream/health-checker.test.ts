import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { test } from 'node:test'
import { sendOnSocket } from '#ingress/http/h1/socket-client.ts'
import { HealthChecker } from '#ingress/upstream/health-checker.ts'
import { currentBootId } from '#platform/kernel/address-holder.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import type { EdgeUpstreamConfig } from '#wire/tables/route-table.ts'
import { eventually } from '#test/support/eventually.ts'

test('a health check takes the responses that a request takes', async (t) => {
  let lengths = [0, 1]
  const server = createServer((socket) => {
    const fields = lengths.map((length) => `Content-Length: ${length}\r\n`).join('')
    socket.on('error', () => {}).resume()
    socket.end(`HTTP/1.1 200 OK\nX-A : b\r\n c\r\n${fields}\r\n`)
  })
  await once(server.listen(0, '127.0.0.1').unref(), 'listening')
  const changes: (string | null)[] = []
  const checker = new HealthChecker({
    clock: systemClock,
    send: sendOnSocket,
    onChanged: (_, failure) => changes.push(failure),
  })
  t.after(() => checker.stop())
  const request = { isTls: false, method: 'GET', path: '/', headers: {}, status: 0 }
  const healthCheck = { intervalMs: 20, unhealthyIntervalMs: 20, timeoutMs: 60_000, request }
  const { port: targetPort } = server.address() as AddressInfo
  const endpoints = [{ task: 'nas', server: { host: '127.0.0.1' }, targetPort }]
  checker.setUpstreams([{ healthCheck, endpoints } as unknown as EdgeUpstreamConfig])
  await eventually(() => assert.match(changes.join(), /invalid Content-Length/))
  lengths = [0, 0]
  await eventually(() => assert.equal(changes[1], null))
})

test('a health check avoids a name of the loopback if requests do', async (t) => {
  const server = createServer((socket) => {
    socket.on('error', () => {}).resume()
    socket.end('HTTP/1.1 204 No Content\r\n\r\n')
  })
  await once(server.listen(0, '127.0.0.1').unref(), 'listening')
  const { port: targetPort } = server.address() as AddressInfo
  const checker = new HealthChecker({ clock: systemClock, send: sendOnSocket, onChanged() {} })
  t.after(() => checker.stop())

  const tcp = { intervalMs: 60_000, unhealthyIntervalMs: 60_000, timeoutMs: 60_000 }
  const request = { isTls: false, method: 'GET', path: '/', headers: {}, status: 0 }
  for (const healthCheck of [tcp, { ...tcp, request }]) {
    const check = (avoidsLoopback: boolean): void => {
      const endpoints = [{ task: 'own', server: { host: 'localhost', avoidsLoopback }, targetPort }]
      checker.setUpstreams([{ healthCheck, endpoints } as unknown as EdgeUpstreamConfig])
    }
    check(true)
    await eventually(() => assert.match(checker.failures.get('own') ?? '', /the host's loopback/))
    check(false)
    await eventually(() => assert.equal(checker.failures.size, 0))
  }
})

test(
  'a container is checked at the address that requests dial',
  { skip: process.platform !== 'linux' },
  async (t) => {
    const server = createServer((socket) => {
      socket.on('error', () => {}).resume()
      socket.end('HTTP/1.1 404 Not Found\r\n\r\n')
    })
    await once(server.listen(0, '127.0.0.1').unref(), 'listening')
    const { port: targetPort } = server.address() as AddressInfo
    const checker = new HealthChecker({ clock: systemClock, send: sendOnSocket, onChanged() {} })
    t.after(() => checker.stop())

    const request = { isTls: false, method: 'GET', path: '/', headers: {}, status: 0 }
    const healthCheck = { intervalMs: 20, unhealthyIntervalMs: 20, timeoutMs: 60_000, request }
    const endpoints = [{ task: 'app', targetPort, network: '127.0.0.1 172.18.0.3' }]
    const holder = { bootId: currentBootId ?? assert.fail(), pid: process.pid, links: [] }
    const targets = { [targetPort]: `127.0.0.1:${targetPort}` }
    checker.setUpstreams(
      [{ healthCheck, endpoints } as unknown as EdgeUpstreamConfig],
      [{ task: 'app', generation: 0, draining: false, targets, holder }],
    )
    await eventually(() => assert.deepEqual([...checker.failures.values()], ['status 404']))
  },
)
