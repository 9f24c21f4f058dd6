import type { Server } from 'node:net'
import type { ConnectionBalancer } from '../connection-balancer.ts'
import type { AcceptTarget, ListenerHandler, ListenerId, ListenSpec } from '../loop.ts'
import { createRawServer, detachFd, nativeSockets } from './node-socket.ts'
import { handleOf, openHandle, type TcpHandle } from './tcp-handle.ts'

const maxAcceptsPerIteration = 256

export interface NodeListenersHost {
  onClient(client: TcpHandle, target: AcceptTarget): void
  isHighLoad(): boolean
}

interface Listener extends AcceptTarget {
  readonly server: Server
  port: number
}

/** The listening sockets of a `NodeLoop`. Listener ids are never reused. */
export class NodeListeners {
  readonly #listeners = new Map<ListenerId, Listener>()
  /** The listeners that are bound, by port. */
  readonly #byPort = new Map<number, readonly Listener[]>()
  /**
   * Passes accepted sockets to less loaded threads. Null if this thread does not balance
   * connections with others.
   */
  readonly #handoff: ConnectionHandoff | null
  readonly #host: NodeListenersHost
  #nextId = 1

  constructor(handoff: ConnectionHandoff | null, host: NodeListenersHost) {
    this.#handoff = handoff
    this.#host = host
  }

  open(spec: ListenSpec, handler: ListenerHandler): ListenerId {
    const id = this.#nextId++ as ListenerId
    const server = createRawServer(spec, {
      onListening: (at) => {
        listener.port = at.port
        this.#byPort.set(at.port, [...(this.#byPort.get(at.port) ?? []), listener])
        this.#handoff?.balancer.open(at.port)
        handler.onListening(at)
      },
      onListenFailed: (code) => {
        if (this.#listeners.delete(id)) handler.onListenFailed(code)
      },
      onClient: (handle) => {
        if (!this.#handoff?.tryHandOff(handle, listener.port)) this.#host.onClient(handle, listener)
        if (this.#host.isHighLoad()) this.#acceptBacklog(listener)
      },
    })
    const listener: Listener = { server, handler, port: spec.port }
    this.#listeners.set(id, listener)
    return id
  }

  close(id: ListenerId): void {
    const listener = this.#listeners.get(id)
    if (listener === undefined) return
    this.#listeners.delete(id)
    listener.server.close()
    const others = this.#byPort.get(listener.port)?.filter((other) => other !== listener) ?? []
    if (others.length > 0) return void this.#byPort.set(listener.port, others)
    this.#byPort.delete(listener.port)
    this.#handoff?.balancer.close(listener.port)
  }

  stopAccepting(): void {
    for (const { server, port } of this.#listeners.values()) {
      server.close()
      this.#handoff?.balancer.close(port)
    }
  }

  closeAll(): void {
    for (const id of this.#listeners.keys()) this.close(id)
  }

  at(port = 0): AcceptTarget | undefined {
    return this.#byPort.get(port)?.[0]
  }

  /**
   * Accepts the clients that are waiting. libuv accepts only one per loop iteration, and with
   * thousands of busy connections an iteration takes 100 ms.
   */
  #acceptBacklog(listener: Listener): void {
    for (let count = 0; count < maxAcceptsPerIteration; count++) {
      const fd = nativeSockets()?.accept(handleOf(listener.server)?.fd ?? -1) ?? null
      if (fd === null) return
      this.#host.onClient(openHandle(fd), listener)
    }
  }
}

/** An accepted socket on its way to thread `to`, for which it is already counted. */
export interface Handoff {
  /** The socket's descriptor. */
  readonly client: number
  readonly port: number
  readonly to: number
}

/** Moves accepted sockets between threads of the `node` engine, by way of the main thread. */
export class ConnectionHandoff {
  readonly balancer: ConnectionBalancer
  readonly #send: (handoff: Handoff) => void

  constructor(balancer: ConnectionBalancer, send: (handoff: Handoff) => void) {
    this.balancer = balancer
    this.#send = send
  }

  /** Hands the socket to a less loaded thread. Returns false if it stays with this one. */
  tryHandOff(handle: TcpHandle, port: number): boolean {
    const to = this.balancer.pickThread(port)
    const client = to === null ? null : detachFd(handle)
    if (to === null || client === null) return false
    this.balancer.reserve(port, to)
    this.#send({ client, port, to })
    return true
  }
}
