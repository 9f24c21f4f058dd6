import { headroom, slabBytes } from '../../kernel/arena.ts'
import type { TlsSession } from '../../kernel/tls/tls-session.ts'
import type { CloseCause, Conn, ConnectionHandler, Loop, Slab, SlabOwner } from '../../io/loop.ts'
import type { ChannelHandler, SecureChannel } from './secure-channel.ts'

/** More than TLS adds to the records of one slab: 22 bytes to each. */
const sealBytes = 128
/** Sealed at a time: it fills a slab, and is still in the processor's cache when it is put there. */
const portionBytes = slabBytes - headroom - sealBytes
/** What one side usually says at once to shake hands. */
const handshakeBytes = 4096

export interface ChannelWatcher {
  /** Hands are shaken; who the peer is, is for the watcher to ask. */
  onShaken(): void
  /** However it ended. */
  onOver(): void
}

/** A connection of the loop with TLS in it. */
export class OpenSslChannel implements SecureChannel, ConnectionHandler, SlabOwner {
  readonly session: TlsSession
  readonly #loop: Loop
  readonly #plain: Uint8Array
  readonly #watcher: ChannelWatcher
  #handler: ChannelHandler
  #conn: Conn | null = null
  #isConnected = false
  #isShaken = false
  #isOver = false
  /** Somebody waits to hear that it has left. */
  #isWriting = false
  /** Slabs on their way, and the write that is making more of them. */
  #unsent = 0
  readonly #tellWritten = (): void => {
    if (!this.#isOver) this.#handler.onWritten()
  }

  constructor(
    given: {
      readonly loop: Loop
      readonly session: TlsSession
      /** For what is read, until its handler returns: the channels of a thread share it. */
      readonly plain: Uint8Array
      readonly handler: ChannelHandler
    },
    watcher: ChannelWatcher,
  ) {
    this.#loop = given.loop
    this.session = given.session
    this.#plain = given.plain
    this.#handler = given.handler
    this.#watcher = watcher
  }

  setHandler(handler: ChannelHandler): void {
    this.#handler = handler
  }

  /** Sets the connection, so that it can be closed before `onConnected` starts the handshake. */
  attach(conn: Conn): void {
    this.#conn = conn
  }

  write(bytes: Uint8Array, length: number): void {
    if (this.#isOver) return
    this.#isWriting = true
    this.#unsent += 1
    for (let at = 0; at < length; at += portionBytes) {
      const portion = Math.min(portionBytes, length - at)
      this.session.write(bytes, at, portion)
      this.#flush(portion)
    }
    this.onFreed()
    if (this.session.error !== null) this.#giveUpLater(this.session.error)
  }

  pause(): void {
    if (this.#conn !== null) this.#loop.pause(this.#conn)
  }

  resume(): void {
    if (this.#conn !== null) this.#loop.resume(this.#conn)
  }

  /** What was written before still leaves. */
  destroy(): void {
    const conn = this.#conn
    if (!this.#end() || conn === null) return
    if (this.#isConnected) this.#loop.close(conn)
    else this.#loop.reset(conn)
  }

  giveUp(because: string): void {
    if (this.#isOver) return
    this.destroy()
    this.#handler.onClosed(because)
  }

  onConnected(conn: Conn): void {
    if (this.#isOver) return
    this.#conn = conn
    this.#isConnected = true
    this.#shakeHands()
    this.resume()
  }

  onReceive(_conn: Conn, slab: Slab, offset: number, length: number): void {
    if (!this.#isOver) this.session.feed(this.#loop.bytesOf(slab), offset, length)
    if (!this.#isOver && !this.#isShaken) this.#shakeHands()
    if (this.#isShaken) this.#read()
    this.#loop.release(slab)
  }

  onEnd(): void {
    this.giveUp('closed by the peer')
  }

  /** What waits is asked for by `onWritten`, one write at a time. */
  onDrained(): void {}

  onClosed(_conn: Conn, cause: CloseCause): void {
    if (this.#end()) this.#handler.onClosed(cause)
  }

  get isWaiting(): boolean {
    return this.#isWriting && !this.#isOver && this.#handler.isWaiting()
  }

  onFreed(): void {
    this.#unsent -= 1
    if (this.#unsent > 0 || !this.#isWriting) return
    this.#isWriting = false
    // Whatever else this turn brings leaves with the next write.
    this.#loop.defer(this.#tellWritten)
  }

  #giveUpLater(because: string): void {
    this.#loop.defer(() => this.giveUp(because))
  }

  #shakeHands(): void {
    this.#isShaken = this.session.handshake()
    // Also when it failed: the peer is told why.
    this.#flush(handshakeBytes)
    if (this.session.error !== null) this.giveUp(this.session.error)
    else if (this.#isShaken) this.#watcher.onShaken()
  }

  #read(): void {
    const plain = this.#plain
    while (!this.#isOver) {
      const length = this.session.read(plain)
      if (length > 0) this.#handler.onBytes(plain, length)
      if (length < plain.length) break
    }
    if (!this.#isOver && this.session.error !== null) this.giveUp(this.session.error)
  }

  /** Sends all that is sealed, which is about so much. */
  #flush(bytes: number): void {
    const conn = this.#conn
    if (conn === null) return
    const room = bytes + sealBytes
    for (let length = room; length === room;) {
      const slab = this.#loop.allocate(room, this)
      this.#unsent += 1
      length = this.session.readCiphertext(this.#loop.bytesOf(slab), headroom, room)
      this.#loop.send(conn, slab, headroom, length)
    }
  }

  /** False when it was over before. */
  #end(): boolean {
    if (this.#isOver) return false
    this.#isOver = true
    this.session.free()
    this.#watcher.onOver()
    return true
  }
}
