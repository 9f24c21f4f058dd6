import assert from 'node:assert/strict'
import { once } from 'node:events'
import type { Socket } from 'node:net'
import { test, type TestContext } from 'node:test'
import { ConnectionRoutes } from '#ingress/entry-point/connection-routes.ts'
import { bindAddressesOf } from '#ingress/listener/bind-address.ts'
import { currentAddresses } from '#ingress/listener/private-addresses.ts'
import type { HttpRoute } from '#model/edge/route-model.ts'
import type { IngressOptions } from '#model/labels/ingress-options.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { eventually } from '#test/support/eventually.ts'
import { EntryFixture } from './entry-fixture.ts'
import { entryTable, hostRoute, tcpRoute } from './entry-table.ts'

const privateHost = '127.0.0.1'

/** Builds a table whose port has the entry point `vpn` on loopback, and `main` unless it is to be private only. */
function tableOf({ node, port }: EntryFixture, task: string, hasOpen = true): RouteTable {
  const wiki = { ...hostRoute('wiki.test', 'task', false), entryPoints: ['vpn'] }
  const http = [wiki, hostRoute('shop.test', 'task', false)]
  const table = entryTable(node.id, { port, http, tasks: { task } })
  const { edge = assert.fail() } = table
  return {
    ...table,
    edge: { ...edge, entryPoints: [...edge.entryPoints, { name: 'vpn', protocol: 'tcp', port }] },
    listeners: table.listeners.map((it) => ({
      ...it,
      entryPoint: hasOpen ? 'main' : '',
      privateEntryPoints: [{ name: 'vpn', listen: [privateHost, 'wg9'] }],
    })),
  }
}

async function statusOf(socket: Socket, host: string, field = 'Accept: */*'): Promise<string> {
  socket.write(`HEAD / HTTP/1.1\r\nHost: ${host}\r\n${field}\r\n\r\n`)
  return String(await once(socket, 'data')).slice(9, 12)
}

test('the dialled address chooses among the entry points of a port, for the whole connection', async (t) => {
  const edge = await EntryFixture.open(t)
  const task = await edge.tasks.serve((socket) =>
    socket.on('data', () => socket.write('HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n')),
  )
  edge.node.worker.receive({ kind: 'routes', table: tableOf(edge, task) })
  const hosts = [edge.node.address, privateHost]
  edge.node.listen(hosts.map((host) => ({ protocol: 'tcp', host, port: edge.port })))

  const outside = edge.plain()
  const inside = edge.tasks.client(privateHost, edge.port)
  assert.equal(await statusOf(outside, 'shop.test'), '200')
  assert.equal(await statusOf(outside, 'wiki.test'), '404')
  assert.equal(await statusOf(inside, 'wiki.test'), '200')
  assert.equal(await statusOf(inside, 'shop.test'), '404')

  // Without the open entry point, its clients are sent away, and new ones are refused.
  edge.node.worker.receive({ kind: 'routes', table: tableOf(edge, task, false) })
  await eventually(() => {
    outside.write('HEAD / HTTP/1.1\r\nHost: shop.test\r\n\r\n')
    assert.ok(outside.resume().readableEnded || outside.destroyed)
  })
  await assert.rejects(statusOf(edge.plain(), 'wiki.test'), /ECONNRESET|EPIPE/)
  assert.equal(await statusOf(inside, 'wiki.test'), '200')
})

test('a port with only private entry points binds only what the node has of them', async (t) => {
  const edge = await EntryFixture.open(t)
  const hostsOf = (hasOpen: boolean, listen: string) =>
    bindAddressesOf(tableOf(edge, '', hasOpen).listeners, {
      listen,
      local: [],
      select: currentAddresses(),
    }).map(({ host }) => host)

  assert.deepEqual(hostsOf(false, '::'), [privateHost])
  assert.deepEqual(hostsOf(true, '::'), ['::'])
  assert.deepEqual(hostsOf(true, '192.0.2.1'), ['192.0.2.1', privateHost])
})

/** Starts an edge whose private entry point `vpn` has the same address as `main`. Loopback is a private range. */
async function openShared(
  t: TestContext,
  options: Partial<IngressOptions>,
  { hasOpen = true, more = [] as HttpRoute[] } = {},
): Promise<() => Socket> {
  const edge = await EntryFixture.open(t)
  const task = await edge.tasks.serve((socket) =>
    socket.on('data', () => socket.write('HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n')),
  )
  const { edge: routes = assert.fail(), listeners, ...table } = tableOf(edge, task, hasOpen)
  const privacy = { listen: [privateHost], ...(hasOpen && { publicEntryPoint: 'main' }) }
  const entryPoints = routes.entryPoints.map((it) => (it.name === 'vpn' ? { ...it, privacy } : it))
  edge.node.worker.receive({
    kind: 'routes',
    table: {
      ...table,
      edge: { ...routes, entryPoints, http: [...more, ...routes.http] },
      listeners: listeners.map((it) => ({ ...it, options: { ...it.options, ...options } })),
    },
  })
  edge.node.listen([{ protocol: 'tcp', host: privateHost, port: edge.port }])
  return () => edge.tasks.client(privateHost, edge.port)
}

const statusesOf = async (socket: Socket, field?: string): Promise<string> =>
  `${await statusOf(socket, 'wiki.test', field)} ${await statusOf(socket, 'shop.test', field)}`

