// A dynamic file whose servers are outside the cluster, and the requests that show its effect. The
// fast test gives it to an ingress worker, and a long test also to Traefik 3.
import assert from 'node:assert/strict'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer, request, type IncomingMessage, type RequestListener } from 'node:http'
import {
  connect as connectHttp2,
  createSecureServer,
  createServer as createHttp2Server,
} from 'node:http2'
import { createServer as createHttpsServer } from 'node:https'
import { connect, type AddressInfo, type Server } from 'node:net'
import { text } from 'node:stream/consumers'
import { after } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { JsonObject } from '#mesh/base/json.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { deriveRoutes } from '#test/support/derive-tables.ts'
import { toIngressSchema } from '#wire/ingress-message.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import { testCertificate } from '../entry-point/test-certificate.ts'
import { TestNode } from '../test-node.ts'
import { freePort } from '../test-tasks.ts'

/** The ports of a proxy's entry points on 127.0.0.1. `log` is UDP. */
export type EntryPorts = Readonly<Record<'web' | 'db' | 'log', number>>

const host = '127.0.0.1'
/** The names of the servers whose `/health` fails. */
const sick = new Set<string>()

/** The path `/status/N` sets the status, `/size/N` the length of the body, and `/token/N` that of a field. */
const respondAs =
  (name: string): RequestListener =>
  ({ url = '', method, headers }, response) => {
    const [, command, argument] = url.split(/[/?]/)
    if (command === 'status') response.statusCode = Number(argument)
    if (command === 'health') response.statusCode = sick.has(name) ? 500 : 204
    if (command === 'moved') response.writeHead(302, { Location: '/health' })
    if (command === 'moved') return void response.end()
    if (command === 'token') response.setHeader('X-Token', 'x'.repeat(Number(argument)))
    response.setHeader('Set-Cookie', `${name}=1`)
    if (command === 'size') response.end(Buffer.alloc(Number(argument)))
    else response.end(`${name} ${method} ${headers.host} ${url}`)
  }

async function listen(server: Server): Promise<string> {
  await once(server.listen(0, host).unref(), 'listening')
  server.on('connection', (socket) => socket.unref())
  return `${host}:${(server.address() as AddressInfo).port}`
}

const serve = (name: string): Promise<string> =>
  listen(
    createServer({ maxHeaderSize: 2 ** 21 }, respondAs(name)).on(
      'upgrade',
      ({ headers }, socket) => {
        socket.end(
          `HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: ${headers.upgrade}\r\n\r\n${name}`,
        )
      },
    ),
  )

const a = await serve('a')
const b = await serve('b')
const pages = await serve('pages')
const { chainPem: cert, keyPem: key } = testCertificate('nas', 'nas.test')
const secure = await listen(createHttpsServer({ cert, key }, respondAs('secure')))
const h2c = await listen(
  createHttp2Server(({ url }, response) => {
    response.writeHead(Number(/^\/status\/(\d+)/.exec(url)?.[1] ?? 200)).end(`h2c ${url}`)
  }),
)
const bothVersions = await listen(
  createSecureServer({ cert, key, allowHTTP1: true }, ({ httpVersion }, response) => {
    response.end(httpVersion)
  }),
)
/** Responds with the number of the request on its connection. */
const counts = new WeakMap<object, number>()
const counting = await listen(
  createServer(({ socket }, response) => {
    counts.set(socket, (counts.get(socket) ?? 0) + 1)
    response.end(String(counts.get(socket)))
  }),
)
const latePort = await freePort()
const dead = `${host}:1`
const echo = createSocket('udp4').on('message', (bytes, from) => echo.send(bytes, from.port, host))
await once(echo.bind(0, host).unref(), 'listening')

