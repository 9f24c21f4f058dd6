import type { Clock } from '#mesh/base/clock.ts'
import { Fifo } from '#mesh/base/fifo.ts'
import { headroom, slabBytes } from '../../kernel/arena.ts'
import type { TapQueue } from '../../kernel/tap.ts'
import { ConnectionTable } from '../connection-table.ts'
import { DeferredKeepalive, runDeferred } from '../deferred.ts'
import {
  type DialAddress,
  closeCauseOf,
  loopLimits,
  noopHandler,
  normalizeAddress,
  type AcceptTarget,
  type Address,
  type CongestionState,
  type Conn,
  type ConnectionHandler,
  type KeepAlive,
  type ListenerHandler,
  type ListenerId,
  type ListenSpec,
  type Loop,
  type Slab,
  type SlabOwner,
  type TransparentSource,
} from '../loop.ts'
import { BufferPool } from '../object-pool.ts'
import { DescriptorReserve } from '../resource-exhaustion.ts'
import { SlabTable } from '../slab-table.ts'
import { tapBuffer, TapReader, type TapHandler } from '../tap-reader.ts'
import { NodeConnection, type NodeConnectionHost } from './node-connection.ts'
import { NodeListeners, type ConnectionHandoff } from './node-listeners.ts'
import { nativeSockets, openTransparent, openWithSegmentLimit } from './node-socket.ts'
import { ReadBufferPool } from './read-buffer-pool.ts'
import {
  attachReader,
  connectHandle,
  createHandle,
  openHandle,
  type TcpHandle,
} from './tcp-handle.ts'

/** Largest payload of a TLS record. `node:tls` delivers each record in a separate event. */
const tlsRecordBytes = 16 * 1024

/**
 * The `Loop` of the `node` engine. It works on every platform, with one system call per read or
 * write.
 */
export class NodeLoop implements Loop {
  readonly #host: NodeConnectionHost
  readonly #connections: ConnectionTable<NodeConnection>
  readonly #slabs = new SlabTable()
  readonly #listeners: NodeListeners
  readonly #taps = new Set<TapReader>()
  readonly #keepalive: DeferredKeepalive
  readonly #readBuffers = new ReadBufferPool()
  /** The pooled buffers behind `allocate`, 4 MiB at most. */
  readonly #slabBuffers = new BufferPool(slabBytes, 64)
  /** The slab that refers to the shared read buffer, which the next read overwrites. */
  #sharedSlab: Slab | null = null
  readonly #deferred = new Fifo<() => void>()
  #isRunScheduled = false
  readonly #reserve = new DescriptorReserve()

