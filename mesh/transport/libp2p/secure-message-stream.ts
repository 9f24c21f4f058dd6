import { once } from 'node:events'
import type { TLSSocket } from 'node:tls'
import type { AbortOptions, MessageStream } from '@libp2p/interface'
import { AbstractMessageStream, type SendResult } from '@libp2p/utils'

/** Adapts a `TLSSocket` to libp2p's `MessageStream`, so that the muxer can run over it. */
export class SecureMessageStream extends AbstractMessageStream {
  readonly socket: TLSSocket
  readonly #inner: MessageStream

  constructor(inner: MessageStream, socket: TLSSocket) {
    super({
      log: inner.log,
      direction: inner.direction,
      inactivityTimeout: inner.inactivityTimeout,
      maxReadBufferLength: inner.maxReadBufferLength,
    })
    this.#inner = inner
    this.socket = socket
    socket.on('data', (chunk: Buffer) => this.onData(chunk))
    socket.on('drain', () => this.safeDispatchEvent('drain'))
    socket.on('error', (error) => inner.abort(error))
    socket.on('close', () => {
      void inner.close().catch((error: unknown) => inner.abort(error as Error))
    })
    inner.addEventListener('close', (event) => {
      socket.destroy()
      if (event.error === undefined) this.onTransportClosed()
      else if (event.local === true) this.abort(event.error)
      else this.onRemoteReset()
    })
  }

  /**
   * Drops data after close instead of throwing. The muxer opens a stream in a later microtask,
   * where the caller could not catch the error.
   */
  override send(data: Parameters<AbstractMessageStream['send']>[0]): boolean {
    return this.status === 'open' && super.send(data)
  }

  override sendData(data: Parameters<AbstractMessageStream['sendData']>[0]): SendResult {
    this.#corkUntilNextTick()
    // One contiguous write. A separate write of the small muxer header would double the cost.
    const canSendMore = this.socket.write(data.subarray())
    return { sentBytes: data.byteLength, canSendMore }
  }

  /** Coalesces the writes of one tick into one TLS record and one system call. */
  #corkUntilNextTick(): void {
    if (this.socket.writableCorked > 0) return
    this.socket.cork()
    process.nextTick(() => this.socket.uncork())
  }

  override sendReset(error: Error): void {
    this.socket.destroy()
    this.#inner.abort(error)
  }

  override sendPause(): void {
    this.socket.pause()
  }

  override sendResume(): void {
    this.socket.resume()
  }

  override async close(options?: AbortOptions): Promise<void> {
    if (!this.socket.closed) {
      const closed = once(this.socket, 'close', options)
      this.socket.destroySoon()
      await closed
    }
    await this.#inner.close(options)
  }
}
