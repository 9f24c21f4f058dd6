import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { test } from 'node:test'
import { TLSSocket } from 'node:tls'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { serverFirstDelayMs } from '#ingress/entry-point/entry-connection.ts'
import { readDynamicFile } from '#model/edge/read/traefik/dynamic-file.ts'
import { waitFor } from '#test/support/eventually.ts'
import { closeReason, readAll, roundTrip, UdpClient } from '../test-tasks.ts'
import { waitForTunnels } from '../two-nodes.ts'
import { EntryFixture, labelOf } from './entry-fixture.ts'
import { hostRoute, tcpRoute } from './entry-table.ts'
import { testCertificate, testCredentials } from './test-certificate.ts'

const credentials = testCredentials(testCertificate('edge', 'a.test'))
const taskCertificate = testCertificate('task', 'app', 'app.internal')

/** Answers one request with its head as the body. */
function reflectHead(socket: Socket): void {
  socket.once('data', (head: Buffer) => {
    socket.end(`HTTP/1.1 200 OK\r\nContent-Length: ${head.length}\r\n\r\n${String(head)}`)
  })
}

async function get(socket: Socket): Promise<string> {
  socket.write('GET / HTTP/1.1\r\nHost: a.test\r\nConnection: close\r\n\r\n')
  return String(await readAll(socket))
}

test('serves HTTP and HTTPS on one port, and passes other names through', async (t) => {
  const edge = await EntryFixture.open(t)
  edge.setCredentials(credentials)
  await edge.route({
    http: [hostRoute('a.test', 'web'), hostRoute('a.test', 'web', false)],
    tcp: [tcpRoute('*', 'passthrough', 'own')],
    tasks: {
      web: await edge.tasks.serve(reflectHead),
      own: await edge.tlsTask(taskCertificate, (socket) => socket.pipe(socket)),
    },
  })
  assert.match(await get(edge.plain()), /x-forwarded-proto: http\r/i)
  assert.match(await get(await edge.tls('a.test')), /x-forwarded-proto: https\r/i)
  await assert.rejects(edge.tls('a.test', { ALPNProtocols: ['ftp'] }), /no application protocol/)
  const passed = await edge.tls('b.test', { ALPNProtocols: ['acme-tls/1'] })
  assert.equal(labelOf(passed), 'task')
  assert.equal(await roundTrip(passed, 'end to end'), 'end to end')
})

test('a plain HostSNI(*) route takes the port from HTTP routes, without waiting', async (t) => {
  const edge = await EntryFixture.open(t, { clock: new FakeClock() })
  await edge.route({
    http: [hostRoute('a.test', 'web', false)],
    tcp: [tcpRoute('*', 'none', 'smtp')],
    tasks: { smtp: await edge.tasks.named('220 ready') },
  })
  assert.equal(String(await readAll(edge.plain())), '220 ready')
  assert.equal(await get(edge.plain()), '220 ready')
})

test('beside TLS routes, a silent client takes the plain route after a delay', async (t) => {
  const clock = new FakeClock()
  const edge = await EntryFixture.open(t, { clock })
  edge.setCredentials(credentials)
  await edge.route({
    tcp: [tcpRoute('*', 'none', 'plain'), tcpRoute('a.test', 'terminate', 'secure')],
    tasks: { plain: await edge.tasks.named('plain'), secure: await edge.tasks.named('secure') },
  })
  const silent = readAll(edge.plain())
  assert.equal(await roundTrip(edge.plain(), 'hello'), 'plain')
  assert.equal(String(await readAll(await edge.tls('a.test'))), 'secure')
  clock.advance(serverFirstDelayMs)
  assert.equal(String(await silent), 'plain')
})

