import type { Clock } from '#mesh/base/clock.ts'
import { describeFault, isFault } from '#mesh/base/mesh-error.ts'
import type { StreamHandler } from '#platform/io/byte-stream.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import type { DownstreamSocket } from '#platform/io/socket-stream.ts'
import { decodeProxyHeader, type ProxyDecodeResult, type ProxyHeader } from './proxy-protocol.ts'

/** Options and callbacks of `ProxyProtocolReader`. At most one callback is called. */
export interface ProxyProtocolReaderDeps {
  /** If true, a connection that does not start with a header is accepted unchanged. */
  readonly isOptional: boolean
  readonly loop: Loop
  readonly clock: Clock
  /**
   * Called when the connection may proceed. The socket now reports the header's addresses. It is
   * paused, and holds the bytes after the header.
   */
  onAccepted(): void
  /** The header was missing or invalid, and the socket has been reset. */
  onRejected(reason: string): void
  /** The proxy closed the connection first. */
  onClosed(): void
}

/**
 * Longest wait for the PROXY header. A proxy sends the header immediately after connecting, so this
 * is generous.
 */
const headerTimeoutMs = 3000

/**
 * Reads the PROXY protocol header (version 1 or 2) from a connection that a trusted proxy opened.
 * On a TCP port the header is mandatory: if the proxy could omit it, the proxy's client could forge
 * it.
 */
export class ProxyProtocolReader implements StreamHandler {
  readonly #client: DownstreamSocket
  readonly #deps: ProxyProtocolReaderDeps
  readonly #cancelTimeout: () => void
  #bytes = Buffer.alloc(0)
  #isFinished = false

  constructor(client: DownstreamSocket, deps: ProxyProtocolReaderDeps) {
    this.#client = client
    this.#deps = deps
    this.#cancelTimeout = deps.clock.after(headerTimeoutMs, () =>
      this.#fail('no PROXY header in time'),
    )
    client.setHandler(this)
  }

  start(): void {
    this.#client.resume()
  }

  reset(): void {
    if (this.#finish()) this.#client.reset()
  }

  onReceive(_stream: unknown, slab: Slab, offset: number, length: number): void {
    const { loop } = this.#deps
    const bytes = loop.bytesOf(slab).subarray(offset, offset + length)
    this.#bytes = Buffer.concat([this.#bytes, bytes])
    loop.release(slab)
    const decoded = this.#decode()
    if (typeof decoded === 'string') return this.#fail(`no PROXY header: ${decoded}`)
    if (decoded.kind === 'header') this.#accept(decoded.header, decoded.length)
  }

  onEnd(): void {
    this.#reject('no PROXY header before the connection was closed')
  }

  onDrained(): void {}

  onClosed(): void {
    if (this.#finish()) this.#deps.onClosed()
  }

  #fail(reason: string): void {
    if (this.#deps.isOptional) this.#accept(null, 0)
    else this.#reject(reason)
  }

  #accept(header: ProxyHeader | null, length: number): void {
    if (!this.#finish()) return
    this.#client.pause()
    const rest = this.#bytes.subarray(length)
    this.#client.applyProxyHeader({ header, rest: rest.length === 0 ? null : rest })
    this.#deps.onAccepted()
  }

  /**
   * Decodes the bytes received so far, or returns the reason why they are no header. The decoder
   * bounds the length.
   */
  #decode(): ProxyDecodeResult | string {
    try {
      return decodeProxyHeader(this.#bytes)
    } catch (error) {
      if (!isFault(error, 'proxy-protocol/malformed')) throw error
      return describeFault(error)
    }
  }

  #reject(reason: string): void {
    if (!this.#finish()) return
    this.#client.reset()
    this.#deps.onRejected(reason)
  }

  #finish(): boolean {
    if (this.#isFinished) return false
    this.#isFinished = true
    this.#cancelTimeout()
    return true
  }
}
