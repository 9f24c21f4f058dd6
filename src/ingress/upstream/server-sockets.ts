// The sockets for requests that the proxy itself sends to servers outside the cluster.
import type { Socket } from 'node:net'

type Fields = readonly (readonly [name: string, value: string])[]

/** A request without a body. Text has one character for each byte. */
export interface ServerRequest {
  readonly method: string
  readonly target: string
  /** The header fields, including Host. */
  readonly fields: Fields
  readonly maxHeadBytes: number
  /** Limit on the response's body. Null if the body is not read. */
  readonly maxBodyBytes: number | null
  readonly signal: AbortSignal
}

/** The final response to a `ServerRequest`. */
export interface ServerResponse {
  readonly status: number
  readonly fields: Fields
  readonly body: string
  /** The socket may carry another request. */
  readonly isReusable: boolean
}

/** Sends a request on a socket, which it leaves open. It rejects unless a valid response arrives. */
export type SocketSender = (socket: Socket, request: ServerRequest) => Promise<ServerResponse>

const maxSockets = 256
const maxIdleSockets = 16
const idleTimeoutMs = 30_000

/** The keep-alive sockets to one server. A caller ends its use of one by `release` or by destroying it. */
export class SocketPool {
  readonly #connect: () => Socket
  readonly #onEmpty: () => void
  readonly #open = new Set<Socket>()
  readonly #idle = new Set<Socket>()
  /**
   * The callers that wait for a socket, in the order of their arrival. Each belongs to a client's
   * request, which the node's limits count.
   */
  readonly #waiting = new Set<PromiseWithResolvers<Socket>>()

  /**
   * Creates an empty pool.
   *
   * @param onEmpty - Called when its last socket has closed.
   */
  constructor(connect: () => Socket, onEmpty: () => void) {
    this.#connect = connect
    this.#onEmpty = onEmpty
  }

  /** Resolves to an idle or a new socket. It rejects if `signal` aborts, or the pool is destroyed. */
  async acquire(signal: AbortSignal): Promise<Socket> {
    signal.throwIfAborted()
    const waiter = Promise.withResolvers<Socket>()
    const leave = (): void => {
      this.#waiting.delete(waiter)
      waiter.reject(signal.reason)
    }
    signal.addEventListener('abort', leave)
    this.#waiting.add(waiter)
    this.#dispatch()
    return waiter.promise.finally(() => signal.removeEventListener('abort', leave))
  }

  release(socket: Socket): void {
    if (!socket.writable || this.#idle.size >= maxIdleSockets) return void socket.destroy()
    this.#idle.add(socket.setTimeout(idleTimeoutMs).unref())
    this.#dispatch()
  }

  destroy(): void {
    for (const waiter of this.#waiting) waiter.reject(new Error('its connections were closed'))
    this.#waiting.clear()
    for (const socket of this.#open) socket.destroy()
  }

  #dispatch(): void {
    for (const waiter of this.#waiting) {
      const idle = [...this.#idle].findLast((socket) => socket.writable)
      if (idle === undefined && this.#open.size >= maxSockets) return
      if (idle !== undefined) this.#idle.delete(idle)
      this.#waiting.delete(waiter)
      waiter.resolve(idle?.setTimeout(0).ref() ?? this.#add())
    }
  }

  #add(): Socket {
    const socket = this.#connect().setNoDelay()
    const closeIfIdle = (): void => {
      if (this.#idle.has(socket)) socket.destroy()
    }
    this.#open.add(socket)
    // The user of a socket gets its errors, and each of them ends in `close`.
    socket.on('error', () => {})
    socket.on('data', closeIfIdle).on('timeout', closeIfIdle)
    return socket.on('close', () => {
      this.#open.delete(socket)
      this.#idle.delete(socket)
      this.#dispatch()
      if (this.#open.size === 0) this.#onEmpty()
    })
  }
}
