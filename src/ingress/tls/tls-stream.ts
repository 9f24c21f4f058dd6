import type {
  ByteStream,
  ClientStream,
  ClientTls,
  NegotiatedTls,
  StreamHandler,
} from '#platform/io/byte-stream.ts'
import type { Address, CloseCause, Loop, Slab } from '#platform/io/loop.ts'
import { SliceQueue } from '#platform/io/slice-queue.ts'
import type { TlsCodec, TlsCodecEvents, TlsCodecFactory, TlsCodecState } from './tls-codec.ts'

/** Receives the result of a handshake. One method is called, unless the stream is reset first. */
export interface HandshakeObserver {
  /** Called when the handshake has succeeded. The stream is paused, and needs a handler now. */
  onEstablished(): void
  /** Called when the handshake has failed. The transport has been closed. */
  onHandshakeFailed(reason: string, refusedCertificate?: Uint8Array): void
}

/**
 * TLS as a layer above another stream. A half-close is a close_notify alert followed by FIN. From the
 * peer either of the two counts as a half-close, because many clients omit the alert.
 *
 * `resume` delivers the data that is already decrypted before it returns.
 */
export class TlsStream<Transport extends ByteStream = ByteStream>
  implements ByteStream, StreamHandler, TlsCodecEvents
{
  protected readonly transport: Transport
  readonly #loop: Loop
  readonly #codec: TlsCodec
  readonly #plaintext = new SliceQueue()
  /** Receives the result of the handshake. Null once the handshake has ended. */
  #observer: HandshakeObserver | null = null
  #handler: StreamHandler | null = null
  #isPaused = true
  #isDelivering = false
  #isTransportBlocked = false
  #isDrainAwaited = false
  #input: 'open' | 'ended' | 'end-delivered' = 'open'
  #isShutDown = false
  /** Why the transport has closed, or null. It is reported after the queued plaintext. */
  #closeCause: CloseCause | null = null
  /** The handler gets no more events. */
  #isDetached = false

  constructor(transport: Transport, loop: Loop, createCodec: TlsCodecFactory) {
    this.transport = transport
    this.#loop = loop
    this.#codec = createCodec(this)
  }

  /** Runs the handshake. The observer may be called before this returns. */
  handshake(observer: HandshakeObserver): void {
    this.#observer = observer
    this.transport.setHandler(this)
    this.#codec.start()
    if (!this.#isDetached) this.transport.resume()
  }

  get alpnProtocol(): string | null {
    return this.#codec.protocol
  }

  /**
   * Returns the negotiated version and cipher, and the client's certificates. Call this on a
   * server, from `onEstablished`.
   */
  describe(): NegotiatedTls {
    return this.#codec.describe()
  }

  get isRetiring(): boolean {
    return this.transport.isRetiring === true
  }

  get ackedBytes(): number {
    return this.transport.ackedBytes
  }

  setHandler(handler: StreamHandler): void {
    this.#handler = handler
  }

  send(slab: Slab, offset: number, length: number): boolean {
    if (this.#isDetached || this.#isShutDown || length === 0) this.#loop.release(slab)
    else this.#codec.encrypt(slab, offset, length)
    if (!this.#isTransportBlocked) return true
    this.#isDrainAwaited = true
    return false
  }

  pause(): void {
    this.#isPaused = true
    if (!this.#isDetached && this.#input !== 'end-delivered') this.transport.pause()
  }

  resume(): void {
    this.#isPaused = false
    // An end or a close is never reported from within a call of the handler.
    if (this.#input === 'ended' || this.#closeCause !== null) {
      this.#loop.defer(() => this.#deliver())
    } else this.#deliver()
    if (!this.#isPaused && !this.#isDetached) this.transport.resume()
  }

  shutdown(): void {
    if (this.#isDetached || this.#isShutDown) return
    this.#codec.closeNotify()
    this.#isShutDown = true
    this.transport.shutdown()
  }

  reset(): void {
    if (this.detach()) this.transport.reset()
  }

  resetAfterFlush(): void {
    if (this.detach()) this.transport.resetAfterFlush()
  }

  // Called by the transport.

  onReceive(_transport: ByteStream, slab: Slab, offset: number, length: number): void {
    if (this.#isDetached) this.#loop.release(slab)
    else this.#codec.decrypt(slab, offset, length)
  }

  onEnd(): void {
    if (this.#observer !== null) return this.#failHandshake('closed by the peer')
    if (this.#input === 'open') this.#input = 'ended'
    this.#deliver()
  }

  onDrained(): void {
    this.#isTransportBlocked = false
    if (!this.#isDrainAwaited || this.#isDetached) return
    this.#isDrainAwaited = false
    this.#handler?.onDrained(this)
  }

  onClosed(_transport: ByteStream, cause: CloseCause): void {
    if (this.#observer !== null) return this.#failHandshake('closed by the peer')
    this.#closeCause ??= cause
    this.#deliver()
  }

  // Called by the codec.

  onCiphertext(slab: Slab, offset: number, length: number): void {
    if (this.#isShutDown) this.#loop.release(slab)
    else if (!this.transport.send(slab, offset, length)) this.#isTransportBlocked = true
  }

  onPlaintext(slab: Slab, offset: number, length: number): void {
    if (this.#isDetached) this.#loop.release(slab)
    else this.#plaintext.push(slab, offset, length)
  }

  onProgress({ isEstablished, hasCloseNotify, error }: TlsCodecState): void {
    if (this.#isDetached) return
    const observer = this.#observer
    if (observer !== null) {
      if (error !== null) return this.#failHandshake(error, this.#codec.refusedCertificate)
      if (!isEstablished) {
        return hasCloseNotify ? this.#failHandshake('closed by the peer') : undefined
      }
      this.#observer = null
      this.transport.pause()
      if (hasCloseNotify) this.#input = 'ended'
      return observer.onEstablished()
    }

    if (hasCloseNotify && this.#input === 'open') this.#input = 'ended'
    if (error !== null && this.#closeCause === null) {
      this.#closeCause = 'reset'
      this.transport.resetAfterFlush()
    }
    this.#deliver()
  }

  /**
   * Whether the handler may get data now. As on a socket, the data before a reset is delivered even
   * to a paused handler.
   */
  get #mayDeliver(): boolean {
    if (this.#isDetached) return false
    return !this.#isPaused || (this.#closeCause !== null && this.#closeCause !== 'ended')
  }

  #deliver(): void {
    const handler = this.#handler
    const queue = this.#plaintext
    if (handler === null || this.#isDelivering) return

    this.#isDelivering = true
    while (!queue.isEmpty && this.#mayDeliver) {
      const offset = queue.offset(0)
      const length = queue.length(0)
      handler.onReceive(this, queue.shift(), offset, length)
    }
    this.#isDelivering = false

    if (!queue.isEmpty || this.#isDetached) return
    if (this.#input === 'ended' && this.#mayDeliver) {
      this.#input = 'end-delivered'
      handler.onEnd(this)
      // After a close_notify, the transport closes only once its FIN has been read too.
      if (!this.#isDetached) this.transport.resume()
    }

    const cause = this.#closeCause
    if (cause === null || this.#input === 'ended' || !this.detach()) return
    handler.onClosed(this, cause)
  }

  #failHandshake(reason: string, refusedCertificate?: Uint8Array): void {
    const observer = this.#observer
    // The flush lets the peer read the alert.
    this.resetAfterFlush()
    observer?.onHandshakeFailed(reason, refusedCertificate)
  }

  /**
   * Ends all events for the handler, drops the queued plaintext and frees the codec. Returns false
   * if the handler was already detached.
   */
  protected detach(): boolean {
    if (this.#isDetached) return false
    this.#isDetached = true
    this.#observer = null
    this.#plaintext.releaseAll(this.#loop)
    this.#codec.free()
    return true
  }
}

/** A client's connection on which the edge terminates TLS. */
export class DownstreamTlsStream extends TlsStream<ClientStream> implements ClientStream {
  readonly scheme = 'https'
  tls: ClientTls | null = null

  get remoteAddress(): Address {
    return this.transport.remoteAddress
  }

  get localAddress(): Address {
    return this.transport.localAddress
  }

  get isBacklogged(): boolean {
    return this.transport.isBacklogged === true
  }

  get hasPeerClosed(): boolean {
    return this.transport.hasPeerClosed === true
  }

  close(): void {
    this.shutdown()
    if (this.detach()) this.transport.close()
  }
}