  constructor(clock: Clock, handoff: ConnectionHandoff | null = null) {
    this.#connections = new ConnectionTable(handoff?.balancer ?? null)
    this.#host = {
      clock,
      readBuffers: this.#readBuffers,
      release: (slab) => this.release(slab),
      defer: (action) => this.defer(action),
      deliver: (connection, buffer, length) => this.#deliver(connection, buffer, length),
      markClosed: (connection) => this.#connections.markClosed(connection),
      remove: (connection) => void this.#connections.remove(connection),
    }
    this.#listeners = new NodeListeners(handoff, {
      onClient: (client, target) => this.#accept(client, target),
      isHighLoad: () => this.#connections.isHighLoad,
    })
    this.#keepalive = new DeferredKeepalive(clock, (conn, probes) =>
      this.#connections.find(conn)?.enableKeepAlive(probes),
    )
  }

  /** The number of slabs that have not been sent or released yet. For leak tests. */
  get slabsInUse(): number {
    return this.#slabs.size
  }

  listen(spec: ListenSpec, handler: ListenerHandler): ListenerId {
    return this.#listeners.open(spec, handler)
  }

  stopAccepting(): void {
    this.#listeners.stopAccepting()
  }

  unlisten(listener: ListenerId): void {
    this.#listeners.close(listener)
  }

  adopt(fd: number): void {
    this.#accept(openHandle(fd), null)
  }

  attach(fd: number, createHandler: (conn: Conn) => ConnectionHandler): Conn {
    const connection = this.#add(openHandle(fd), noopHandler)
    connection.markConnected(fd)
    connection.handler = createHandler(connection.conn)
    return connection.conn
  }

  connect(
    to: DialAddress,
    handler: ConnectionHandler,
    timeoutMs: number,
    source?: TransparentSource,
  ): Conn {
    const fd = openTransparent(source, 'tcp') ?? openWithSegmentLimit(to)
    const handle = fd === null ? createHandle() : openHandle(fd)
    const connection = this.#add(handle, handler)
    handle.setNoDelay(true)
    const failure = connectHandle(handle, to, (code) =>
      this.#onConnectResult(connection, handle, code),
    )
    if (failure !== null) connection.fail(closeCauseOf(failure, false))
    // A local task has usually accepted by then, which saves the timer.
    this.defer(() => connection.startConnectTimeout(timeoutMs))
    return connection.conn
  }

  /**
   * Starts delivering the frames of a TAP queue. libuv reads the descriptor as a stream, one frame
   * at a time, so after each such frame the rest of a batch is read directly.
   */
  readTap(queue: TapQueue, handler: TapHandler): TapReader {
    const handle = openHandle(queue.fd)
    const reader = new TapReader(queue, handler, () => {
      this.#taps.delete(reader)
      handle.close()
    })
    attachReader(handle, tapBuffer, {
      onRead: (length) => {
        handler.onFrame(tapBuffer, length)
        reader.readBatch()
        return undefined
      },
      onReadEnd: (code) => reader.fail(code),
    })
    handle.readStart()
    this.#taps.add(reader)
    return reader
  }

  bytesOf(slab: Slab): Uint8Array {
    return this.#slabs.get(slab).memory
  }

  release(slab: Slab): void {
    if (slab === this.#sharedSlab) this.#sharedSlab = null
    this.#slabs.release(this.#slabs.get(slab))
  }

  wrap(bytes: Uint8Array, owner?: SlabOwner): Slab {
    return this.#slabs.add(bytes, owner, bytes.length).slab
  }

  allocate(length: number, owner?: SlabOwner): Slab {
    const buffer = this.#slabBuffers.acquire(headroom + length)
    const onFreed = (): void => {
      this.#slabBuffers.release(buffer)
      owner?.onFreed(length)
    }
    return this.wrap(buffer, { onFreed })
  }

  send(conn: Conn, slab: Slab, offset: number, length: number): boolean {
    const connection = this.#connections.find(conn)
    if (connection !== null && connection.queuedBytes + length > loopLimits.maxQueuedBytes) {
      connection.fail('overflow')
    }
    if (connection === null || connection.isDiscarding) {
      this.release(slab)
      return connection?.readAfterReset?.discard(length) ?? true
    }

    const { memory, owner } = this.#slabs.get(slab)
    // More records of a bulk tunnel stream follow in this iteration and share one write.
    const isRecord = owner !== undefined && length >= tlsRecordBytes / 2 && length <= tlsRecordBytes
    const written = isRecord ? 0 : connection.sendNow(memory, offset, length)
    if (written === length) {
      this.release(slab)
      return true
    }

    if (slab === this.#sharedSlab) this.#copyOutOfShared(slab, offset + length)
    const rest = this.bytesOf(slab).subarray(offset + written, offset + length)
    // The slab is kept only if its owner needs to know when the bytes are written.
    if (owner === undefined) this.release(slab)
    return connection.queue(rest, owner === undefined ? null : slab)
  }

  pause(conn: Conn): void {
    this.#connections.find(conn)?.setPaused(true)
  }

  resume(conn: Conn): void {
    this.#connections.find(conn)?.setPaused(false)
  }

  shutdown(conn: Conn): void {
    this.#connections.find(conn)?.shutdown()
  }

  reset(conn: Conn): void {
    this.#connections.find(conn)?.reset()
  }

  resetAfterFlush(conn: Conn): void {
    this.#connections.find(conn)?.resetAfterFlush()
  }

  close(conn: Conn): void {
    this.#connections.find(conn)?.close()
  }

  ackedBytes(conn: Conn): number {
    return this.#connections.find(conn)?.ackedBytes ?? 0
  }

  unsentBytes(conn: Conn): number {
    const connection = this.#connections.find(conn)
    return nativeSockets()?.unsentBytes(connection?.fd ?? -1) ?? connection?.queuedBytes ?? 0
  }

  congestionState(conn: Conn): CongestionState | null {
    return nativeSockets()?.congestionState(this.#connections.find(conn)?.fd ?? -1) ?? null
  }

  limitUnsent(conn: Conn, bytes: number): void {
    nativeSockets()?.limitUnsent(this.#connections.find(conn)?.fd ?? -1, bytes)
  }

  limitReceiveBuffer(conn: Conn, bytes: number): void {
    nativeSockets()?.limitReceiveBuffer(this.#connections.find(conn)?.fd ?? -1, bytes)
  }

  setReceiveBuffer(conn: Conn, bytes: number): void {
    nativeSockets()?.setReceiveBuffer(this.#connections.find(conn)?.fd ?? -1, bytes)
  }

  setKeepAlive(conn: Conn, probes: KeepAlive): void {
    this.#keepalive.add(conn, probes)
  }

  get openSockets(): number {
    return this.#connections.openSockets
  }

  hasUnsent(): boolean {
    return this.#connections.all().some((connection) => connection.hasUnsent)
  }

  remoteAddress(conn: Conn): Address {
    return this.#connections.find(conn)?.remoteAddress ?? normalizeAddress(null)
  }

  originalDestination(conn: Conn): Address | null {
    return nativeSockets()?.originalDestination(this.#connections.find(conn)?.fd ?? -1) ?? null
  }

  localAddress(conn: Conn): Address {
    return this.#connections.find(conn)?.localAddress ?? normalizeAddress(null)
  }

  defer(action: () => void): void {
    this.#deferred.push(action)
    if (this.#isRunScheduled) return
    this.#isRunScheduled = true
    setImmediate(() => {
      this.#isRunScheduled = false
      runDeferred(this.#deferred)
    })
  }

  yieldToNode(): void {}

  stop(): void {
    this.#listeners.closeAll()
    for (const reader of this.#taps) reader.close()
    for (const connection of this.#connections.all()) connection.reset()
  }

  /**
   * Adds an accepted socket to the loop and offers it to its listener, or resets it. For an adopted
   * socket `acceptedBy` is null, and the listener is found by the local port.
   */
  #accept(handle: TcpHandle, acceptedBy: AcceptTarget | null): void {
    if (this.#connections.isFull) return void handle.reset()
    const connection = this.#add(handle, noopHandler)
    connection.markConnected(handle.fd)
    const target = acceptedBy ?? this.#listeners.at(connection.localAddress.port)
    if (target === undefined || connection.remoteAddress.host === '') return connection.reset()
    if (this.#reserve.has(connection.fd)) {
      target.handler.onExhausted?.('no-descriptors')
      return connection.reset()
    }
    this.#connections.markAccepted(connection, target.port)
    const handler = target.handler.onAccept(connection.conn)
    if (handler === null) connection.reset()
    else connection.handler = handler
  }

  #onConnectResult(connection: NodeConnection, handle: TcpHandle, code: string | null): void {
    if (!connection.isDialling) return
    if (code !== null) return connection.fail(closeCauseOf(code, false))
    const { fd } = handle
    if (this.#reserve.has(fd)) return connection.fail('no-descriptors')
    connection.markConnected(fd)
    if (!connection.isDetached) connection.handler.onConnected(connection.conn)
  }

  #deliver({ conn, handler }: NodeConnection, buffer: Uint8Array, length: number): void {
    if (buffer !== this.#readBuffers.shared) {
      const slab = this.wrap(buffer, { onFreed: () => this.#readBuffers.release(buffer) })
      return handler.onReceive(conn, slab, 0, length)
    }
    // The handler usually consumes the slab before it returns. Only otherwise is a copy needed.
    const slab = this.wrap(buffer)
    this.#sharedSlab = slab
    handler.onReceive(conn, slab, 0, length)
    if (this.#sharedSlab === slab) this.#copyOutOfShared(slab, length)
  }

  #copyOutOfShared(slab: Slab, length: number): void {
    this.#slabs.get(slab).memory = this.#readBuffers.shared.slice(0, length)
    this.#sharedSlab = null
  }

  #add(handle: TcpHandle, handler: ConnectionHandler): NodeConnection {
    const conn = this.#connections.allocateId()
    this.#keepalive.add(conn)
    return this.#connections.add(new NodeConnection(conn, handle, handler, this.#host))
  }
}