test('applies allow lists to the address in a PROXY header', async (t) => {
  const edge = await EntryFixture.open(t)
  edge.setCredentials(credentials)
  const allowLists = [['10.0.0.0/8'], ['10.1.0.0/16', '192.0.2.1']]
  await edge.route({
    tcp: [
      { ...tcpRoute('*', 'none', 'task'), allowLists },
      { ...tcpRoute('a.test', 'terminate', 'task'), allowLists },
    ],
    tasks: { task: await edge.tasks.echo() },
    options: { trust: ['127.0.0.0/8'] },
  })
  const from = async (source: string): Promise<Socket> => {
    const socket = edge.plain()
    await new Promise((done) => socket.write(`PROXY TCP4 ${source} 10.0.0.1 999 443\r\n`, done))
    return socket
  }
  assert.equal(await roundTrip(await from('10.1.2.3'), 'plain'), 'plain')
  const secure = await edge.tls('a.test', { socket: await from('10.1.2.3') })
  assert.equal(await roundTrip(secure, 'secure'), 'secure')
  for (const source of ['10.2.0.1', '192.0.2.1']) {
    await assert.rejects(roundTrip(await from(source), 'plain'))
    await assert.rejects(edge.tls('a.test', { socket: await from(source) }))
  }
})

test('routes PostgreSQL clients by SNI after their SSLRequest', async (t) => {
  const edge = await EntryFixture.open(t)
  const sslRequest = Buffer.from('0000000804d2162f', 'hex')
  const own = await edge.tasks.serve((socket) => {
    socket.once('data', (request: Buffer) => {
      socket.write(request.equals(sslRequest) ? 'S' : 'N')
      const { chainPem: cert, keyPem: key } = taskCertificate
      const secure = new TLSSocket(socket, { isServer: true, cert, key }).on('error', () => {})
      secure.pipe(secure)
    })
  })
  edge.setCredentials(credentials)
  await edge.route({
    http: [hostRoute('a.test', 'web')],
    tcp: [
      tcpRoute('a.test', 'terminate', 'plain'),
      tcpRoute('b.test', 'passthrough', 'own'),
      tcpRoute('c.test', 'passthrough', 'plain'),
    ],
    tasks: { own, plain: await edge.tasks.echo() },
  })
  const query = async (name: string): Promise<unknown[]> => {
    const socket = edge.plain()
    socket.write(sslRequest)
    assert.equal(String(await once(socket, 'data')), 'S')
    const client = await edge.tls(name, { socket })
    return [labelOf(client), await roundTrip(client, 'query')]
  }
  assert.deepEqual(await query('a.test'), ['edge', 'query'])
  assert.deepEqual(await query('b.test'), ['task', 'query'])
  await assert.rejects(query('c.test'), { code: 'ECONNRESET' })
  await assert.rejects(query('d.test'), /unrecognized name/)
})

test('resets a client whose route has no upstream', async (t) => {
  const edge = await EntryFixture.open(t)
  await edge.route({ tcp: [tcpRoute('*', 'none', 'missing')], tasks: {} })
  assert.equal(await closeReason(edge.plain()), 'ECONNRESET')
})

test('routes the flows of a UDP entry point, and follows a change of the route', async (t) => {
  const edge = await EntryFixture.open(t)
  const one = await edge.tasks.datagramEcho('one')
  const two = await edge.tasks.datagramEcho('two')
  const to = { host: edge.node.address, port: edge.port }
  const client = new UdpClient(await edge.tasks.datagramSocket('127.0.0.1'), to)
  for (const upstream of ['one', 'two']) {
    const udp = [{ name: 'dns', entryPoints: ['main'], upstream }]
    await edge.route({ udp, tasks: { one: one.address, two: two.address } })
    assert.equal(await client.roundTrip(`to ${upstream}`), upstream)
  }
})

const caPem = taskCertificate.chainPem
for (const [title, verification, failure] of [
  ['without verification', undefined, null],
  ['verified by the name of its service', { caPem }, null],
  ['verified by a configured name', { caPem, serverName: 'app.internal' }, null],
  ['with another name', { caPem, serverName: 'other' }, /hostname mismatch|not in the cert/],
  ['with an unknown issuer', {}, /self-signed/],
] as const) {
  test(`HTTPS to a task ${title}`, async (t) => {
    const edge = await EntryFixture.open(t)
    await edge.route({
      http: [hostRoute('a.test', 'app', false)],
      tasks: { app: await edge.tlsTask(taskCertificate, reflectHead) },
      upstream: { scheme: 'https', ...(verification && { verification }) },
    })
    assert.match(await get(edge.plain()), failure === null ? /^HTTP\/1.1 200/ : /^HTTP\/1.1 502/)
    if (failure !== null) assert.match(edge.node.warnings().join(), failure)
  })
}