test('a tunnel that is no trusted proxy gets only the public sites', async (t) => {
  const socket = (await openShared(t, {}))()
  assert.equal(await statusesOf(socket), '200 200')
  for (const field of [
    'X-Forwarded-For: 10.0.0.7',
    'Forwarded: for=10.0.0.7',
    'X-Real-IP: 10.0.0.7',
    'X-Forwarded-Proto: http',
    'CF-Connecting-IP: 203.0.113.9',
    'Via: 1.1 tunnel',
  ]) {
    assert.equal(await statusesOf(socket, field), '404 200', field)
  }
  assert.equal(await statusesOf(socket), '200 200')
})

test('a trusted proxy gets a private site only for an admitted client', async (t) => {
  const socket = (await openShared(t, { trust: ['127.0.0.0/8'], proxyProtocolTrust: [] }))()
  for (const hops of ['10.0.0.7', 'fd00::7', '10.0.0.7, 127.0.0.9']) {
    assert.equal(await statusesOf(socket, `X-Forwarded-For: ${hops}`), '200 200', hops)
  }
  for (const hops of [
    '203.0.113.9',
    '10.0.0.7, 203.0.113.9',
    '203.0.113.9, 10.0.0.7',
    'unknown',
    '',
  ]) {
    assert.equal(await statusesOf(socket, `X-Forwarded-For: ${hops}`), '404 200', hops)
  }
  assert.equal(await statusesOf(socket, 'X-Real-IP: 203.0.113.9'), '404 200')
})

test("a stranger's own X-Forwarded-For opens nothing if the proxy names it in another field", async (t) => {
  const socket = (
    await openShared(t, { trust: ['127.0.0.0/8', '198.51.100.1/32'], proxyProtocolTrust: [] })
  )()
  const statusesWith = (field: string): Promise<string> =>
    statusesOf(socket, `X-Forwarded-For: 192.168.77.8\r\n${field}`)

  for (const start of [
    'X-Real-IP: ',
    'X-Real-IP: 192.168.77.8\r\nX-Real-IP: ',
    'X-Original-Forwarded-For: 192.168.77.8, ',
    'CF-Connecting-IP: ',
    'True-Client-IP: ',
    'Forwarded: proto=https;For=',
    'Forwarded: for=192.168.77.8;by=", for=',
  ]) {
    assert.equal(await statusesWith(`${start}203.0.113.9`), '404 200', start)
    assert.equal(await statusesWith(`${start}unknown`), '404 200', start)
    assert.equal(await statusesWith(`${start}192.168.77.8`), '200 200', start)
    assert.equal(await statusesWith(`${start}198.51.100.1`), '200 200', start)
  }
  assert.equal(await statusesWith('Forwarded: for="[2001:db8::9]:4711"'), '404 200')
  assert.equal(await statusesWith('Forwarded: for="[fd00::7]:4711";by=203.0.113.1'), '200 200')
})

const from = (socket: Socket, client: string): Socket => {
  socket.write(`PROXY TCP4 ${client} 192.0.2.1 40000 80\r\n`)
  return socket
}

test('a stranger gets the public entry point of the port, or nothing', async (t) => {
  const options = { proxyProtocolTrust: ['127.0.0.0/8'] }

  const shared = await openShared(t, options)
  assert.equal(await statusesOf(from(shared(), '192.168.1.9')), '200 200')
  assert.equal(await statusesOf(from(shared(), '203.0.113.9')), '404 200')

  const alone = await openShared(t, options, { hasOpen: false })
  assert.equal(await statusesOf(from(alone(), '192.168.1.9')), '200 404')
  assert.equal(await statusesOf(alone(), 'X-Forwarded-For: 203.0.113.9'), '404 404')
  await assert.rejects(statusesOf(from(alone(), '203.0.113.9')), /ECONNRESET|EPIPE/)
})

const answering = (host: string, entryPoints: string[], status: number): HttpRoute => ({
  ...hostRoute(host, 'task', false),
  name: `${host} ${status}`,
  entryPoints,
  action: { kind: 'respond', status },
})

test('a private route that names its host comes first, and otherwise the priority decides', async (t) => {
  const more = [
    answering('wiki.test', ['main'], 401),
    answering('both.test', ['main'], 402),
    answering('both.test', ['main', 'vpn'], 410),
  ]
  const socket = (await openShared(t, {}, { more }))()
  assert.equal(await statusOf(socket, 'wiki.test'), '200')
  assert.equal(await statusOf(socket, 'both.test'), '402')
})

test('a connection to a private entry point gets the public TLS routes and options, after its own', () => {
  const onVpn = { entryPoints: ['vpn'] }
  const privacy = { listen: ['wg0'], publicEntryPoint: 'main' }
  const routes = new ConnectionRoutes(
    {
      entryPoints: [{ name: 'vpn', protocol: 'tcp', port: 443, privacy }],
      tlsOptions: [{ name: 'modern', isTls13Only: true }],
      http: [
        { ...hostRoute('shop.test', 'task'), tlsOptions: 'modern' },
        hostRoute('db.test', 'task'),
        { ...hostRoute('wiki.test', 'task'), ...onVpn },
      ],
      tcp: [
        tcpRoute('*', 'passthrough', 'public'),
        { ...tcpRoute('db.test', 'terminate', 'own'), ...onVpn },
      ],
      udp: [],
    },
    'vpn',
  )
  const upstreams = ['shop.test', 'wiki.test', 'db.test', 'other.test'].map(
    (serverName) =>
      routes.matchTls({ serverName, protocols: [], clientHost: '10.8.0.2' })?.route.upstream,
  )
  assert.deepEqual(upstreams, [undefined, undefined, 'own', 'public'])
  assert.equal(routes.requirements.ofHost('shop.test').isTls13Only, true)
  assert.equal(routes.requirements.ofHost('wiki.test').isTls13Only, false)
})
