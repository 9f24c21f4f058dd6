import { once } from 'node:events'
import { Agent, createServer, request } from 'node:http'
import type { IncomingHttpHeaders, IncomingMessage, RequestListener, Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { after } from 'node:test'
import type { SpoolOptions } from '#ingress/http/buffering/spool.ts'
import type { Middleware } from '#model/edge/middleware.ts'
import { TestCluster } from '#test/mesh/identity/test-cluster.ts'
import { eventually } from '#test/support/eventually.ts'
import { TestNode } from '../test-node.ts'
import { freePort } from '../test-tasks.ts'
import { buildEdgeTable, httpRoute, type EdgeTableSpec } from './edge-table.ts'

/** The parts of a request that a test sets. The default is a GET for `a.test`. */
export interface RequestSpec {
  readonly host?: string
  readonly method?: string
  readonly headers?: Readonly<Record<string, string | string[]>>
  readonly body?: string
}

/** What the echo task reports of a request. */
export interface SeenRequest {
  readonly task: string
  readonly method: string
  readonly url: string
  readonly headers: IncomingHttpHeaders
  readonly body: string
}

/** A complete response. */
export interface Reply {
  readonly status: number
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
}

/** A worker with the cleartext entry point `web`, for all tests of a file. */
export class TestEdge {
  readonly node: TestNode
  readonly port: number
  /** The address of a task named `app` that responds with a `SeenRequest`. */
  app = ''
  #agent = new Agent({ keepAlive: true })
  readonly #servers: Server[] = []

  private constructor(node: TestNode, port: number) {
    this.node = node
    this.port = port
  }

  /** Starts the worker on a loopback address. It is stopped after the file's last test. */
  static async open(address: string, spool?: SpoolOptions): Promise<TestEdge> {
    const identity = await new TestCluster().member()
    const node = new TestNode(identity, { address, port: await freePort(), spool })
    const edge = new TestEdge(node, await freePort())
    after(() => edge.#close())
    edge.app = await edge.echo('app')
    edge.route({})
    node.listen([{ protocol: 'tcp', host: address, port: edge.port }])
    await eventually(() => edge.send('/'))
    return edge
  }

  /** Replaces the route table and the connections. The upstream `app` always exists. */
  route(spec: Partial<EdgeTableSpec>): void {
    this.#agent.destroy()
    this.#agent = new Agent({ keepAlive: true })
    const table = buildEdgeTable(this.node.id, {
      entryPoints: [{ name: 'web', protocol: 'tcp', port: this.port }],
      ...spec,
      upstreams: { app: { tasks: { app: this.app } }, ...spec.upstreams },
    })
    this.node.worker.receive({ kind: 'routes', table })
  }

  /** Routes `a.test` through the middlewares to one task. */
  use(middlewares: readonly Middleware[], address = this.app): void {
    const upstreams = { site: { tasks: { [`task-${address}`]: address } } }
    this.route({ http: [httpRoute('a.test', 'site', { middlewares })], upstreams })
  }

  /** Starts an HTTP task, and returns its `host:port`. */
  async serve(listener: RequestListener, configure?: (server: Server) => void): Promise<string> {
    const server = createServer(listener)
    configure?.(server)
    this.#servers.push(server)
    await once(server.listen(0, '127.0.0.1'), 'listening')
    return `127.0.0.1:${(server.address() as AddressInfo).port}`
  }

  /** Starts a task that responds with a `SeenRequest`. */
  echo(task: string): Promise<string> {
    return this.serve((incoming, response) => {
      const { method, url, headers } = incoming
      void buffer(incoming).then(
        (body) => response.end(JSON.stringify({ task, method, url, headers, body: String(body) })),
        () => {},
      )
    })
  }

  /** Sends a request, and resolves when the response head has arrived. */
  async begin(path: string, spec: RequestSpec = {}): Promise<IncomingMessage> {
    const { host = 'a.test', method = 'GET', headers, body } = spec
    const target = { host: this.node.address, port: this.port, agent: this.#agent }
    const outgoing = request({ ...target, path, method, headers: { host, ...headers } }).end(body)
    const [response] = (await once(outgoing, 'response')) as [IncomingMessage]
    outgoing.on('error', () => {})
    return response
  }

  async send(path: string, spec?: RequestSpec): Promise<Reply> {
    const response = await this.begin(path, spec)
    const { statusCode: status = 0, headers } = response
    return { status, headers, body: await buffer(response) }
  }

  async statusOf(path: string, spec?: RequestSpec): Promise<number> {
    return (await this.send(path, spec)).status
  }

  /** Returns the request as an echo task has received it. */
  async seen(path: string, spec?: RequestSpec): Promise<SeenRequest> {
    const { status, body } = await this.send(path, spec)
    if (status !== 200) throw new Error(`${path}: status ${status}: ${String(body)}`)
    return JSON.parse(String(body)) as SeenRequest
  }

  #close(): void {
    this.#agent.destroy()
    this.node.worker.stop()
    for (const server of this.#servers) server.close().closeAllConnections()
  }
}
