import type { Clock } from '../../../mesh/base/clock.ts'
import { headroom, slabBytes } from '../../kernel/arena.ts'
import { DeferredQueue } from '../deferred-queue.ts'
import type { AcceptTarget } from '../accept-target.ts'
import type { ConnectionHandoff } from '../connection-handoff.ts'
import { causeOf, unheard } from '../close-cause.ts'
import { firstOf, slotOf, successorOf } from '../connection-id.ts'
import { DescriptorReserve } from '../descriptor-limit.ts'
import { crowd, loopLimits } from '../limits.ts'
import {
  normalizeAddress,
  type ListenerHandler,
  type Address,
  type Conn,
  type ConnectionHandler,
  type ListenerId,
  type ListenSpec,
  type Loop,
  type Slab,
  type SlabOwner,
} from '../loop.ts'
import { NodeConnection, type NodeConnectionHost } from './node-connection.ts'
import { NodeListeners } from './node-listeners.ts'
import { ReadBufferPool } from './read-buffer-pool.ts'
import { BufferPool } from '../buffer-pool.ts'
import { SlabTable } from '../uring/slab-table.ts'
import { dial, handleOn, newHandle, type TcpHandle } from './tcp-handle.ts'
import { DeferredKeepalive } from '../deferred-keepalive.ts'

/** `node:tls` tells of each record by itself. */
const recordBytes = 16 * 1024

/** The loop over Node's own sockets: works everywhere, and calls the kernel for each read and write. */
export class NodeLoop implements Loop {
  readonly #host: NodeConnectionHost
  /** Null: this thread is alone. */
  readonly #sharing: ConnectionHandoff | null
  readonly #connections: (NodeConnection | null)[] = []
  /** What the next ones are called. */
  readonly #free: Conn[] = []
  readonly #slabs = new SlabTable()
  readonly #listeners: NodeListeners
  readonly #unsettled: DeferredKeepalive
  readonly #rooms = new ReadBufferPool()
  /** For `allocate`: 4 MB at most. */
  readonly #spare = new BufferPool(slabBytes, 64)
  /** The slab that lies where the next read will. */
  #landed: Slab | null = null
  readonly #turnEnd = new DeferredQueue()
  readonly #reserve = new DescriptorReserve()

