import { isIP } from 'node:net'
import type { NegotiatedTls } from '#platform/io/byte-stream.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import { headroom, slabBytes } from '#platform/kernel/arena.ts'
import { TlsClientContext, TlsServerContext } from '#platform/kernel/tls/edge-contexts.ts'
import { TlsSession } from '#platform/kernel/tls/tls-session.ts'
import {
  edgeTlsPolicy,
  type TlsCodec,
  type TlsCodecEvents,
  type TlsCodecState,
  type TlsProvider,
} from './tls-codec.ts'

/** Returns the `TlsProvider` that runs OpenSSL on the slabs of `loop`. */
export const openSslProvider = (loop: Loop): TlsProvider => ({
  createAcceptor: (options) => {
    const context = new TlsServerContext(edgeTlsPolicy, options)
    return {
      accept: (serverName, protocol, events) => {
        const session = context.accept(serverName)
        return new OpenSslCodec(loop, session, events, () => context.handshake(session, protocol))
      },
      free: () => context.free(),
    }
  },
  createInitiator: (caPem) => {
    const context = new TlsClientContext(edgeTlsPolicy, caPem)
    return {
      connect: (serverName, protocols, events) => {
        const session = new TlsSession(context, false, 'shared')
        session.offerProtocols(protocols)
        session.expectServer(serverName, isIP(serverName) === 0)
        return new OpenSslCodec(loop, session, events, () => session.handshake())
      },
      free: () => context.free(),
    }
  },
})

const maxSlabPayloadBytes = slabBytes - headroom
const maxRecordBytes = 16 * 1024
/**
 * The most plaintext that is encrypted in one call. With the overhead of its four records, the
 * result fits a slab.
 */
const maxChunkBytes = maxSlabPayloadBytes - 128

/**
 * Runs a `TlsSession` on slabs. OpenSSL reads received records in place and decrypts into a slab.
 * All sessions of a thread share their BIOs, so both are emptied before any other code runs.
 */
class OpenSslCodec implements TlsCodec, TlsCodecState {
  isEstablished = false
  readonly #loop: Loop
  readonly #session: TlsSession
  readonly #events: TlsCodecEvents
  readonly #handshake: () => boolean
  #isFreed = false

  constructor(loop: Loop, session: TlsSession, events: TlsCodecEvents, handshake: () => boolean) {
    this.#loop = loop
    this.#session = session
    this.#events = events
    this.#handshake = handshake
  }

  get protocol(): string | null {
    return this.#session.protocol
  }

  get hasCloseNotify(): boolean {
    return this.#session.hasCloseNotify
  }

  get error(): string | null {
    return this.hasCloseNotify ? null : this.#session.error
  }

  get refusedCertificate(): Uint8Array | undefined {
    return this.#session.refusedCertificate
  }

  describe(): NegotiatedTls {
    const { version, cipher, peerCertificates } = this.#session
    // Each is a view of a much larger buffer, which the connection would keep.
    return { version, cipher, certificates: peerCertificates.map((der) => Uint8Array.from(der)) }
  }

  start(): void {
    if (this.#session.isServer) return
    this.#handshake()
    this.#flush()
    if (this.error !== null) this.#events.onProgress(this)
  }

  decrypt(slab: Slab, offset: number, length: number): void {
    const session = this.#session
    if (session.error !== null) return this.#loop.release(slab)
    session.feed(this.#loop.bytesOf(slab), offset, length)
    this.isEstablished ||= this.#handshake()
    if (this.isEstablished && session.hasInput) this.#read(length)
    session.discardInput()
    // Handshake messages, or an alert.
    this.#flush()
    this.#loop.release(slab)
    if (!this.#isFreed) this.#events.onProgress(this)
  }

  encrypt(slab: Slab, offset: number, length: number): void {
    for (let at = 0; at < length && !this.#isFreed; at += maxChunkBytes) {
      const bytes = this.#loop.bytesOf(slab)
      this.#session.write(bytes, offset + at, Math.min(maxChunkBytes, length - at))
      this.#flush()
    }
    this.#loop.release(slab)
    if (this.error !== null) this.#loop.defer(() => this.#events.onProgress(this))
  }

  closeNotify(): void {
    this.#session.shutdown()
    this.#flush()
  }

  free(): void {
    this.#isFreed = true
    this.#session.free()
  }

  /**
   * Decrypts the pending input into slabs, whose size follows `ciphertextBytes`. Plaintext is
   * shorter than its ciphertext, unless a record began in an earlier slab.
   */
  #read(ciphertextBytes: number): void {
    const loop = this.#loop
    let capacity = Math.min(ciphertextBytes, maxSlabPayloadBytes)
    for (;;) {
      const slab = loop.allocate(capacity)
      const length = this.#session.read(loop.bytesOf(slab), headroom, capacity)
      if (length === 0) return loop.release(slab)
      this.#events.onPlaintext(slab, headroom, length)
      if (length < capacity) return
      capacity = Math.min(ciphertextBytes + maxRecordBytes, maxSlabPayloadBytes)
    }
  }

  #flush(): void {
    const length = this.#session.pendingCiphertextBytes
    if (length === 0) return
    const slab = this.#loop.allocate(length)
    this.#session.readCiphertext(this.#loop.bytesOf(slab), headroom, length)
    this.#events.onCiphertext(slab, headroom, length)
  }
}
