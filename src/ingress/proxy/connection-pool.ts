import type { UpstreamConnections } from '#model/edge/route-model.ts'
import type { ConnectionOwner, SharedConnection, UpstreamStream } from '../http/message/streams.ts'
import { HostDialer, type HttpDial } from './host-dialer.ts'

/**
 * How long an idle connection is kept if its server announces no idle timeout. Common servers close
 * after five seconds or more.
 */
const defaultIdleMs = 4000
/** The pool closes a connection this long before the server's announced timeout. */
const idleMarginMs = 1000
/** A request that cannot be retried uses only a connection with half of its idle time left. */
const nonRetryableIdleShare = 0.5
/**
 * Limit on the idle connections of one pool. It is generous, so that a burst can reuse its
 * connections: a dial costs more than a request.
 */
const maxIdleConnections = 1024
/**
 * How long an idle connection that is private to one client is kept. The client's login ends with
 * the connection, so it stays as long as in Traefik.
 */
const privateIdleMs = 90_000
/**
 * Lower bound of a private connection's idle time. The requests of a login need the same
 * connection, however short the announced timeout is.
 */
const minPrivateIdleMs = 1000
/**
 * Limit on the idle connections of one client's private pool. It is low, because no limit of the
 * client counts idle connections.
 */
const maxPrivateIdleConnections = 8
/** How long a graceful close may take before the connection is reset. */
const closeTimeoutMs = 2000

/**
 * The connections to one upstream host that requests can use: the idle ones of HTTP/1.1, and all of
 * HTTP/2. Times are monotonic milliseconds.
 */
export class ConnectionPool implements ConnectionOwner {
  readonly dialer: HostDialer = new HostDialer(this)
  /** Whether the pool belongs to one client connection. */
  readonly isPrivate: boolean
  /** The most recently used connection is last. */
  readonly #idle: UpstreamStream[] = []
  /** Connections that are closing gracefully, with their deadlines. */
  readonly #closing = new Map<UpstreamStream, number>()
  readonly #shared = new Set<SharedConnection>()
  /** The upstream's limits on idle connections, as of the last `release`. */
  #limits: UpstreamConnections | undefined

  constructor(isPrivate: boolean) {
    this.isPrivate = isPrivate
  }

  get isEmpty(): boolean {
    return this.#idle.length === 0 && this.#closing.size === 0 && this.#shared.size === 0
  }

  /** Returns a stream on an open connection, or null. */
  acquireStream(
    scheme: HttpDial['scheme'],
    nowMs: number,
    isRetryable: boolean,
  ): UpstreamStream | null {
    const shared = scheme === 'http' ? null : this.acquireShared()
    return shared !== null || scheme === 'h2c' ? shared : this.#acquireIdle(nowMs, isRetryable)
  }

  /** Opens a stream on the oldest connection that has room, so that surplus ones become idle. */
  acquireShared(): UpstreamStream | null {
    if (this.#shared.size === 0) return null
    for (const connection of this.#shared) {
      if (connection.hasCapacity) return connection.openStream()
    }
    return null
  }

  addShared(connection: SharedConnection): void {
    this.#shared.add(connection)
  }

  removeShared(connection: SharedConnection): void {
    this.#shared.delete(connection)
  }

  /** Takes the most recently used connection, which the server is least likely to have closed. */
  #acquireIdle(nowMs: number, isRetryable: boolean): UpstreamStream | null {
    for (;;) {
      const stream = this.#idle.pop()
      if (stream === undefined) return null
      const idleMs = nowMs - stream.idleSinceMs
      const limitMs = this.#maxIdleMs(stream)
      // Closing a private connection costs a login, so the margin to an announced timeout must suffice.
      const isSafe = isRetryable || (this.isPrivate && stream.keepAliveSeconds !== null)
      if (idleMs < (isSafe ? limitMs : limitMs * nonRetryableIdleShare)) return stream
      this.close(stream, nowMs)
    }
  }

  /** Keeps a connection for reuse, or closes it if the pool is full or its idle timeout is too short. */
  release(stream: UpstreamStream, nowMs: number, limits?: UpstreamConnections): void {
    this.#limits = limits
    const ownMax = this.isPrivate ? maxPrivateIdleConnections : maxIdleConnections
    const max = Math.min(ownMax, limits?.maxIdle ?? ownMax)
    if (this.#idle.length >= max || this.#maxIdleMs(stream) <= 0) {
      this.close(stream, nowMs)
      return
    }
    // Push first: `setIdle` may deliver unexpected bytes, and `onIdleClosed` must then find it.
    this.#idle.push(stream)
    stream.setIdle(nowMs)
  }

  /** Closes a connection gracefully. It must not be idle in the pool. */
  close(stream: UpstreamStream, nowMs: number): void {
    this.#closing.set(stream, nowMs + closeTimeoutMs)
    stream.close()
  }

  onIdleClosed(stream: UpstreamStream): void {
    const at = this.#idle.indexOf(stream)
    if (at >= 0) this.#idle.splice(at, 1)
    this.#closing.delete(stream)
  }

  /**
   * Closes all idle connections gracefully. A shared connection that is in use closes after its
   * last stream.
   */
  closeIdle(nowMs: number): void {
    for (const connection of this.#shared) connection.drain()
    for (const stream of this.#idle.splice(0)) this.close(stream, nowMs)
  }

  /** Closes connections that have been idle too long, and resets those that did not close in time. */
  sweep(nowMs: number): void {
    if (this.isEmpty) return
    for (const connection of this.#shared) connection.sweep(nowMs)
    for (let oldest = this.#idle[0]; oldest !== undefined; oldest = this.#idle[0]) {
      if (nowMs - oldest.idleSinceMs < this.#maxIdleMs(oldest)) break
      this.#idle.shift()
      this.close(oldest, nowMs)
    }
    for (const [stream, deadlineMs] of this.#closing) {
      if (nowMs < deadlineMs) continue
      this.#closing.delete(stream)
      stream.reset()
    }
  }

  /** Frees the descriptors of the idle HTTP/1.1 connections at once. */
  resetIdle(): void {
    for (const stream of this.#idle.splice(0)) stream.reset()
  }

  resetAll(): void {
    for (const connection of this.#shared) connection.reset()
    this.resetIdle()
    for (const stream of this.#closing.keys()) stream.reset()
    this.#closing.clear()
  }

  #maxIdleMs(stream: UpstreamStream): number {
    const idleMs = this.#safeIdleMs(stream)
    return Math.min(idleMs, this.#limits?.maxIdleMs ?? idleMs)
  }

  /** How long the task is unlikely to close the connection. */
  #safeIdleMs({ keepAliveSeconds }: UpstreamStream): number {
    if (keepAliveSeconds === null) return this.isPrivate ? privateIdleMs : defaultIdleMs
    const idleMs = keepAliveSeconds * 1000 - idleMarginMs
    return this.isPrivate ? Math.min(Math.max(idleMs, minPrivateIdleMs), privateIdleMs) : idleMs
  }
}
