import { assert } from '../../../mesh/base/assert.ts'
import { tlsCalls, type TlsCalls } from './openssl-calls.ts'

const control = { mode: 33, chainCertificate: 89, leastVersion: 123 } as const
const version13 = 0x304n
/** What is written again after a pause may lie elsewhere by then. */
const movingWriteBuffer = 2n
const askForCertificate = 1

export interface TlsOptions {
  /** The own certificate first, then what leads from it to an authority. */
  readonly certificatesPem: string
  readonly keyPem: string
  /** The one protocol that is spoken inside. */
  readonly protocol: string
}

/**
 * Keys and manners of TLS 1.3 between members, both of them with a certificate, for sessions from
 * now on. Nothing is resumed, and nothing that the peer shows is verified here. The key stays in
 * memory.
 */
export class TlsContext {
  readonly calls: TlsCalls
  /** Null once it is freed; sessions that it was made for live on. */
  #context: bigint | null

  constructor({ certificatesPem, keyPem, protocol }: TlsOptions) {
    const calls = tlsCalls()
    assert(calls !== null, 'whoever has a ring has node:ffi')
    this.calls = calls
    const name = protocolName(protocol)
    const context = calls.SSL_CTX_new(calls.TLS_method())
    this.#context = context
    calls.SSL_CTX_ctrl(context, control.leastVersion, version13, 0n)
    calls.SSL_CTX_ctrl(context, control.mode, movingWriteBuffer, 0n)
    calls.SSL_CTX_set_num_tickets(context, 0n)
    calls.SSL_CTX_set_verify(context, askForCertificate, 0n)
    calls.SSL_CTX_set_cert_verify_callback(context, calls.takeAnyCertificate, 0n)
    calls.SSL_CTX_set_alpn_protos(context, name, name.length)
    calls.SSL_CTX_set_alpn_select_cb(
      context,
      calls.chooseProtocol,
      calls.address(name, 0, name.length),
    )
    this.#useCertificates(context, certificatesPem)
    this.#useKey(context, keyPem)
  }

  /** For a session, which frees it. */
  open(): bigint {
    if (this.#context === null) throw new Error('this TLS context is no more')
    return this.calls.SSL_new(this.#context)
  }

  free(): void {
    if (this.#context !== null) this.calls.SSL_CTX_free(this.#context)
    this.#context = null
  }

  #useCertificates(context: bigint, pem: string): void {
    const { calls } = this
    const text = this.#textOf(pem)
    for (let count = 0; ; count++) {
      const certificate = calls.PEM_read_bio_X509(text, 0n, 0n, 0n)
      if (certificate === 0n) break
      if (count > 0) {
        // Takes it over.
        calls.SSL_CTX_ctrl(context, control.chainCertificate, 0n, certificate)
        continue
      }
      calls.SSL_CTX_use_certificate(context, certificate)
      calls.X509_free(certificate)
    }
    calls.BIO_free(text)
    // That there was nothing more to read is no error.
    calls.ERR_clear_error()
  }

  #useKey(context: bigint, pem: string): void {
    const { calls } = this
    const text = this.#textOf(pem)
    const key = calls.PEM_read_bio_PrivateKey(text, 0n, 0n, 0n)
    calls.BIO_free(text)
    const isUsed = key !== 0n && calls.SSL_CTX_use_PrivateKey(context, key) === 1
    calls.EVP_PKEY_free(key)
    if (isUsed) return
    this.free()
    throw new Error(`the key of this node does not serve: ${lastError(calls)}`)
  }

  /** A BIO to read it from. */
  #textOf(pem: string): bigint {
    const { calls } = this
    const bytes = Buffer.from(pem, 'latin1')
    const text = calls.BIO_new(calls.BIO_s_mem())
    calls.BIO_write(text, bytes, bytes.length)
    bytes.fill(0)
    return text
  }
}

/** OpenSSL looks at them in every handshake, for as long as the process lives. */
const protocolNames = new Map<string, Buffer>()

/** Behind its length. */
function protocolName(protocol: string): Buffer {
  const known = protocolNames.get(protocol)
  if (known !== undefined) return known
  const name = Buffer.from(`${String.fromCharCode(protocol.length)}${protocol}`, 'latin1')
  protocolNames.set(protocol, name)
  return name
}

/** OpenSSL's own words for what went wrong first; forgets the rest. */
export function lastError(calls: TlsCalls): string {
  const reason = calls.ERR_reason_error_string(calls.ERR_get_error())
  calls.ERR_clear_error()
  return reason === 0n ? 'no reason given' : calls.text(reason)
}