test('HTTPS to a task on another node, with a large response', async (t) => {
  const edge = await EntryFixture.open(t)
  const remote = await EntryFixture.open(t)
  const body = 'x'.repeat(2_000_000)
  const app = await remote.tlsTask(taskCertificate, (socket) => {
    void once(socket, 'data').then(() => socket.end(`HTTP/1.1 200 OK\r\n\r\n${body}`))
  })
  edge.setCredentials(credentials)
  await remote.route({ tasks: { app }, peers: [edge.node.peer] })
  await edge.route({
    http: [hostRoute('a.test', 'app')],
    tasks: { app },
    taskNode: remote.node.id,
    upstream: { scheme: 'https', verification: { caPem } },
    peers: [remote.node.peer],
  })
  await waitForTunnels({ first: edge.node, second: remote.node })
  assert.ok((await get(await edge.tls('a.test'))).endsWith(`\r\n\r\n${body}`))
  remote.node.worker.receive({ kind: 'drain', task: 'app' })
  await waitFor('the task has no connection', () => remote.node.openConnections('app') === 0)
})

test('a proxy that is trusted only for HTTP headers cannot state a client by the PROXY protocol', async (t) => {
  const edge = await EntryFixture.open(t)
  const tcp = [{ ...tcpRoute('*', 'none', 'task'), allowLists: [['10.0.0.0/8']] }]
  const tasks = { task: await edge.tasks.echo() }
  const sendWith = async (trust: string[], proxyProtocolTrust: string[]) => {
    await edge.route({ tcp, tasks, options: { trust, proxyProtocolTrust } })
    const socket = edge.plain()
    socket.write('PROXY TCP4 10.1.2.3 10.0.0.1 999 443\r\n')
    return roundTrip(socket, 'plain')
  }
  await assert.rejects(sendWith(['127.0.0.0/8'], []))
  assert.equal(await sendWith([], ['127.0.0.0/8']), 'plain')
})

test('alpnProtocols decides the protocol of a TCP route and of an HTTPS route', async (t) => {
  const edge = await EntryFixture.open(t)
  edge.setCredentials(credentials)
  const { tlsOptions, warnings } = readDynamicFile({
    tls: { options: { plain: { alpnProtocols: ['mqtt', 'http/1.1', 'acme-tls/1'] } } },
  })
  assert.deepEqual(warnings, [])
  await edge.route({
    tlsOptions: [...tlsOptions.values()],
    http: [{ ...hostRoute('a.test', 'web'), tlsOptions: 'plain' }, hostRoute('b.test', 'web')],
    tcp: [{ ...tcpRoute('tcp.test', 'terminate', 'web'), tlsOptions: 'plain' }],
    tasks: { web: await edge.tasks.serve(reflectHead) },
  })
  const protocolOf = async (name: string, ...ALPNProtocols: string[]) =>
    (await edge.tls(name, { ALPNProtocols })).alpnProtocol

  assert.equal(await protocolOf('tcp.test', 'h2', 'http/1.1'), 'http/1.1')
  assert.equal(await protocolOf('tcp.test', 'http/1.1', 'mqtt'), 'mqtt')
  assert.equal(await protocolOf('a.test', 'mqtt', 'h2', 'http/1.1'), 'http/1.1')
  assert.equal(await protocolOf('b.test', 'h2', 'http/1.1'), 'h2')
  await assert.rejects(protocolOf('tcp.test', 'h2'), /no application protocol/)
  assert.match(await get(await edge.tls('a.test')), /200 OK/)
})
