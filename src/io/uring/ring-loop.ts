import { assert } from '../../../mesh/base/assert.ts'
import type { Clock } from '../../../mesh/base/clock.ts'
import { Sockets } from '../../kernel/sockets.ts'
import { POLLOUT } from '../../kernel/uring/opcodes.ts'
import {
  Ring,
  type Completion,
  type NextIteration,
  type RingEvents,
} from '../../kernel/uring/ring.ts'
import type { AcceptTarget } from '../accept-target.ts'
import { causeOf } from '../close-cause.ts'
import type { ConnectionBalancer } from '../connection-balancer.ts'
import { ConnectionTable } from '../connection-table.ts'
import { DeferredKeepalive } from '../deferred-keepalive.ts'
import { loopLimits } from '../limits.ts'
import {
  normalizeAddress,
  type Address,
  type Conn,
  type ConnectionHandler,
  type ListenerHandler,
  type ListenerId,
  type ListenSpec,
  type Loop,
  type Slab,
  type SlabOwner,
} from '../loop.ts'
import { BufferWaitQueue } from './buffer-wait-queue.ts'
import { Receiver } from './receiver.ts'
import { RingCloser } from './ring-close.ts'
import type { RingConnection } from './ring-connection.ts'
import { RingListeners } from './ring-listeners.ts'
import { RingScheduler } from './ring-scheduler.ts'
import { SendBatcher } from './send-batcher.ts'
import { Sender } from './sender.ts'
import { SlabAllocator } from './slab-allocator.ts'
import { Splicer } from './splicer.ts'

const slabs = { small: 1024, large: 32 }

/** The loop over io_uring: all that one turn of many connections needs in one call. */
export class RingLoop implements Loop, RingEvents {
  readonly #ring: Ring
  readonly #sockets: Sockets
  readonly #book: SlabAllocator
  readonly #connections: ConnectionTable
  readonly #listeners: RingListeners
  readonly #packer: SendBatcher
  readonly #sender: Sender
  readonly #passer: Splicer
  readonly #receiver: Receiver
  readonly #endings: RingCloser
  readonly #turns: RingScheduler
  readonly #starved = new BufferWaitQueue()
  readonly #unsettled: DeferredKeepalive

