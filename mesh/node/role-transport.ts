import type { NodeId } from '../base/ids.ts'
import { MeshError } from '../base/mesh-error.ts'
import type {
  ConnectionListener,
  FrameStream,
  RequestHandler,
  Transport,
} from '../transport/transport.ts'

type FrameListener = (from: NodeId, frame: Uint8Array) => void
type StreamListener = (stream: FrameStream) => void

/**
 * A `Transport` whose listeners can be removed. The underlying transport keeps listeners
 * permanently, but those of a role must end with it, and a later role may serve the same protocols.
 */
export class RoleTransport implements Transport {
  readonly #transport: Transport
  readonly #served = new Set<string>()
  readonly #frames = new Map<string, FrameListener>()
  readonly #requestHandlers = new Map<string, RequestHandler>()
  readonly #streams = new Map<string, StreamListener>()
  readonly #connections = new Set<ConnectionListener>()

  constructor(transport: Transport) {
    this.#transport = transport
    transport.onConnection((node, event) => {
      for (const listener of this.#connections) listener(node, event)
    })
  }

  /** Called when a role ends. Later frames are dropped, and requests and streams are refused. */
  removeListeners(): void {
    this.#frames.clear()
    this.#requestHandlers.clear()
    this.#streams.clear()
    this.#connections.clear()
  }

  send(to: NodeId, protocol: string, frame: Uint8Array): boolean {
    return this.#transport.send(to, protocol, frame)
  }

  onFrame(protocol: string, listener: FrameListener): void {
    this.#frames.set(protocol, listener)
    this.#serveOnce(protocol, () =>
      this.#transport.onFrame(protocol, (from, frame) => this.#frames.get(protocol)?.(from, frame)),
    )
  }

  request(to: NodeId, protocol: string, frame: Uint8Array, timeoutMs: number): Promise<Uint8Array> {
    return this.#transport.request(to, protocol, frame, timeoutMs)
  }

  onRequest(protocol: string, handler: RequestHandler): void {
    this.#requestHandlers.set(protocol, handler)
    this.#serveOnce(protocol, () =>
      this.#transport.onRequest(protocol, async (from, frame) => {
        const current = this.#requestHandlers.get(protocol)
        if (current !== undefined) return current(from, frame)
        throw new MeshError({ code: 'transport/not-served', protocol })
      }),
    )
  }

  openStream(to: NodeId, protocol: string): Promise<FrameStream> {
    return this.#transport.openStream(to, protocol)
  }

  onStream(protocol: string, listener: StreamListener): void {
    this.#streams.set(protocol, listener)
    this.#serveOnce(protocol, () =>
      this.#transport.onStream(protocol, (stream) => {
        const current = this.#streams.get(protocol)
        if (current === undefined) stream.close()
        else current(stream)
      }),
    )
  }

  connected(): readonly NodeId[] {
    return this.#transport.connected()
  }

  managers(): readonly NodeId[] {
    return this.#transport.managers()
  }

  onConnection(listener: ConnectionListener): void {
    this.#connections.add(listener)
  }

  #serveOnce(protocol: string, serve: () => void): void {
    if (this.#served.has(protocol)) return
    this.#served.add(protocol)
    serve()
  }
}