const balancer = (urls: readonly string[], options: JsonObject = {}): JsonObject => ({
  loadBalancer: { servers: urls.map((url) => ({ url })), ...options },
})
const services = {
  a: balancer([`http://${a}/ignored`]),
  named: balancer([`http://${a.replace(host, 'localhost')}`]),
  own: balancer([`http://${a}`, `http://${b}`], { passHostHeader: false }),
  checked: balancer([`http://${a}`, `http://${b}`], {
    healthCheck: { path: '/health', interval: '100ms', timeout: '60s' },
  }),
  untrusted: balancer([`https://${secure}`]),
  unverified: balancer([`https://${secure}`], { serversTransport: 'unverified' }),
  verified: balancer([`https://${secure}`], {
    serversTransport: 'verified',
    healthCheck: { path: '/health', timeout: '60s' },
  }),
  moved: balancer([`http://${a}`, `http://${b}`], {
    healthCheck: { path: '/moved', status: 204, interval: '100ms', timeout: '60s' },
  }),
  hashed: balancer([`http://${a}`, `http://${b}`], { strategy: 'hrw' }),
  http2: balancer([`https://${bothVersions}`], { serversTransport: 'unverified' }),
  http1: balancer([`https://${bothVersions}`], { serversTransport: 'http1' }),
  pooled: balancer([`http://${counting}`]),
  unpooled: balancer([`http://${counting}`], { serversTransport: 'unpooled' }),
  brief: balancer([`http://${counting}`], { serversTransport: 'brief' }),
  late: balancer([`http://${host}:${latePort}`]),
  pages: balancer([`http://${pages}`]),
  multiplexed: balancer([`h2c://${h2c}`]),
  dead: balancer([`http://${dead}`]),
}
const router = (name: string, service: string, ...middlewares: string[]): [string, JsonObject] => [
  name,
  {
    rule: `Host(\`${name}.test\`)`,
    entryPoints: ['web'],
    service,
    ...(middlewares.length > 0 && { middlewares }),
  },
]

/** In Traefik's format. */
export const dynamicFile: JsonObject = {
  http: {
    routers: Object.fromEntries([
      ...Object.keys(services).map((name) => router(name, name)),
      router('errors', 'a', 'outer', 'errors', 'inner'),
      router('sso', 'a', 'signin', 'auth'),
      router('h2c', 'multiplexed', 'h2c'),
      router('token', 'a', 'token'),
      router('patient', 'late', 'retry'),
      router('down', 'dead', 'errors'),
      router('nopage', 'a', 'nopage'),
      router('office', 'a', 'office'),
      router('ping', 'ping@internal'),
    ]),
    services,
    middlewares: {
      outer: { headers: { customResponseHeaders: { 'X-Outer': '1' } } },
      inner: { headers: { customResponseHeaders: { 'X-Inner': '1' } } },
      errors: { errors: { status: ['500-502', 404], service: 'pages', query: '/{status}.html' } },
      h2c: { errors: { status: ['404-500'], service: 'multiplexed', query: '/{status}.html' } },
      nopage: { errors: { status: ['500'], service: 'dead' } },
      signin: {
        errors: {
          status: ['401-403'],
          service: 'pages',
          query: '/sign_in/{originalStatus}?rd={url}',
          statusRewrites: { 401: 302 },
        },
      },
      auth: { forwardAuth: { address: `http://${b}/status/401` } },
      token: { forwardAuth: { address: `http://${b}/token/40000` } },
      retry: { retry: { attempts: 40, initialInterval: '200ms' } },
      office: { ipAllowList: { sourceRange: ['192.0.2.0/24'] } },
    },
    serversTransports: {
      unverified: { insecureSkipVerify: true },
      http1: { insecureSkipVerify: true, disableHTTP2: true },
      unpooled: { maxIdleConnsPerHost: -1 },
      brief: { forwardingTimeouts: { idleConnTimeout: '50ms' } },
      verified: { serverName: 'nas.test', rootCAs: [cert] },
    },
  },
  tcp: {
    routers: { db: { rule: 'HostSNI(`*`)', entryPoints: ['db'], service: 'db' } },
    services: { db: { loadBalancer: { servers: [{ address: b }] } } },
  },
  udp: {
    routers: { log: { entryPoints: ['log'], service: 'log' } },
    services: {
      log: { loadBalancer: { servers: [{ address: `${host}:${echo.address().port}` }] } },
    },
  },
}

/** Returns unused ports. */
export const freeEntryPorts = async (): Promise<EntryPorts> => ({
  web: await freePort(),
  db: await freePort(),
  log: await freePort(),
})

