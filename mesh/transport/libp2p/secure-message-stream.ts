import { once } from 'node:events'
import type { TLSSocket } from 'node:tls'
import type { AbortOptions, MessageStream } from '@libp2p/interface'
import { AbstractMessageStream, type SendResult } from '@libp2p/utils'

/** A TLS socket as libp2p's byte stream: what the muxer sees of an encrypted connection. */
export class SecureMessageStream extends AbstractMessageStream {
  readonly #inner: MessageStream
  readonly #socket: TLSSocket

  constructor(inner: MessageStream, socket: TLSSocket) {
    super({
      log: inner.log,
      direction: inner.direction,
      inactivityTimeout: inner.inactivityTimeout,
      maxReadBufferLength: inner.maxReadBufferLength,
    })
    this.#inner = inner
    this.#socket = socket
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
   * What is sent after the end is lost, and no error: the muxer opens a stream one microtask after
   * it was asked to, when nobody can catch one any more.
   */
  override send(data: Parameters<AbstractMessageStream['send']>[0]): boolean {
    return this.status === 'open' && super.send(data)
  }

  override sendData(data: Parameters<AbstractMessageStream['sendData']>[0]): SendResult {
    this.#gather()
    // In one piece: the muxer's header of a few bytes would cost as much as what it stands before.
    const canSendMore = this.#socket.write(data.subarray())
    return { sentBytes: data.byteLength, canSendMore }
  }

  /** What is sent in one turn of the event loop leaves as one TLS record and one call of the kernel. */
  #gather(): void {
    if (this.#socket.writableCorked > 0) return
    this.#socket.cork()
    process.nextTick(() => this.#socket.uncork())
  }

  override sendReset(error: Error): void {
    this.#socket.destroy()
    this.#inner.abort(error)
  }

  override sendPause(): void {
    this.#socket.pause()
  }

  override sendResume(): void {
    this.#socket.resume()
  }

  override async close(options?: AbortOptions): Promise<void> {
    if (!this.#socket.closed) {
      const closed = once(this.#socket, 'close', options)
      this.#socket.destroySoon()
      await closed
    }
    await this.#inner.close(options)
  }
}
