import { Socket, type OnReadOpts } from 'node:net'
import type { Clock } from '../../../mesh/base/clock.ts'
import { headroom, slabBytes } from '../../kernel/arena.ts'
import { Agenda } from './agenda.ts'
import type { ClientEntry } from './client-entry.ts'
import type { ClientSharing } from './client-sharing.ts'
import { unheard } from './close-cause.ts'
import { giveUpOnceTaken, limitClosing } from './closing-limit.ts'
import { firstOf, slotOf, successorOf } from './conn-number.ts'
import { DescriptorReserve } from './descriptor-limit.ts'
import { isHeldBack } from './last-words.ts'
import { crowd, loopLimits } from './limits.ts'
import type {
  Acceptor,
  Address,
  CloseCause,
  Conn,
  ConnectionHandler,
  Listening,
  ListenSpec,
  Loop,
  Slab,
  SlabOwner,
} from './loop.ts'
import { plainHost } from './loop.ts'
import { attach, newConnection, sendFin, tellEnd, type Connection } from './net-connection.ts'
import { NetListeners, type NewClient } from './net-listeners.ts'
import { hasSentAll, keepAliveDelayMs, resetSocket } from './node-socket.ts'
import { PatientSocket } from './patient-socket.ts'
import { ReadRooms } from './read-rooms.ts'
import { Rooms } from './rooms.ts'
import { Unsettled } from './unsettled.ts'
import { SlabTable } from './slab-table.ts'

/** `node:tls` tells of each record by itself. */
const recordBytes = 16 * 1024

/** The loop over `node:net`: works everywhere, and costs a stream per connection. */
export class NetLoop implements Loop {
  readonly #clock: Clock
  /** Null: this thread is alone. */
  readonly #sharing: ClientSharing | null
  readonly #connections: (Connection | null)[] = []
  /** What the next ones are called. */
  readonly #free: Conn[] = []
  readonly #slabs = new SlabTable()
  readonly #listeners: NetListeners
  readonly #unsettled: Unsettled
  readonly #rooms = new ReadRooms()
  /** For `allocate`: 4 MB at most. */
  readonly #spare = new Rooms(slabBytes, 64)
  /** The slab that lies where the next read will. */
  #landed: Slab | null = null
  readonly #turnEnd = new Agenda()
  readonly #reserve = new DescriptorReserve()