/** Starts a worker with the table that a node derives from the file, until the tests end. */
export async function startFileEdge(): Promise<EntryPorts> {
  const ports = await freeEntryPorts()
  const EntryPoints = Object.entries(ports).map(
    ([Name, Port]) => ({ Name, Port, Protocol: Name === 'log' ? 'udp' : 'tcp' }) as const,
  )
  const cluster = new FakeCluster()
  cluster.addNode('n1')
  const settings = { ...defaultEdgeSettings, Enabled: true, EntryPoints, Dynamic: dynamicFile }
  cluster.apply([{ kind: 'create', object: edgeObject(settings) }])
  const table = deriveRoutes({ view: cluster.view, self: idOf('n1'), version: 1 })
  const message = toIngressSchema.parse({ kind: 'routes', table })
  assert.ok(message.kind === 'routes')
  const node = new TestNode(await new TestCluster().member(), {
    address: host,
    port: await freePort(),
  })
  after(() => node.worker.stop())
  node.worker.receive(message)
  node.listen(EntryPoints.map(({ Protocol, Port }) => ({ protocol: Protocol, host, port: Port })))
  await waitUntilServed(ports)
  return ports
}

/** Sends a request for `NAME.test`, and resolves with the head of the response. */
export async function begin(
  { web }: EntryPorts,
  name: string,
  path = '/',
  { method = 'GET', headers = {} } = {},
): Promise<IncomingMessage> {
  const options = { host, port: web, path, method, headers: { host: `${name}.test`, ...headers } }
  const outgoing = request({ ...options, agent: false }).end(method === 'POST' ? 'data' : undefined)
  const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
  return response
}

/** Returns the status and the body. */
async function get(...args: Parameters<typeof begin>): Promise<string> {
  const response = await begin(...args)
  return `${response.statusCode} ${await text(response)}`
}

/** Waits until the proxy has loaded the file. */
export const waitUntilServed = (proxy: EntryPorts): Promise<void> =>
  eventually(async () => assert.equal(await get(proxy, 'a'), '200 a GET a.test /'))

/** Sends bytes, and returns all that arrives until the other side closes. */
function exchange(port: number, bytes: string): Promise<string> {
  const socket = connect(port, host)
  socket.write(bytes)
  return text(socket)
}

/** Waits until a run of requests gets exactly these responses, in any order. */
const waitForResponses = (
  proxy: EntryPorts,
  name: string,
  expected: readonly string[],
): Promise<void> =>
  eventually(async () => {
    const seen = new Set<string>()
    for (let count = 0; count < 12; count++) seen.add(await get(proxy, name))
    assert.deepEqual([...seen].sort(), expected)
  })

