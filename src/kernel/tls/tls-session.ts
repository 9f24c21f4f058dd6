import { assert } from '../../../mesh/base/assert.ts'
import type { TlsCalls } from './openssl-calls.ts'
import { lastError, type TlsContext } from './tls-context.ts'
import { ReadBio } from './read-bio.ts'

/** Of `SSL_get_error`. */
const outcome = { wantsMore: 2, farewell: 6 } as const
const certificateBytes = 16 * 1024
const shownMax = 16

/**
 * One TLS connection that knows nothing of sockets: what came is fed to it, what it seals is taken
 * from it, and in between lie the bytes that are meant.
 */
export class TlsSession {
  /** Why nothing more can be read or written; null while all is well. */
  fault: string | null = null
  readonly #calls: TlsCalls
  readonly #isServer: boolean
  readonly #incoming: ReadBio
  readonly #outgoing: bigint
  /** Null once it is freed. */
  #session: bigint | null

  constructor(context: TlsContext, isServer: boolean) {
    const { calls } = context
    const session = context.open()
    this.#calls = calls
    this.#isServer = isServer
    this.#session = session
    this.#incoming = new ReadBio(calls)
    this.#outgoing = calls.BIO_new(calls.BIO_s_mem())
    // Both are freed with the session.
    calls.SSL_set_bio(session, this.#incoming.bio, this.#outgoing)
    if (isServer) calls.SSL_set_accept_state(session)
    else calls.SSL_set_connect_state(session)
  }

  /** What the peer has sent. It is not copied: it stays as it is until `read` has no more. */
  feed(sealed: Uint8Array, offset: number, length: number): void {
    this.#use()
    this.#incoming.lend(sealed, offset, length)
  }

  /** Takes at most so much of what is to be sent to the peer; 0 when there is nothing more. */
  takeSealed(into: Uint8Array, offset: number, most: number): number {
    this.#use()
    const room = this.#calls.address(into, offset, most)
    return Math.max(0, this.#calls.BIO_read(this.#outgoing, room, most))
  }

  /** True once hands are shaken; until then, and after a fault, false. */
  shakeHands(): boolean {
    const session = this.#useAfresh()
    const result = this.#calls.SSL_do_handshake(session)
    if (result !== 1) this.#judge(session, result)
    return result === 1
  }

  /** Fills it as far as there is something to read; how far. */
  read(into: Uint8Array): number {
    const session = this.#useAfresh()
    let length = 0
    while (length < into.length) {
      const room = into.length - length
      const count = this.#calls.SSL_read(session, this.#calls.address(into, length, room), room)
      if (count <= 0) {
        this.#judge(session, count)
        break
      }
      length += count
      // Else it would look for the next record, find none and say so at length.
      if (this.#incoming.isEmpty) break
    }
    return length
  }

  write(bytes: Uint8Array, offset: number, length: number): void {
    const session = this.#use()
    const count = this.#calls.SSL_write(session, this.#calls.address(bytes, offset, length), length)
    // Memory takes all: there is nothing to wait for.
    if (count !== length) this.fault ??= lastError(this.#calls)
  }

  /** Whether the peer asked for the protocol that is spoken inside. */
  get hasProtocol(): boolean {
    const name = new BigUint64Array(1)
    const length = new Uint32Array(1)
    this.#calls.SSL_get0_alpn_selected(this.#use(), name, length)
    return length[0] !== 0
  }

  /** What the peer has shown, its own first, in DER; nothing of it is verified. */
  get shownCertificates(): readonly Uint8Array[] {
    const session = this.#use()
    const calls = this.#calls
    const own = calls.SSL_get1_peer_certificate(session)
    if (own === 0n) return []
    const shown = [this.#encoded(own)]
    calls.X509_free(own)
    const chain = calls.SSL_get_peer_cert_chain(session)
    const count = chain === 0n ? 0 : Math.min(calls.OPENSSL_sk_num(chain), shownMax)
    // Only a client finds the peer's own there once more.
    for (let at = this.#isServer ? 0 : 1; at < count; at++) {
      shown.push(this.#encoded(calls.OPENSSL_sk_value(chain, at)))
    }
    return shown
  }

  free(): void {
    if (this.#session !== null) this.#calls.SSL_free(this.#session)
    this.#session = null
  }

  #use(): bigint {
    assert(this.#session !== null, 'a session is used until it is freed')
    return this.#session
  }

  /** For a call whose outcome is asked for: Node's own errors must not be taken for it. */
  #useAfresh(): bigint {
    // To look costs a fifth of what it costs to clear.
    if (this.#calls.ERR_peek_error() !== 0) this.#calls.ERR_clear_error()
    return this.#use()
  }

  #judge(session: bigint, result: number): void {
    const found = this.#calls.SSL_get_error(session, result)
    if (found === outcome.wantsMore && this.#incoming.isEmpty) return
    this.fault ??= found === outcome.farewell ? 'closed by the peer' : lastError(this.#calls)
  }

  #encoded(certificate: bigint): Uint8Array {
    const calls = this.#calls
    const room = Buffer.alloc(certificateBytes)
    const text = calls.BIO_new(calls.BIO_s_mem())
    calls.i2d_X509_bio(text, certificate)
    const length = calls.BIO_read(text, room, room.length)
    calls.BIO_free(text)
    return room.subarray(0, Math.max(0, length))
  }
}
