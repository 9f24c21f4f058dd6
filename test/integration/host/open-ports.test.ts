import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { test } from 'node:test'
import { probeHalfOpen } from '#node/agent/port-probe.ts'
import { readOpenPorts, readTaskPorts, readTaskSockets } from '#node/network/tasks/task-sockets.ts'

for (const [options, isOpen] of [
  [{ host: '0.0.0.0' }, true],
  [{ host: '::' }, true],
  [{ host: '127.0.0.1' }, true],
  [{ host: '::ffff:127.0.0.1' }, true],
  [{ host: '127.0.0.2' }, false],
  [{ host: '::', ipv6Only: true }, false],
] as const) {
  test(`a listener with ${JSON.stringify(options)} is ${isOpen ? 'open' : 'closed'} at 127.0.0.1`, async () => {
    await using server = createServer().listen({ ...options, port: 0 })
    await once(server, 'listening')
    const { port } = server.address() as AddressInfo

    const ports = await readOpenPorts(process.pid, '127.0.0.1')
    assert.equal(ports?.has(port), isOpen)
  })
}

const tcp = (host: string, port: number) => createServer().listen({ host, port })

test('netlink and proc agree on the TCP and UDP ports that other containers reach', async () => {
  await using any = tcp('::', 7001)
  await using ipv4 = tcp('0.0.0.0', 7002)
  await using local = tcp('127.0.0.1', 7003)
  await using ephemeral = tcp('0.0.0.0', 0)
  await using udp = createSocket('udp4').bind(7004)
  await Promise.all([any, ipv4, local, ephemeral, udp].map((it) => once(it, 'listening')))

  assert.deepEqual(await readTaskPorts(process.pid, '127.0.0.1'), [7001, 7002, 7004])
  assert.deepEqual((await readTaskSockets(process.pid, '127.0.0.1'))?.ports, [7001, 7002, 7004])
  assert.equal(await readTaskPorts(process.pid, '192.0.2.1'), null)
})

test('the ports of a process with another address are unknown', async () => {
  assert.equal(await readOpenPorts(process.pid, '192.0.2.1'), null)
})

test('a half-open probe finds a listener, and leaves its first connection to a client', async () => {
  const server = createServer().listen({ host: '127.0.0.1', port: 0 })
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  const accepted = once(server, 'connection') as Promise<[Socket]>

  for (let time = 0; time < 5; time++) assert.equal(await probeHalfOpen(`127.0.0.1:${port}`), true)
  const client = connect(port, '127.0.0.1')
  const [[first]] = await Promise.all([accepted, once(client, 'connect')])
  const ports = [first.remotePort, client.localPort]
  for (const socket of [first, client]) socket.destroy()
  await once(server.close(), 'close')

  assert.equal(ports[0], ports[1])
  assert.equal(await probeHalfOpen(`127.0.0.1:${port}`), false)
})