  constructor(clock: Clock, sharing: ConnectionHandoff | null = null) {
    this.#sharing = sharing
    this.#host = {
      clock,
      rooms: this.#rooms,
      release: (slab) => this.release(slab),
      defer: (action) => this.defer(action),
      deliver: (connection, room, length) => this.#deliver(connection, room, length),
      forget: (connection) => this.#forget(connection),
    }
    this.#listeners = new NodeListeners(sharing, {
      onClient: (client, through) => this.#accept(client, through),
      isCrowded: () => this.#count > crowd,
    })
    this.#unsettled = new DeferredKeepalive(clock, (conn) => this.#find(conn)?.settle())
  }

  /** None, once everything that came has been sent on or released. */
  get slabsInUse(): number {
    return this.#slabs.held
  }

  listen(spec: ListenSpec, acceptor: ListenerHandler): ListenerId {
    return this.#listeners.open(spec, acceptor)
  }

  unlisten(listening: ListenerId): void {
    this.#listeners.close(listening)
  }

  adopt(client: number): void {
    this.#accept(handleOn(client), null)
  }

  connect(to: Address, handler: ConnectionHandler, timeoutMs: number): Conn {
    const handle = newHandle()
    const connection = this.#add(handle, handler)
    handle.setNoDelay(true)
    const failure = dial(handle, to, (code) => this.#dialled(connection, handle, code))
    if (failure !== null) connection.fail(causeOf(failure, false))
    // A task of this machine has answered by then, and costs no timer.
    this.defer(() => connection.limitDial(timeoutMs))
    return connection.conn
  }

  bytesOf(slab: Slab): Uint8Array {
    return this.#slabs.of(slab).memory
  }

  release(slab: Slab): void {
    if (slab === this.#landed) this.#landed = null
    this.#slabs.release(this.#slabs.of(slab))
  }

  wrap(bytes: Uint8Array, owner?: SlabOwner): Slab {
    return this.#slabs.add(bytes, owner, bytes.length).slab
  }

  allocate(length: number, owner?: SlabOwner): Slab {
    const room = this.#spare.take(headroom + length)
    const onFreed = (): void => {
      this.#spare.giveBack(room)
      owner?.onFreed(length)
    }
    return this.wrap(room, { onFreed })
  }

  send(conn: Conn, slab: Slab, offset: number, length: number): boolean {
    const connection = this.#find(conn)
    if (connection !== null && connection.queuedBytes + length > loopLimits.queuedBytes) {
      connection.fail('overflow')
    }
    if (connection === null || connection.isDeaf) {
      this.release(slab)
      return connection?.lastWords?.drop(length) ?? true
    }
    const { memory, owner } = this.#slabs.of(slab)
    // More of a long stream comes in the same turn, and leaves with it.
    const isRecord = owner !== undefined && length >= recordBytes / 2 && length <= recordBytes
    const taken = isRecord ? 0 : connection.sendNow(memory, offset, length)
    if (taken === length) {
      this.release(slab)
      return true
    }
    if (slab === this.#landed) this.#moveOut(slab, offset + length)
    const rest = this.bytesOf(slab).subarray(offset + taken, offset + length)
    // Only an owner minds how long the bytes wait.
    if (owner === undefined) this.release(slab)
    return connection.queue(rest, owner === undefined ? null : slab)
  }

  pause(conn: Conn): void {
    this.#find(conn)?.setPaused(true)
  }

  resume(conn: Conn): void {
    this.#find(conn)?.setPaused(false)
  }

  shutdown(conn: Conn): void {
    this.#find(conn)?.shutdown()
  }

  reset(conn: Conn): void {
    this.#find(conn)?.reset()
  }

  resetAfterFlush(conn: Conn): void {
    this.#find(conn)?.resetAfterFlush()
  }

  close(conn: Conn): void {
    this.#find(conn)?.close()
  }

  ackedBytes(conn: Conn): number {
    return this.#find(conn)?.takenBytes ?? 0
  }

  hasUnsent(): boolean {
    return this.#connections.some((each) => each?.hasUnsent === true)
  }

  remoteAddress(conn: Conn): Address {
    return this.#find(conn)?.remoteAddress ?? normalizeAddress(null)
  }

  localAddress(conn: Conn): Address {
    return this.#find(conn)?.localAddress ?? normalizeAddress(null)
  }

  defer(action: () => void): void {
    if (this.#turnEnd.isEmpty) setImmediate(() => this.#turnEnd.run())
    this.#turnEnd.add(action)
  }

  yieldToNode(): void {}

  stop(): void {
    this.#listeners.closeAll()
    for (const connection of this.#connections) connection?.reset()
  }

  get #count(): number {
    return this.#connections.length - this.#free.length
  }

  /** Where it came in, its socket says if nobody else does. */
  #accept(handle: TcpHandle, known: AcceptTarget | null): void {
    if (this.#count >= loopLimits.connections) return void handle.reset()
    const connection = this.#add(handle, unheard)
    connection.connected(handle.fd)
    const entry = known ?? this.#listeners.at(connection.localAddress.port)
    if (entry === undefined || connection.remoteAddress.host === '') return connection.reset()
    if (this.#reserve.has(connection.fd)) {
      entry.acceptor.onExhausted?.('no-descriptors')
      return connection.reset()
    }
    connection.entryPort = entry.port
    this.#sharing?.shares.came(entry.port)
    const handler = entry.acceptor.onAccept(connection.conn)
    if (handler === null) connection.reset()
    else connection.handler = handler
  }

  #dialled(connection: NodeConnection, handle: TcpHandle, code: string | null): void {
    if (!connection.isDialling) return
    if (code !== null) return connection.fail(causeOf(code, false))
    const { fd } = handle
    if (this.#reserve.has(fd)) return connection.fail('no-descriptors')
    connection.connected(fd)
    if (!connection.isSilent) connection.handler.onConnected(connection.conn)
  }

  #deliver({ conn, handler }: NodeConnection, room: Uint8Array, length: number): void {
    if (room !== this.#rooms.landing) {
      const slab = this.wrap(room, { onFreed: () => this.#rooms.giveBack(room) })
      return handler.onReceive(conn, slab, 0, length)
    }
    // Most is used up before the handler returns; only what is not needs a copy.
    const slab = this.wrap(room)
    this.#landed = slab
    handler.onReceive(conn, slab, 0, length)
    if (this.#landed === slab) this.#moveOut(slab, length)
  }

  #moveOut(slab: Slab, length: number): void {
    this.#slabs.of(slab).memory = this.#rooms.landing.slice(0, length)
    this.#landed = null
  }

  #add(handle: TcpHandle, handler: ConnectionHandler): NodeConnection {
    const conn = this.#free.pop() ?? firstOf(this.#connections.length)
    const connection = new NodeConnection({ conn, handle, handler }, this.#host)
    this.#connections[slotOf(conn)] = connection
    this.#unsettled.add(conn)
    return connection
  }

  #forget({ conn, entryPort }: NodeConnection): void {
    this.#connections[slotOf(conn)] = null
    this.#free.push(successorOf(conn))
    if (entryPort !== 0) this.#sharing?.shares.left(entryPort)
  }

  #find(conn: Conn): NodeConnection | null {
    const connection = this.#connections[slotOf(conn)] ?? null
    return connection !== null && connection.conn === conn && !connection.isSilent
      ? connection
      : null
  }
}