  constructor(clock: Clock, sharing: ClientSharing | null = null) {
    this.#clock = clock
    this.#sharing = sharing
    this.#listeners = new NetListeners(sharing, {
      onClient: (client, through) => this.#accept(client, through),
      isCrowded: () => this.#count > crowd,
    })
    this.#unsettled = new Unsettled(clock, (conn) => {
      this.#find(conn)?.socket.setKeepAlive(true, keepAliveDelayMs)
    })
  }

  listen(spec: ListenSpec, acceptor: Acceptor): Listening {
    return this.#listeners.open(spec, acceptor)
  }

  unlisten(listening: Listening): void {
    this.#listeners.close(listening)
  }

  adopt(client: number): void {
    this.#accept({ fd: client }, null)
  }

  connect(to: Address, handler: ConnectionHandler, timeoutMs: number): Conn {
    // A variable, since the types of `connect` leave out the stream's options.
    const connection = this.#add(handler)
    const options = {
      allowHalfOpen: true,
      noDelay: true,
      onread: this.#reader(connection),
      writableHighWaterMark: loopLimits.highWaterBytes,
    }
    const socket = new PatientSocket(options)
    this.#adopt(connection, socket)
    socket.connect(to.port, to.host)
    this.#unsettled.add(connection.conn)
    const fail = (cause: CloseCause): void => {
      connection.cause = cause
      socket.destroy()
    }
    connection.cancelTimeout = this.#clock.after(timeoutMs, () => {
      // After a busy while, the kernel has more to say than the clock.
      this.atTurnEnd(() => {
        if (!connection.isConnected && !socket.destroyed) fail('timed-out')
      })
    })
    socket.once('connect', () => {
      if (this.#reserve.has(socket)) return fail('no-descriptors')
      connection.cancelTimeout()
      connection.isConnected = true
      if (!connection.isSilent) connection.handler.onConnected(connection.conn)
    })
    return connection.conn
  }

  memory(slab: Slab): Uint8Array {
    return this.#slabs.of(slab).memory
  }

  release(slab: Slab): void {
    if (slab === this.#landed) this.#landed = null
    this.#slabs.release(this.#slabs.of(slab))
  }

  slabOf(bytes: Uint8Array, owner?: SlabOwner): Slab {
    return this.#slabs.add(bytes, owner, bytes.length).slab
  }

  allocate(length: number, owner?: SlabOwner): Slab {
    const room = this.#spare.take(headroom + length)
    const onFreed = (): void => {
      this.#spare.giveBack(room)
      owner?.onFreed(length)
    }
    return this.slabOf(room, { onFreed })
  }

  send(conn: Conn, slab: Slab, offset: number, length: number): boolean {
    const connection = this.#find(conn)
    if (connection === null || connection.lastWords !== null) {
      this.release(slab)
      return connection?.lastWords?.drop(length) ?? true
    }
    const { socket } = connection
    if (socket.writableLength + length > loopLimits.queuedBytes) {
      this.release(slab)
      this.#overflow(connection)
      return true
    }
    const { memory, owner } = this.#slabs.of(slab)
    if (owner !== undefined && length >= recordBytes / 2 && length <= recordBytes)
      this.#collect(socket)
    const taken = socket.tryWrite(memory, offset, length)
    if (taken === length) {
      this.release(slab)
      return true
    }
    if (slab === this.#landed) this.#moveOut(slab, offset + length)
    const hasRoom = socket.write(this.memory(slab).subarray(offset + taken, offset + length))
    // Only an owner minds how long the bytes wait.
    if (socket.writableLength === 0 || owner === undefined) this.release(slab)
    else socket.write(nothing, () => this.release(slab))
    if (hasRoom) return true
    connection.isDrainAwaited = true
    return false
  }

  pause(conn: Conn): void {
    const connection = this.#find(conn)
    if (connection === null) return
    connection.isPaused = true
    if (isHeldBack(connection)) connection.socket.pause()
  }

  resume(conn: Conn): void {
    const connection = this.#find(conn)
    if (connection === null) return
    connection.isPaused = false
    connection.socket.resume()
    if (connection.isEndHeld) setImmediate(() => tellEnd(connection))
  }

  shutdown(conn: Conn): void {
    const connection = this.#find(conn)
    if (connection === null) return
    const { socket } = connection
    // FIN only once everything has left: libuv cannot reset what it is still shutting down.
    if (socket.writableLength === 0) sendFin(connection)
    else socket.write(nothing, () => sendFin(connection))
  }

  reset(conn: Conn): void {
    const connection = this.#find(conn)
    if (connection === null) return
    connection.isSilent = true
    resetSocket(connection.socket)
  }

  resetOnceSent(conn: Conn): void {
    const connection = this.#find(conn)
    if (connection === null) return
    const { socket } = connection
    connection.isSilent = true
    connection.cancelTimeout()
    connection.cancelTimeout = giveUpOnceTaken(this.#clock, {
      takenBytes: () => socket.takenBytes,
      hasAll: () => hasSentAll(socket),
      giveUp: () => resetSocket(socket),
    })
  }

  close(conn: Conn): void {
    const connection = this.#find(conn)
    if (connection === null) return
    const { socket } = connection
    connection.isSilent = true
    socket.destroySoon()
    connection.cancelTimeout()
    connection.cancelTimeout = limitClosing(this.#clock, {
      takenBytes: () => socket.takenBytes,
      giveUp: () => socket.destroy(),
    })
  }

  takenBytes(conn: Conn): number {
    return this.#find(conn)?.socket.takenBytes ?? 0
  }

  remoteAddress(conn: Conn): Address {
    const socket = this.#find(conn)?.socket
    return { host: plainHost(socket?.remoteAddress), port: socket?.remotePort ?? 0 }
  }

  localAddress(conn: Conn): Address {
    const socket = this.#find(conn)?.socket
    return { host: plainHost(socket?.localAddress), port: socket?.localPort ?? 0 }
  }

  atTurnEnd(action: () => void): void {
    if (this.#turnEnd.isEmpty) setImmediate(() => this.#turnEnd.run())
    this.#turnEnd.add(action)
  }

  yieldToNode(): void {}

  stop(): void {
    this.#listeners.closeAll()
    for (const connection of this.#connections) {
      if (connection === null) continue
      connection.isSilent = true
      resetSocket(connection.socket)
    }
  }

  get #count(): number {
    return this.#connections.length - this.#free.length
  }

  /** Where it came in, its socket says if nobody else does. */
  #accept(client: NewClient, known: ClientEntry | null): void {
    if (this.#count >= loopLimits.connections) {
      new Socket(client).resetAndDestroy()
      return
    }
    const connection = this.#add(unheard)
    const options = {
      ...client,
      allowHalfOpen: true,
      pauseOnCreate: true,
      onread: this.#reader(connection),
      writableHighWaterMark: loopLimits.highWaterBytes,
    }
    const socket = new PatientSocket(options)
    this.#adopt(connection, socket)
    connection.isConnected = true
    const entry = known ?? this.#listeners.at(socket.localPort)
    if (entry === undefined || socket.remoteAddress === undefined) {
      return this.reset(connection.conn)
    }
    if (this.#reserve.has(socket)) {
      entry.acceptor.onShortage?.('no-descriptors')
      return this.reset(connection.conn)
    }
    connection.entryPort = entry.port
    this.#sharing?.shares.came(entry.port)
    const handler = entry.acceptor.onAccept(connection.conn)
    if (handler === null) this.reset(connection.conn)
    else connection.handler = handler
  }

  /** More of a long stream comes in the same turn, and leaves with it. */
  #collect(socket: Socket): void {
    if (socket.writableCorked > 0) return
    socket.cork()
    this.atTurnEnd(() => socket.uncork())
  }

  #add(handler: ConnectionHandler): Connection {
    const conn = this.#free.pop() ?? firstOf(this.#connections.length)
    const connection = newConnection(conn, handler, this.#rooms.enter())
    this.#connections[slotOf(conn)] = connection
    return connection
  }

  #reader(connection: Connection): OnReadOpts {
    return {
      buffer: () => this.#rooms.partOf(connection.room),
      callback: (length) => {
        const { room, lastWords } = connection
        if (lastWords !== null) lastWords.toldBytes += length
        connection.room = this.#rooms.next(length)
        if (connection.isSilent) this.#rooms.giveBack(room)
        else if (room === this.#rooms.landing) this.#receiveLanded(connection, length)
        else {
          const slab = this.slabOf(room, { onFreed: () => this.#rooms.giveBack(room) })
          connection.handler.onReceive(connection.conn, slab, 0, length)
        }
        return !isHeldBack(connection)
      },
    }
  }

  /** Most is used up before the handler returns; only what is not needs a copy. */
  #receiveLanded(connection: Connection, length: number): void {
    const slab = this.slabOf(this.#rooms.landing)
    this.#landed = slab
    connection.handler.onReceive(connection.conn, slab, 0, length)
    if (this.#landed === slab) this.#moveOut(slab, length)
  }

  #moveOut(slab: Slab, length: number): void {
    this.#slabs.of(slab).memory = this.#rooms.landing.slice(0, length)
    this.#landed = null
  }

  #adopt(connection: Connection, socket: PatientSocket): void {
    attach(connection, socket, this.#clock)
    socket.on('close', () => this.#closed(connection))
  }

  #closed(connection: Connection): void {
    connection.cancelTimeout()
    this.#rooms.leave(connection.room)
    this.#connections[slotOf(connection.conn)] = null
    this.#free.push(successorOf(connection.conn))
    if (connection.entryPort !== 0) this.#sharing?.shares.left(connection.entryPort)
    if (connection.isSilent) return
    connection.isPaused = false
    tellEnd(connection)
    connection.isSilent = true
    const isOrderly = connection.socket.readableEnded && connection.socket.writableFinished
    connection.handler.onClosed(
      connection.conn,
      connection.cause ?? (isOrderly ? 'ended' : 'reset'),
    )
  }

  #overflow(connection: Connection): void {
    connection.cause = 'overflow'
    resetSocket(connection.socket)
  }

  #find(conn: Conn): Connection | null {
    const connection = this.#connections[slotOf(conn)] ?? null
    return connection !== null && connection.conn === conn && !connection.isSilent
      ? connection
      : null
  }
}

const nothing = new Uint8Array(0)
