import { once } from 'node:events'
import { createServer as createHttp1Server, type RequestListener } from 'node:http'
import * as http2 from 'node:http2'
import type { AddressInfo, Server, Socket } from 'node:net'
import { buffer } from 'node:stream/consumers'
import type { TestContext } from 'node:test'
import type { Clock } from '#mesh/base/clock.ts'
import type { Middleware } from '#model/edge/middleware.ts'
import type { Http2Limits } from '#ingress/http/h2/limits.ts'
import type { IngressOptions } from '#model/labels/ingress-options.ts'
import { buildEdgeTable, httpRoute } from '../../router/edge-table.ts'
import { host, internalKey, self, TestHttpListener } from '../test-listener.ts'

/** A complete HTTP/2 response. */
export interface Http2Reply {
  readonly headers: http2.IncomingHttpHeaders & http2.IncomingHttpStatusHeader
  readonly body: Buffer
  readonly trailers: http2.IncomingHttpHeaders
}

/** The parts of the route for `a.test` that a test sets. */
export interface SiteSpec {
  readonly scheme?: 'http' | 'h2c'
  readonly options?: Partial<IngressOptions>
  readonly middlewares?: readonly Middleware[]
  /** All tasks belong to this canary, which has all traffic. */
  readonly canaryId?: string
  /** The tasks are behind a port of `mesh.http`, and not behind the route. */
  readonly isInternal?: true
}

/** An entry point whose clients all speak one HTTP version, with its tasks. All end with the test. */
export class Http2Fixture {
  readonly listener: TestHttpListener
  readonly #t: TestContext

  private constructor(t: TestContext, listener: TestHttpListener) {
    this.#t = t
    this.listener = listener
  }

  /** @param limits - The limits for HTTP/2 clients that differ from the defaults. Null for HTTP/1.1. */
  static async open(
    t: TestContext,
    limits: Partial<Http2Limits> | null = {},
    clock?: Clock,
  ): Promise<Http2Fixture> {
    const listener = await TestHttpListener.open(clock, undefined, limits)
    t.after(() => listener.close())
    return new Http2Fixture(t, listener)
  }

  get url(): string {
    return `http://${host}:${this.listener.port}`
  }

  /** Routes all requests to the tasks, given as addresses by name. */
  route(tasks: Readonly<Record<string, string>>, site: SiteSpec = {}): void {
    const { scheme = 'http', options = {}, middlewares = [] } = site
    const { routes, manager, port } = this.listener
    const table = buildEdgeTable(self, {
      entryPoints: [{ name: 'web', protocol: 'tcp', port }],
      http: [httpRoute('*', 'site', { middlewares })],
      upstreams: { site: { tasks, scheme, options } },
      options,
    })
    const split = { id: site.canaryId ?? '', percent: 100, previews: [] }
    const edgeUpstreams = (table.edgeUpstreams ?? []).map((upstream) => ({
      ...upstream,
      ...(site.isInternal && { key: internalKey, isInternal: true }),
      ...(site.canaryId !== undefined && {
        control: { serviceId: upstream.serviceId, split },
        endpoints: upstream.endpoints.map((one) => ({ ...one, isCanary: true }) as const),
      }),
    }))
    routes.replace({ ...table, edgeUpstreams })
    manager.onRoutesChanged()
  }

  /** Starts a task with Node's request and response objects, which both versions have. */
  task(scheme: 'http' | 'h2c', listener: RequestListener): Promise<string> {
    if (scheme === 'http') return this.listen(createHttp1Server(listener))
    return this.listen(http2.createServer(listener as unknown as () => void))
  }

  /** Starts a server, and returns its `host:port`. */
  async listen(server: Server): Promise<string> {
    server.on('connection', (socket: Socket) => {
      socket.on('error', () => {})
      this.#t.after(() => socket.destroy())
    })
    this.#t.after(() => server.close())
    await once(server.listen(0, '127.0.0.1'), 'listening')
    return `127.0.0.1:${(server.address() as AddressInfo).port}`
  }

  connect(options?: http2.ClientSessionOptions): http2.ClientHttp2Session {
    const session = http2.connect(this.url, options).on('error', () => {})
    this.#t.after(() => session.destroy())
    return session
  }
}

/** Sends a request, and reads the whole response. */
export function send(
  session: http2.ClientHttp2Session,
  headers: http2.OutgoingHttpHeaders = {},
  body?: Uint8Array | string,
): Promise<Http2Reply> {
  const method = body === undefined ? 'GET' : 'POST'
  const stream = session.request(
    { ':method': method, ...headers },
    { endStream: body === undefined },
  )
  if (body !== undefined) stream.end(body)
  return replyOf(stream)
}

export async function replyOf(stream: http2.ClientHttp2Stream): Promise<Http2Reply> {
  let trailers = {}
  stream.on('trailers', (fields: http2.IncomingHttpHeaders) => (trailers = fields))
  const [headers] = (await once(stream, 'response')) as [Http2Reply['headers']]
  const body = await buffer(stream)
  return { headers, body, trailers }
}