  /** With shares, it shares clients with the rings of other threads. */
  constructor(clock: Clock, shares: ConnectionBalancer | null = null) {
    this.#unsettled = new DeferredKeepalive(clock, (conn) => this.#keepAlive(conn))
    this.#ring = new Ring(slabs, this)
    this.#turns = new RingScheduler({
      collect: (mayWait) => this.#collect(mayWait),
      handOver: () => this.#handOver(),
    })
    this.#sockets = new Sockets(this.#ring.calls)
    this.#book = new SlabAllocator(this.#ring.arena)
    this.#connections = new ConnectionTable(shares)
    this.#packer = new SendBatcher(this.#book, this.#ring.iovecs)
    const onSendFailed = (connection: RingConnection, value: number): void =>
      this.#endings.sendingFailed(connection, value)
    const onReceiveFailed = (connection: RingConnection, value: number): void =>
      this.#endings.receivingFailed(connection, value)
    this.#sender = new Sender({
      ring: this.#ring,
      packer: this.#packer,
      sockets: this.#sockets,
      turns: this.#turns,
      starved: this.#starved,
      onFailed: onSendFailed,
      onSettled: (connection) => this.#endings.freeIfOver(connection),
      onFinSent: (connection) => this.#endings.endIfDone(connection),
      onFlushed: (connection) => this.#endings.leave(connection),
      onRoomFor: (feeder) => this.#receiver.receive(feeder),
    })
    this.#passer = new Splicer({
      ring: this.#ring,
      sockets: this.#sockets,
      turns: this.#turns,
      onSourceFailed: onReceiveFailed,
      onTargetFailed: onSendFailed,
      onOver: (connection) => this.#receiver.proceed(connection),
    })
    this.#receiver = new Receiver({
      ring: this.#ring,
      book: this.#book,
      connections: this.#connections,
      turns: this.#turns,
      passer: this.#passer,
      starved: this.#starved,
      onFailed: onReceiveFailed,
      onEnded: (connection) => this.#endings.endIfDone(connection),
    })
    this.#endings = new RingCloser({
      clock,
      ring: this.#ring,
      sockets: this.#sockets,
      connections: this.#connections,
      turns: this.#turns,
      flushLater: (connection) => this.#sender.flushLater(connection),
      release: (slab) => this.release(slab),
      listen: (connection) => this.#receiver.resume(connection),
      stopPassing: (connection) => this.#passer.stop(connection),
    })
    this.#listeners = new RingListeners({
      clock,
      sockets: this.#sockets,
      soon: (action) => this.#turns.soon(action),
      arm: (fd, generation, port) => {
        this.#ring.accept({ fd, slot: 0, generation })
        // Not before: a thread without clients is given all that come.
        shares?.open(port, this.#ring.fd)
        this.#turns.want()
      },
      disarm: (fd, generation) => this.#ring.cancelMultishot({ fd, slot: 0, generation }, 'accept'),
      giveUp: (fd) => this.#endings.giveUp(fd),
      onClient: (fd, listener) => this.#adoptClient(fd, listener),
      shares,
      handOver: (fd, ring) => {
        this.#ring.handOff(fd, ring)
        this.#turns.want()
      },
    })
  }

  /** None, once everything that came has been sent on or released. */
  get slabsInUse(): number {
    return this.#ring.slabsInUse
  }

  listen(spec: ListenSpec, acceptor: ListenerHandler): ListenerId {
    return this.#listeners.open(spec, acceptor)
  }

  unlisten(listening: ListenerId): void {
    this.#listeners.close(listening)
  }

  adopt = (client: number): void => this.#turns.soon(() => this.#listeners.visited(client, false))

  connect(to: Address, handler: ConnectionHandler, timeoutMs: number): Conn {
    const opened = this.#connections.isFull ? { code: 'EMFILE' } : this.#sockets.connect(to)
    const connection = this.#connections.add('code' in opened ? -1 : opened.fd, handler)
    if ('code' in opened) {
      this.#turns.soon(() => this.#endings.fail(connection, causeOf(opened.code, false)))
      return connection.conn
    }
    // A task of this machine has answered by then, and costs no timer.
    this.#turns.soon(() => this.#turns.atEnd(() => this.#endings.limitDial(connection, timeoutMs)))
    this.#unsettled.add(connection.conn)
    connection.mayDelay = true
    this.#sender.awaitRoom(connection)
    return connection.conn
  }

  bytesOf(slab: Slab): Uint8Array {
    return this.#book.bytesOf(slab)
  }

  release(slab: Slab): void {
    this.#book.release(slab)
    if (!this.#starved.isEmpty) this.#turns.want()
  }

  wrap(bytes: Uint8Array, owner?: SlabOwner): Slab {
    return this.#book.wrap(bytes, owner)
  }

  allocate(length: number, owner?: SlabOwner): Slab {
    return this.#book.allocate(length, owner)
  }

  send(conn: Conn, slab: Slab, offset: number, length: number): boolean {
    assert(offset >= 0 && offset + length <= this.bytesOf(slab).length, 'a part lies in its slab')
    const connection = this.#connections.find(conn)
    if (connection === null || connection.fault !== 0 || length === 0) {
      this.release(slab)
      return connection?.lastWords?.drop(length) ?? true
    }
    const { outgoing } = connection
    if (outgoing.bytes + length > loopLimits.queuedBytes) {
      this.release(slab)
      this.#turns.soon(() => this.#endings.fail(connection, 'overflow'))
      return true
    }
    this.#packer.push(outgoing, slab, offset, length)
    if (!connection.isStalled) this.#sender.flushLater(connection)
    if (outgoing.bytes < loopLimits.highWaterBytes) return true
    connection.isDrainAwaited = true
    return false
  }

  splice(from: Conn, to: Conn, onPassed: (bytes: number) => void): void {
    const source = this.#connections.find(from)
    const target = this.#connections.find(to)
    if (source === null || target === null || source.passage !== null) return
    if (target.fault !== 0) return
    source.passage = { target, onPassed, pipe: null, isLast: false }
  }

  pause(conn: Conn): void {
    const connection = this.#connections.find(conn)
    if (connection !== null) connection.isPaused = true
  }

  resume(conn: Conn): void {
    const connection = this.#connections.find(conn)
    if (connection === null) return
    connection.isPaused = false
    this.#receiver.resume(connection)
  }

  shutdown(conn: Conn): void {
    const connection = this.#connections.find(conn)
    if (connection === null) return
    connection.isFinDue = true
    this.#sender.flushLater(connection)
  }

  reset(conn: Conn): void {
    const connection = this.#connections.find(conn)
    if (connection === null) return
    connection.isSilent = true
    this.#endings.drop(connection)
  }

  resetAfterFlush(conn: Conn): void {
    const connection = this.#connections.find(conn)
    if (connection !== null) this.#endings.resetAfterFlush(connection)
  }

  close(conn: Conn): void {
    const connection = this.#connections.find(conn)
    if (connection !== null) this.#endings.close(connection)
  }

  ackedBytes(conn: Conn): number {
    return this.#sockets.ackedBytes(this.#connections.find(conn)?.fd ?? -1)
  }

  hasUnsent(): boolean {
    return this.#connections.all().some((each) => each.hasUnsent)
  }

  remoteAddress(conn: Conn): Address {
    const connection = this.#connections.find(conn)
    if (connection === null) return normalizeAddress(null)
    connection.remote ??= normalizeAddress(this.#sockets.remoteAddress(connection.fd))
    return connection.remote
  }

  localAddress(conn: Conn): Address {
    return normalizeAddress(this.#sockets.localAddress(this.#connections.find(conn)?.fd ?? -1))
  }

  defer(action: () => void): void {
    this.#turns.atEnd(action)
  }

  yieldToNode(): void {
    this.#turns.yieldToNode()
  }

  stop(): void {
    if (this.#turns.isStopped) return
    this.#listeners.closeAll()
    for (const connection of this.#connections.all()) {
      connection.isSilent = true
      this.#endings.drop(connection)
    }
    this.#turns.stop()
    this.#passer.close()
    this.#ring.close()
  }

  onWake(): void {
    this.#turns.run()
  }

  onAccepted(generation: number, completion: Completion): void {
    this.#listeners.accepted(generation, completion)
  }

  onHandoff(fd: number, isExpected: boolean): void {
    this.#listeners.visited(fd, isExpected)
  }

  onReceived(slot: number, generation: number, completion: Completion): void {
    const connection = this.#connections.at(slot, generation)
    this.#receiver.received(connection, completion)
    this.#endings.freeIfOver(connection)
  }

  onSent(slot: number, generation: number, value: number): void {
    const connection = this.#connections.at(slot, generation)
    this.#sender.sent(connection, value)
    this.#endings.freeIfOver(connection)
  }

  onWritable(slot: number, generation: number, value: number): void {
    const connection = this.#connections.at(slot, generation)
    this.#writable(connection, value)
    this.#endings.freeIfOver(connection)
  }

  onReady(slot: number, generation: number): void {
    const connection = this.#connections.at(slot, generation)
    this.#passer.proceed(connection)
    this.#endings.freeIfOver(connection)
  }

  #collect(mayWait: boolean): NextIteration {
    const next = this.#ring.runOnce(mayWait && !this.#sender.isAwaited)
    if (this.#ring.isSubmitted) this.#sender.settle()
    return next
  }

  /** The second half of a turn: all that the handlers asked for. */
  #handOver(): void {
    if (!this.#sender.isSending) this.#book.makeRoom()
    if (!this.#starved.isEmpty) this.#feed()
    this.#sender.flush()
  }

  #feed(): void {
    const { arena } = this.#ring
    for (const each of this.#starved.take(arena.freeCount)) {
      this.#receiver.receive(each)
      this.#sender.flushLater(each)
    }
    // Some of them may have gone, and need none.
    if (!this.#starved.isEmpty && arena.freeCount > 0) this.#turns.want()
  }

  #adoptClient(fd: number, { port, acceptor }: AcceptTarget): boolean {
    if (this.#connections.isFull) return false
    const connection = this.#connections.addClient(fd, port)
    const handler = acceptor.onAccept(connection.conn)
    if (handler === null) this.reset(connection.conn)
    else connection.handler = handler
    return true
  }

  #writable(connection: RingConnection, value: number): void {
    connection.isStalled = false
    if (connection.isGone) return
    if (connection.isConnected) return this.#sender.flushLater(connection)
    connection.endTimeout()
    const code = value === POLLOUT ? null : this.#sockets.pendingError(connection.fd)
    if (code !== null) return this.#endings.fail(connection, causeOf(code, false))
    connection.isConnected = true
    this.#sender.flushLater(connection)
    if (connection.isSilent) return
    connection.handler.onConnected(connection.conn)
    this.#receiver.receive(connection)
  }

  #keepAlive(conn: Conn): void {
    const connection = this.#connections.find(conn)
    if (connection !== null && connection.fd >= 0) this.#sockets.enableKeepAlive(connection.fd)
  }
}
