// A connection reuses its encoded forwarded fields from its second request on. So the same request
// must give the same bytes on a connection that has been used as on a new one.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, createServer, type AddressInfo, type Socket } from 'node:net'
import { after, test } from 'node:test'
import { SeededRandom } from '#mesh/base/random.ts'
import type { HeaderEdit, Middleware } from '#model/edge/middleware.ts'
import type { HttpRoute } from '#model/edge/route-model.ts'
import { httpRoute } from './edge-table.ts'
import { TestEdge } from './test-edge.ts'

const edge = await TestEdge.open('127.0.71.41')

/** Starts a task that responds with its name and the bytes of the request head. */
async function mirror(name: string): Promise<{ readonly tasks: Record<string, string> }> {
  const server = createServer((socket) => {
    let received = ''
    socket.on('error', () => {})
    socket.on('data', (chunk: Buffer) => {
      received += chunk.toString('latin1')
      if (!received.endsWith('\r\n\r\n')) return
      const body = `${name}\n${received}`.replace(/(?<=^X-Request-Id: \w{16}-)\w+/m, 'NUMBER')
      socket.write(`HTTP/1.1 200 OK\r\nContent-Length: ${body.length}\r\n\r\n${body}`, 'latin1')
      received = ''
    })
  })
  after(() => void server.close())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { tasks: { [name]: `127.0.0.1:${(server.address() as AddressInfo).port}` } }
}

const upstreams = { one: await mirror('one'), two: await mirror('two') }

const hosts = [
  'a.test',
  'b.test',
  'A.test',
  'a.test.',
  'a.test:81',
  'a.test:82',
  'a.test:',
  '[::1]',
]
const paths = ['/', '/x?y=%zz', '/admin', '/x/../admin', '/admin;x', '/admin%2Fx', '//%7e"', '/%']
const fieldLines = [
  'Accept: */*',
  'Accept:  not canonical ',
  `Cookie: ${'c'.repeat(3950)}`,
  'Connection: X-Real-Ip, Accept',
  'X-Forwarded-For: 10.0.0.1',
  'X-Forwarded-Host: forged',
  'x-forwarded-proto: https',
  'X_Forwarded_Port: 1',
  'X-Real-Ip: 10.0.0.2',
  'X-Request-Id: forged',
  'Forwarded: for=forged',
  'Via: 1.1 other',
  'TE: trailers',
]

const setting = (...request: HeaderEdit[]): Middleware => ({
  kind: 'headers',
  request,
  response: [],
  tlsResponse: [],
})
const chains: readonly (readonly Middleware[])[] = [
  [],
  [],
  [setting(['X-Forwarded-Proto', 'https'], ['X-Real-Ip', ''])],
  [setting(['Host', 'other.test'], ['X-Forwarded-Host', 'other.test'])],
  [{ kind: 'add-prefix', path: '/app' }],
  [{ kind: 'redirect-scheme', scheme: 'https', isPermanent: true }],
]
const guard: Middleware = { kind: 'ip-allow-list', ranges: ['10.0.0.0/8'], rejectStatus: 403 }

/** Draws the requests and the route tables of one test. */
class Generator {
  readonly #random: SeededRandom

  constructor(seed: number) {
    this.#random = new SeededRandom(seed)
  }

  pick<Item>(items: readonly Item[]): Item {
    return items[this.#random.below(items.length)] as Item
  }

  /** Most requests are for `usualHost`, as those of a browser are. */
  request(usualHost: string): string {
    const host = this.pick([usualHost, usualHost, this.pick(hosts)])
    const origin = this.pick(['', '', '', `http://${this.pick(hosts)}`])
    const start = `${this.pick(['GET', 'DELETE'])} ${origin}${this.pick(paths)} HTTP/1.1`
    const lines = Array.from({ length: this.#random.below(5) }, () => this.pick(fieldLines))
    return [start, `Host: ${host}`, ...lines, '', ''].join('\r\n')
  }

  routes(): HttpRoute[] {
    const route = (host: string, rest: Partial<HttpRoute> = {}): HttpRoute => {
      const upstream = this.pick(['one', 'two'])
      const action = {
        kind: 'forward',
        upstream,
        passesHostHeader: this.pick([true, false]),
      } as const
      return httpRoute(host, upstream, { action, middlewares: this.pick(chains), ...rest })
    }
    return [
      route('admin', { matcher: { kind: 'path-prefix', path: '/admin' }, middlewares: [guard] }),
      route('port', { matcher: { kind: 'header', name: 'X-Forwarded-Port', value: '81' } }),
      route('a.test'),
      route('b.test'),
      route('*'),
    ].filter(() => this.pick([true, true, false]))
  }
}

/** Returns the bytes of the response, without its date and the number of its request id. */
async function exchange(socket: Socket, request: string): Promise<string> {
  socket.write(request, 'latin1')
  let received = ''
  for await (const chunk of socket.iterator({ destroyOnReturn: false })) {
    received += (chunk as Buffer).toString('latin1')
    const headLength = received.indexOf('\r\n\r\n') + 4
    const [, bodyLength] = /^content-length: (\d+)/im.exec(received) ?? []
    if (headLength >= 4 && received.length >= headLength + Number(bodyLength)) break
  }
  if (received.startsWith('HTTP/1.1 200')) return received.replace(/^Date: .+/m, 'Date: DATE')
  // A reply of the edge has the id in its body, whose length then varies.
  return received.replaceAll(/(?<=\w{16}-)\w+|(?<=^content-length: )\d+/gim, 'NUMBER')
}

const open = (): Socket => connect({ host: edge.node.address, port: edge.port })

for (const trust of [[], ['127.0.0.0/8']]) {
  const peer = trust.length === 0 ? 'a client' : 'a trusted proxy'
  test(`a used connection of ${peer} gives the bytes of a new one, while routes change`, async () => {
    const generator = new Generator(trust.length + 1)
    const changeRoutes = (): void =>
      edge.route({ http: generator.routes(), upstreams, options: { trust } })
    const statuses = new Set<string>()
    changeRoutes()
    for (const usualHost of hosts) {
      const used = open()
      for (let count = 0; count < 40; count++) {
        if (count % 5 === 4) changeRoutes()
        const request = generator.request(usualHost)
        const fresh = open()
        const expected = await exchange(fresh, request)
        fresh.destroy()
        assert.equal(await exchange(used, request), expected, request)
        statuses.add(expected.slice(9, 12))
      }
      used.destroy()
    }
    assert.deepEqual([...statuses].toSorted(), ['200', '301', '308', '400', '403', '404'])
  })
}
