import { once } from 'node:events'
import { createServer, request } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Duplex } from 'node:stream'
import type { Clock } from '#mesh/base/clock.ts'
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { NodeStreams } from '#node/streams/node-streams.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

/** The streams of several nodes over plain HTTP. A header takes the place of the certificate. */
export class StreamNetwork implements Disposable {
  readonly members = new Set<NodeId>()
  readonly managers = new Set<NodeId>()
  /** The nodes that membership lists as dead. */
  readonly down = new Set<NodeId>()
  /** For the nodes that are added later. */
  clock: Clock = systemClock
  /** The connections that the nodes have accepted. */
  readonly sockets = new Set<Duplex>()
  readonly #ports = new Map<NodeId, number>()
  readonly #scope = new DisposableStack()

  /** Adds a node, or replaces its streams as a restart does. */
  async add(self: NodeId, idleTimeoutMs?: number): Promise<NodeStreams> {
    this.members.add(self)
    const streams = new NodeStreams({
      idleTimeoutMs,
      clock: this.clock,
      isDown: (node) => this.down.has(node),
      lostAfterMs: () => 15_000,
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
      this.sockets.add(socket.once('close', () => this.sockets.delete(socket)))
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
