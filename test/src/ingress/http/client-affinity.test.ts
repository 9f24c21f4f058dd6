import assert from 'node:assert/strict'
import { once } from 'node:events'
import { Agent, createServer, request } from 'node:http'
import type { IncomingMessage, RequestListener } from 'node:http'
import * as http2 from 'node:http2'
import type { AddressInfo, Server, Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { test, type TestContext } from 'node:test'
import type { Middleware } from '#model/edge/middleware.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually, waitFor } from '#test/support/eventually.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { testCertificate } from '../entry-point/test-certificate.ts'
import { httpRoute } from '../router/edge-table.ts'
import { TestEdge } from '../router/test-edge.ts'
import { endpointOf, taskAt } from '../test-routes.ts'
import { openTwoNodes, waitForTunnels } from '../two-nodes.ts'
import { send } from './h2/h2-fixture.ts'
import { ok, RawTask } from './raw-task.ts'
import { host, TestHttpListener } from './test-listener.ts'

const edge = await TestEdge.open('127.0.71.49')
const edgeUrl = `http://${edge.node.address}:${edge.port}`
const { chainPem, keyPem } = testCertificate('task', 'site')

/** A task that authenticates connections, as IIS does. A login takes two requests on one connection. */
class LoginTask {
  address = ''
  readonly sockets = new Set<Socket>()
  /** By the port of the connection's other end. */
  readonly #states = new Map<number | undefined, string>()

  static async start(t: TestContext, scheme = 'http'): Promise<LoginTask> {
    const task = new LoginTask()
    const handler = task.#handle as () => void
    const tls = { cert: chainPem, key: keyPem, allowHTTP1: true }
    let server: Server = createServer({ keepAliveTimeout: 0 }, handler)
    if (scheme === 'h2c') server = http2.createServer(handler)
    if (scheme === 'https') server = http2.createSecureServer(tls, handler)
    server.on('connection', (socket: Socket) => {
      task.sockets.add(socket)
      task.#states.delete(socket.remotePort)
      socket.on('error', () => {}).on('close', () => task.sockets.delete(socket))
    })
    t.after(() => {
      server.close()
      for (const socket of task.sockets) socket.destroy()
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    task.address = `127.0.0.1:${(server.address() as AddressInfo).port}`
    return task
  }

  readonly #handle: RequestListener = ({ socket, headers, httpVersion }, response) => {
    const { remotePort: port } = socket
    const [scheme, token = ''] = headers.authorization?.split(' ') ?? []
    const mayLogIn = scheme === 'Basic' || this.#states.get(port) === 'begin'
    const isAllowed = httpVersion === '1.1' || !('encrypted' in socket)
    if (token === 'begin' ? isAllowed : token !== '' && mayLogIn) this.#states.set(port, token)
    const state = this.#states.get(port) ?? 'begin'
    const user = state === 'begin' ? 'anonymous' : state
    if (user === 'anonymous') response.writeHead(401, { 'www-authenticate': ['Basic', 'NTLM'] })
    else response.setHeader('x-user', user)
    response.end(user)
  }
}

/** One connection of a client. `get` returns the body of the response. */
interface Client {
  get(authorization?: string, path?: string): Promise<string>
  close(): void
}

function connect(t: TestContext, url = edgeUrl, version = 'HTTP/1.1'): Client {
  const agent = new Agent({ keepAlive: true, maxSockets: 1 })
  const session = version === 'HTTP/2' ? http2.connect(url).on('error', () => {}) : null
  const close = (): void => (session ?? agent).destroy()
  t.after(close)
  const get = async (authorization?: string, path = '/'): Promise<string> => {
    const headers = authorization === undefined ? {} : { authorization }
    if (session) return String((await send(session, { ...headers, ':path': path })).body)
    const [response] = await once(request(url + path, { agent, headers }).end(), 'response')
    return text(response as IncomingMessage)
  }
  return { get, close }
}

async function logIn(client: Client, user: string, scheme = 'NTLM'): Promise<void> {
  assert.equal(await client.get(`${scheme} begin`), 'anonymous')
  assert.match(await client.get(`${scheme} ${user}`), new RegExp(user))
}

/** Two users log in by turns, beside clients without credentials. */
async function assertApart(open: () => Client): Promise<readonly Client[]> {
  const clients = [open(), open(), open()] as const
  const [alice, bob, anonymous] = clients
  assert.equal(await alice.get('NTLM begin'), 'anonymous')
  assert.equal(await bob.get('negotiate begin'), 'anonymous')
  assert.match(await alice.get('NTLM alice'), /alice/)
  assert.match(await bob.get('negotiate bob'), /bob/)
  for (let round = 0; round < 6; round++) {
    assert.match(await alice.get(), /alice/)
    assert.equal(await anonymous.get(), 'anonymous')
    assert.match(await bob.get(), /bob/)
  }
  return clients
}

function route(tasks: readonly LoginTask[], scheme: 'http' | 'https' | 'h2c' = 'http'): void {
  const addresses = Object.fromEntries(tasks.map(({ address }) => [`task-${address}`, address]))
  edge.route({ http: [httpRoute('*', 'site')], upstreams: { site: { tasks: addresses, scheme } } })
}

/** It gives up before an idle timeout would close a private connection. */
const waitForClose = ({ sockets }: LoginTask): Promise<unknown> =>
  waitFor('the task has no connection', () => sockets.size === 0, 20_000)

for (const version of ['HTTP/1.1', 'HTTP/2']) {
  for (const scheme of ['http', 'https', 'h2c'] as const) {
    test(`a login of an ${version} client stays its own, with two ${scheme} tasks`, async (t) => {
      route([await LoginTask.start(t, scheme), await LoginTask.start(t, scheme)], scheme)
      await assertApart(() => connect(t, edgeUrl, version))
    })
  }

  test(`a private connection ends with its ${version} client`, async (t) => {
    const task = await LoginTask.start(t)
    route([task])
    const client = connect(t, edgeUrl, version)
    await logIn(client, 'alice')
    client.close()
    await waitForClose(task)
    assert.equal(await connect(t).get(), 'anonymous')
  })
}

test('after a challenge, a login by another scheme stays private too', async (t) => {
  route([await LoginTask.start(t)])
  const client = connect(t)
  assert.equal(await client.get(), 'anonymous')
  assert.equal(await client.get('Basic alice'), 'alice')
  assert.equal(await connect(t).get(), 'anonymous')
})

test('the connection of a retry is private', async (t) => {
  const task = await LoginTask.start(t)
  route([task])
  const client = connect(t)
  await logIn(client, 'alice')
  for (const socket of task.sockets) socket.prependOnceListener('data', () => socket.destroy())
  assert.equal(await client.get('NTLM begin'), 'anonymous')
  assert.equal(await connect(t).get('NTLM eve'), 'anonymous')
  assert.equal(await client.get('NTLM alice'), 'alice')
  assert.equal(await connect(t).get(), 'anonymous')
})

test('a login on a published port stays private through a tunnel, and does not delay a drain', async (t) => {
  const addresses = ['127.0.49.1', '127.0.49.2'] as const
  const { first, second, port } = await openTwoNodes(new TestCluster(), addresses)
  t.after(() => [first, second].forEach(({ worker }) => worker.stop()))
  const task = await LoginTask.start(t)
  const table = {
    port,
    endpoints: [endpointOf('b', second.id)],
    options: { protocol: 'http' },
  } as const
  first.route({ ...table, peers: [second.peer] })
  second.route({ ...table, peers: [first.peer], localTasks: [taskAt('b', task.address)] })
  await waitForTunnels({ first, second })
  await assertApart(() => connect(t, `http://${addresses[0]}:${port}`))
  second.worker.receive({ kind: 'drain', task: 'b' })
  await waitForClose(task)
})

test('a client logs in again at another task when its own leaves', async (t) => {
  const old = await LoginTask.start(t)
  route([old])
  const client = connect(t)
  await logIn(client, 'alice')
  route([await LoginTask.start(t), await LoginTask.start(t)])
  await waitForClose(old)
  assert.equal(await client.get(), 'anonymous')
  await logIn(client, 'alice')
})

for (const target of ['a URL', 'a service']) {
  test(`a login at the forwardauth server of ${target} stays private, and ends with its client`, async (t) => {
    const auth = await LoginTask.start(t)
    const middleware: Middleware = {
      kind: 'forward-auth',
      url: `http://${auth.address}/`,
      ...(target === 'a service' && { upstream: 'auth' }),
      trustsForwardHeaders: false,
      skipsVerification: false,
      requestHeaders: [],
      responseHeaders: ['X-User'],
      responseCookies: [],
    }
    const http = [httpRoute('*', 'app', { middlewares: [middleware] })]
    edge.route({ http, upstreams: { auth: { tasks: { [auth.address]: auth.address } } } })
    const client = connect(t)
    await logIn(client, 'carol')
    client.close()
    await waitForClose(auth)
    await assertApart(() => connect(t))
    const late = connect(t)
    assert.equal(await late.get(), 'anonymous')
    assert.match(await late.get('Basic dave'), /dave/)
    assert.equal(await connect(t).get(), 'anonymous')
  })
}

test('a login at the service of an error page stays private', async (t) => {
  const { address } = await LoginTask.start(t)
  const middlewares: Middleware[] = [
    { kind: 'error-page', statuses: [[200, 200]], rewrites: [], upstream: 'pages', target: '/' },
  ]
  const http = [httpRoute('*', 'app', { middlewares })]
  edge.route({ http, upstreams: { pages: { tasks: { [address]: address } } } })
  await assertApart(() => connect(t))
})

test('a login outlasts the idle time of shared connections, but not its own', async (t) => {
  const clock = new FakeClock()
  const proxy = await TestHttpListener.open(clock)
  t.after(() => proxy.close())
  const task = await LoginTask.start(t)
  proxy.route({ a: task.address }, { keepAliveTimeoutMs: 600_000 })
  const client = connect(t, `http://${host}:${proxy.port}`)
  await logIn(client, 'alice')
  const getAfter = async (idleMs: number): Promise<string> => {
    clock.advance(idleMs)
    // The proxy reads the clock again in the next iteration of its loop.
    await connect(t, `http://${host}:${proxy.port}`).get()
    return client.get()
  }
  assert.deepEqual([await getAfter(30_000), await getAfter(100_000)], ['alice', 'anonymous'])
})

test('a client keeps at most eight idle connections to a task', async (t) => {
  const held: (() => void)[] = []
  let open = 0
  const address = await edge.serve(
    (_request, response) => {
      if (held.push(() => response.end()) === 20) for (const end of held) end()
    },
    (server) =>
      server.on('connection', (socket) => {
        open++
        socket.on('close', () => open--)
      }),
  )
  edge.route({ http: [httpRoute('*', 'site')], upstreams: { site: { tasks: { many: address } } } })
  const client = connect(t, edgeUrl, 'HTTP/2')
  await Promise.all(Array.from({ length: 20 }, () => client.get('NTLM begin')))
  await eventually(() => assert.equal(open, 8))
})

for (const [name, options] of [
  ['a PROXY header', { proxyProtocol: 'v1' }],
  ['the source address of a client', { protocol: 'tcp' }],
] as const) {
  test(`a connection with ${name} is not shared, also when the port's options change`, async (t) => {
    const proxy = await TestHttpListener.open()
    t.after(() => proxy.close())
    const task = await RawTask.serve(proxy, (socket, received) => {
      if (!received.includes('/held') || received.includes('/next')) socket.write(ok)
    })
    const url = `http://${host}:${proxy.port}`
    proxy.route({ a: task.address }, options)
    const held = connect(t, url).get(undefined, '/held')
    await waitFor('the request has arrived', () => task.requests === 1)
    proxy.route({ a: task.address })
    await connect(t, url).get()
    task.sockets[0]?.write(ok)
    await held
    await connect(t, url).get(undefined, '/next')
    assert.doesNotMatch(task.received[0] ?? '', /next/)
  })
}

test('a login works on a port that sends a PROXY header', async (t) => {
  const proxy = await TestHttpListener.open()
  t.after(() => proxy.close())
  const task = await RawTask.serve(proxy)
  proxy.route({ a: task.address }, { proxyProtocol: 'v1' })
  const client = connect(t, `http://${host}:${proxy.port}`)
  for (const authorization of [undefined, 'NTLM begin', 'NTLM alice', undefined]) {
    await client.get(authorization)
  }
  assert.deepEqual(
    task.received.map((bytes) => bytes.split('GET /').length - 1),
    [1, 3],
  )
})
