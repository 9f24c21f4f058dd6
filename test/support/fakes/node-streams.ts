import { once } from 'node:events'
import { createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { NodeStreams } from '#node/streams/node-streams.ts'

/** The streams of several nodes over plain HTTP. A header takes the place of the certificate. */
export class StreamNetwork implements Disposable {
  readonly members = new Set<NodeId>()
  readonly managers = new Set<NodeId>()
  readonly #ports = new Map<NodeId, number>()
  readonly #scope = new DisposableStack()

  /** Adds a node, or replaces its streams as a restart does. */
  async add(self: NodeId, idleTimeoutMs?: number): Promise<NodeStreams> {
    this.members.add(self)
    const streams = new NodeStreams({
      idleTimeoutMs,
      roleOf: (node) => {
        if (!this.members.has(node)) return undefined
        return this.managers.has(node) ? 'manager' : 'worker'
      },
      request: (node, path, options) => {
        const address = { host: '127.0.0.1', port: this.#ports.get(node), agent: false }
        return request({ ...options, ...address, path }).setHeader('x-node', self)
      },
    })
    const server = createServer().on('upgrade', (req, socket) => {
      void streams.accept(nodeId(String(req.headers['x-node'])), req, socket)
    })
    await once(server.listen(0, '127.0.0.1'), 'listening')
    this.#ports.set(self, (server.address() as AddressInfo).port)
    this.#scope.defer(() => server.close())
    return this.#scope.use(streams)
  }

  [Symbol.dispose](): void {
    this.#scope.dispose()
  }
}