/** The cases by name. Each holds for meshd and for Traefik. */
export const fileCases: Readonly<Record<string, (proxy: EntryPorts) => Promise<void>>> = {
  async 'a host name leads to a server by its address or its name'(proxy) {
    assert.equal(await get(proxy, 'a', '/x?y'), '200 a GET a.test /x?y')
    assert.equal(await get(proxy, 'named'), '200 a GET named.test /')
    assert.match(await get(proxy, 'dead'), /^502 /)
  },
  async 'without passHostHeader, each server gets its own address as Host'(proxy) {
    await waitForResponses(proxy, 'own', [`200 a GET ${a} /`, `200 b GET ${b} /`])
  },
  async "a server's certificate is verified as its transport says"(proxy) {
    assert.match(await get(proxy, 'untrusted'), /^50[02] /)
    assert.match(await get(proxy, 'unverified'), /^200 secure /)
    assert.match(await get(proxy, 'verified'), /^200 secure /)
  },
  async 'a server gets no requests while it fails its health check'(proxy) {
    sick.add('a')
    await waitForResponses(proxy, 'checked', ['200 b GET checked.test /'])
    sick.add('b')
    await eventually(async () => assert.match(await get(proxy, 'checked'), /^503 /))
    assert.match(await get(proxy, 'a'), /^200 a /)
    sick.delete('a')
    await eventually(async () => assert.match(await get(proxy, 'checked'), /^200 a /))
    sick.clear()
  },
  async 'a health check follows a redirect'(proxy) {
    sick.add('a')
    await waitForResponses(proxy, 'moved', ['200 b GET moved.test /'])
    sick.clear()
  },
  async 'the strategy hrw keeps an address on one server'(proxy) {
    const responses = await Promise.all(Array.from({ length: 20 }, () => get(proxy, 'hashed')))
    assert.equal(new Set(responses).size, 1)
  },
  async 'a transport turns off HTTP/2, and limits the reuse of connections'(proxy) {
    assert.deepEqual([await get(proxy, 'http2'), await get(proxy, 'http1')], ['200 2.0', '200 1.1'])
    const second = async (name: string, pauseMs: number): Promise<string> => {
      await get(proxy, name)
      await sleep(pauseMs)
      return get(proxy, name)
    }
    assert.equal(await second('pooled', 200), '200 2')
    assert.equal(await second('unpooled', 0), '200 1')
    assert.equal(await second('brief', 200), '200 1')
  },
  async 'retry waits for a server that is restarting'(proxy) {
    const response = get(proxy, 'patient', '/', { method: 'POST' })
    assert.match(await get(proxy, 'late'), /^502 /)
    await sleep(300)
    const server = createServer(respondAs('late')).listen(latePort, host)
    assert.equal(await response, '200 late POST patient.test /')
    server.close().closeAllConnections()
  },
  async 'TCP and UDP routers lead to servers'({ db, log }) {
    assert.match(await exchange(db, 'GET /x HTTP/1.0\r\nHost: db\r\n\r\n'), /b GET db \/x$/)
    await using client = createSocket('udp4')
    let reply = ''
    client.on('message', (bytes) => (reply = String(bytes)))
    await eventually(() => {
      client.send('line', log, host)
      assert.equal(reply, 'line')
    })
  },
  async 'errors replaces a response, which passes only the middlewares before it'(proxy) {
    const response = await begin(proxy, 'errors', '/status/404', { method: 'POST' })
    const { 'x-outer': outer, 'x-inner': inner, 'set-cookie': cookies } = response.headers
    assert.deepEqual(
      [response.statusCode, await text(response), outer, inner, cookies],
      [404, 'pages GET errors.test /404.html', '1', undefined, ['pages=1']],
    )
    assert.equal(await get(proxy, 'errors', '/status/503'), '503 a GET errors.test /status/503')
    assert.equal(await get(proxy, 'down'), '502 pages GET down.test /502.html')
    assert.match(await get(proxy, 'nopage', '/status/500'), /^500 (?!a GET)/)
  },
  async 'errors works over HTTP/2 on both sides'({ web }) {
    const session = connectHttp2(`http://${host}:${web}`)
    const send = (path: string, method: string): Promise<string> => {
      const stream = session.request({ ':authority': 'h2c.test', ':path': path, ':method': method })
      if (method === 'POST') stream.end('data')
      return text(stream)
    }
    try {
      const bodies = [
        await send('/status/500', 'GET'),
        await send('/status/404', 'POST'),
        await send('/', 'GET'),
      ]
      assert.deepEqual(bodies, ['h2c /500.html', 'h2c /404.html', 'h2c /'])
    } finally {
      session.destroy()
    }
  },
  async 'errors shows the sign-in page for the refusal of forwardauth'(proxy) {
    const rd = 'http%3A%2F%2Fsso.test%2Fx%2520y%3Fa%3Db%26c'
    assert.equal(
      await get(proxy, 'sso', '/x%20y?a=b&c'),
      `302 pages GET sso.test /sign_in/401?rd=${rd}`,
    )
  },
  async 'the response to forwardauth may have a large head'(proxy) {
    assert.match(await get(proxy, 'token'), /^200 a /)
  },
  async 'any Upgrade reaches the server, unless a guard refuses it'({ web }) {
    const fields =
      'Connection: Upgrade, close\r\nUpgrade: tailscale-control-protocol\r\nContent-Length: 0'
    const upgrade = (name: string): Promise<string> =>
      exchange(web, `POST /ts2021 HTTP/1.1\r\nHost: ${name}.test\r\n${fields}\r\n\r\n`)
    assert.match(
      await upgrade('a'),
      /^HTTP\/1.1 101 .*Upgrade: tailscale-control-protocol\r\n.*a$/s,
    )
    assert.match(await upgrade('office'), /^HTTP\/1.1 403 /)
  },
  async 'an ACME challenge that the proxy has not ordered reaches the server'(proxy) {
    const path = '/.well-known/acme-challenge/token'
    assert.equal(await get(proxy, 'a', path), `200 a GET a.test ${path}`)
  },
  async '/ping and ping@internal answer'(proxy) {
    assert.deepEqual(
      [await get(proxy, 'other', '/ping'), await get(proxy, 'ping', '/x')],
      ['200 OK', '200 OK'],
    )
  },
  async 'a head may have most of 1 MiB'(proxy) {
    assert.match(
      await get(proxy, 'a', '/', { headers: { cookie: 'x'.repeat(1_000_000) } }),
      /^200 a /,
    )
  },
}
