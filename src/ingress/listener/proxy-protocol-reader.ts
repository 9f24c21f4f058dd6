import type { Clock } from '../../../mesh/base/clock.ts'
import { isFault } from '../../../mesh/base/mesh-error.ts'
import {
  decodeProxyHeader,
  type ProxyDecodeResult,
  type ProxyHeader,
} from '../../wire/proxy-protocol.ts'
import type { StreamHandler } from '../../io/byte-stream.ts'
import type { Loop, Slab } from '../../io/loop.ts'
import type { DownstreamSocket } from '../../io/socket-stream.ts'

export interface ProxyProtocolReaderDeps {
  /** What does not begin with a header is passed on as it is. */
  readonly isOptional: boolean
  readonly loop: Loop
  readonly clock: Clock
  /** The client is who the header said; what followed it waits in its end. */
  onKnown(): void
  /** It is reset. */
  onRefused(because: string): void
  /** It went away by itself. */
  onLost(): void
}

/** Nobody who has something to say needs longer for its first bytes. */
const greetingLimitMs = 3000

/**
 * The start of a connection that a trusted proxy opened. With TCP the header is not optional: where
 * it could be left out, whoever the proxy speaks for could write it.
 */
export class ProxyProtocolReader implements StreamHandler {
  readonly #client: DownstreamSocket
  readonly #deps: ProxyProtocolReaderDeps
  readonly #cancelLimit: () => void
  #bytes = Buffer.alloc(0)
  #isOver = false

  constructor(client: DownstreamSocket, deps: ProxyProtocolReaderDeps) {
    this.#client = client
    this.#deps = deps
    this.#cancelLimit = deps.clock.after(greetingLimitMs, () =>
      this.#fail('no PROXY header in time'),
    )
    client.setHandler(this)
  }

  start(): void {
    this.#client.resume()
  }

  reset(): void {
    if (this.#end()) this.#client.reset()
  }

  onReceive(_end: unknown, slab: Slab, offset: number, length: number): void {
    const { loop } = this.#deps
    const bytes = loop.bytesOf(slab).subarray(offset, offset + length)
    this.#bytes = Buffer.concat([this.#bytes, bytes])
    loop.release(slab)
    const decoded = this.#decode()
    if (typeof decoded === 'string') return this.#fail(`no PROXY header: ${decoded}`)
    if (decoded.kind === 'header') this.#introduce(decoded.header, decoded.length)
  }

  onEnd(): void {
    this.#refuse('no PROXY header before its end')
  }

  onDrained(): void {}

  onClosed(): void {
    if (this.#end()) this.#deps.onLost()
  }

  #fail(because: string): void {
    if (this.#deps.isOptional) this.#introduce(null, 0)
    else this.#refuse(because)
  }

  #introduce(header: ProxyHeader | null, length: number): void {
    if (!this.#end()) return
    this.#client.pause()
    const rest = this.#bytes.subarray(length)
    this.#client.applyProxyHeader({ header, rest: rest.length === 0 ? null : rest })
    this.#deps.onKnown()
  }

  /** Or why it is none. The decoder asks for more only within its own bounds. */
  #decode(): ProxyDecodeResult | string {
    try {
      return decodeProxyHeader(this.#bytes)
    } catch (error) {
      if (!isFault(error, 'proxy-protocol/malformed')) throw error
      return String(error.fault['reason'])
    }
  }

  #refuse(because: string): void {
    if (!this.#end()) return
    this.#client.reset()
    this.#deps.onRefused(because)
  }

  #end(): boolean {
    if (this.#isOver) return false
    this.#isOver = true
    this.#cancelLimit()
    return true
  }
}
