// The contexts of the edge: TLS 1.2 and 1.3 with clients, and with tasks that speak HTTPS.
import { hash } from 'node:crypto'
import { assert } from '#mesh/base/assert.ts'
import { lazyNative, type NativeBinder } from '../native.ts'
import { forEachCertificate, SslContext } from './tls-context.ts'
import { getOpenSsl } from './openssl-calls.ts'
import { TlsSession } from './tls-session.ts'

const SSL_CTRL_MODE = 33
const SSL_CTRL_SET_SESS_CACHE_MODE = 44
const SSL_CTRL_SET_TLSEXT_TICKET_KEY_CB = 72
const SSL_CTRL_SET_GROUPS_LIST = 92
const SSL_CTRL_SET_SIGALGS_LIST = 98
const SSL_CTRL_SET_CLIENT_SIGALGS_LIST = 102
const SSL_CTRL_SET_MIN_PROTO_VERSION = 123
const TLS1_2_VERSION = 0x303n
const TLS1_3_VERSION = 0x304n
const SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER = 0x2n
const SSL_MODE_NO_AUTO_CHAIN = 0x8n
const SSL_MODE_RELEASE_BUFFERS = 0x10n
const SSL_TLSEXT_ERR_NOACK = 3
const SSL_VERIFY_PEER = 1
const SSL_VERIFY_FAIL_IF_NO_PEER_CERT = 2
const X509_V_FLAG_PARTIAL_CHAIN = 0x8_0000n

/** The algorithms of a context. Lists are in order of preference, separated by colons. */
export interface TlsPolicy {
  readonly tls13Ciphers: string
  readonly tls12Ciphers: string
  readonly groups: string
  /** The signature algorithms of handshakes, for the server's certificate and for a client's. */
  readonly signatureAlgorithms: string
  /** `SSL_OP_*` flags. */
  readonly options: number
}

/** What a server context presents, and how it protects its session tickets. */
export interface TlsServerOptions {
  readonly chainPem: string
  readonly keyPem: string
  /**
   * The context's id for session resumption, of at most 32 bytes. A session resumes only on a
   * context with the same value.
   */
  readonly sessionIdContext: string
  /**
   * The keys of session tickets. Each has a name, an HMAC key and an AES key of 16 bytes, as in
   * `node:tls`. The first key encrypts.
   */
  readonly ticketKeys: readonly Buffer[]
  readonly isTls13Only?: boolean
  readonly clientAuth?: ClientAuthOptions
}

/** How a server asks for certificates. As in Go, each of `caPem` is a trust anchor, also an intermediate. */
export interface ClientAuthOptions {
  readonly isRequired: boolean
  readonly isVerified: boolean
  readonly caPem: string
}

class EdgeContext extends SslContext {
  constructor(policy: TlsPolicy) {
    super()
    const { calls, pointer } = this
    const mode =
      SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER | SSL_MODE_NO_AUTO_CHAIN | SSL_MODE_RELEASE_BUFFERS
    calls.SSL_CTX_ctrl(pointer, SSL_CTRL_MODE, mode, 0n)
    calls.SSL_CTX_ctrl(pointer, SSL_CTRL_SET_MIN_PROTO_VERSION, TLS1_2_VERSION, 0n)
    calls.SSL_CTX_ctrl(pointer, SSL_CTRL_SET_SESS_CACHE_MODE, 0n, 0n)
    calls.SSL_CTX_ctrl(pointer, SSL_CTRL_SET_GROUPS_LIST, 0n, Buffer.from(`${policy.groups}\0`))
    const signatureAlgorithms = Buffer.from(`${policy.signatureAlgorithms}\0`)
    calls.SSL_CTX_ctrl(pointer, SSL_CTRL_SET_SIGALGS_LIST, 0n, signatureAlgorithms)
    calls.SSL_CTX_ctrl(pointer, SSL_CTRL_SET_CLIENT_SIGALGS_LIST, 0n, signatureAlgorithms)
    calls.SSL_CTX_set_options(pointer, BigInt(policy.options))
    calls.SSL_CTX_set_ciphersuites(pointer, policy.tls13Ciphers)
    calls.SSL_CTX_set_cipher_list(pointer, policy.tls12Ciphers)
  }
}

/** The state of the handshake step that is running on this thread, for OpenSSL's callbacks. */
let current: { readonly protocol: string | null; readonly keys: readonly Buffer[] } | null = null

/** An `SSL_CTX` that serves one certificate. */
export class TlsServerContext extends EdgeContext {
  readonly #sessionIdContext: string
  readonly #ticketKeys: readonly Buffer[]

  /** @throws Error if the certificate or the key is invalid, or if they do not match. */
  constructor(policy: TlsPolicy, options: TlsServerOptions) {
    super(policy)
    const { calls, pointer } = this
    const callbacks = getCallbacks()
    assert(callbacks !== null, 'node:ffi is available')
    this.#sessionIdContext = options.sessionIdContext
    this.#ticketKeys = options.ticketKeys
    calls.SSL_CTX_set_num_tickets(pointer, 1n)
    calls.SSL_CTX_callback_ctrl(pointer, SSL_CTRL_SET_TLSEXT_TICKET_KEY_CB, callbacks.ticketKey)
    calls.SSL_CTX_set_alpn_select_cb(pointer, callbacks.selectProtocol, 0n)
    if (options.isTls13Only) {
      calls.SSL_CTX_ctrl(pointer, SSL_CTRL_SET_MIN_PROTO_VERSION, TLS1_3_VERSION, 0n)
    }
    if (options.clientAuth) this.#requestCertificates(options.clientAuth)
    this.useKeyPair(options.chainPem, options.keyPem)
  }

  #requestCertificates({ isRequired, isVerified, caPem }: ClientAuthOptions): void {
    const { calls, pointer } = this
    const store = calls.SSL_CTX_get_cert_store(pointer)
    const mode = SSL_VERIFY_PEER | (isRequired ? SSL_VERIFY_FAIL_IF_NO_PEER_CERT : 0)
    calls.SSL_CTX_set_verify(pointer, mode, 0n)
    if (!isVerified) calls.SSL_CTX_set_cert_verify_callback(pointer, calls.acceptAnyCertificate, 0n)
    calls.X509_STORE_set_flags(store, X509_V_FLAG_PARTIAL_CHAIN)
    forEachCertificate(calls, caPem, (certificate) => {
      calls.X509_STORE_add_cert(store, certificate)
      calls.SSL_CTX_add_client_CA(pointer, certificate)
    })
  }

  /**
   * Creates the session for a client that asks for `serverName`, on the thread's shared BIOs. Only a
   * ticket that was issued for the same name resumes (RFC 6066 §3). OpenSSL leaves this check to its
   * caller, and one certificate can serve many names.
   */
  accept(serverName: string): TlsSession {
    const session = new TlsSession(this, true, 'shared')
    session.setIdContext(hash('sha256', `${this.#sessionIdContext} ${serverName}`, 'buffer'))
    return session
  }

  /** Advances a handshake, in which ALPN selects `protocol`. The client must have offered it. */
  handshake(session: TlsSession, protocol: string | null): boolean {
    current = { protocol, keys: this.#ticketKeys }
    const isComplete = session.handshake()
    current = null
    return isComplete
  }
}

/** An `SSL_CTX` for connections to tasks. */
export class TlsClientContext extends EdgeContext {
  /** @param caPem - The trusted certificates. If null, the server is not verified. */
  constructor(policy: TlsPolicy, caPem: string | null) {
    super(policy)
    if (caPem === null) return
    const { calls, pointer } = this
    const store = calls.SSL_CTX_get_cert_store(pointer)
    calls.SSL_CTX_set_verify(pointer, SSL_VERIFY_PEER, 0n)
    forEachCertificate(calls, caPem, (certificate) => calls.X509_STORE_add_cert(store, certificate))
  }
}

const getCallbacks = lazyNative(bindCallbacks)
const keyPartBytes = 16
/** The buffer from which OpenSSL copies the selected ALPN protocol. */
const protocolName = Buffer.alloc(255)

function bindCallbacks(binder: NativeBinder) {
  const { ffi } = binder
  const calls = getOpenSsl()
  assert(calls !== null, 'node:ffi is available')

  // Fetched once, or OpenSSL would look both up for every ticket.
  const cipher = calls.EVP_CIPHER_fetch(0n, 'AES-128-CBC', 0n)
  const digest = calls.EVP_MD_fetch(0n, 'SHA256', 0n)
  return {
    selectProtocol: binder.bindCallback('selectProtocol', (_session, chosen, chosenLength) => {
      const protocol = current?.protocol ?? null
      if (protocol === null) return SSL_TLSEXT_ERR_NOACK
      const length = protocolName.write(protocol, 'latin1')
      ffi.setUint64(chosen, 0, calls.address(protocolName, 0, length))
      ffi.setUint8(chosenLength, 0, length)
      return 0
    }),

    // OpenSSL's own ticket encryption has only one key, so a rotation would void all tickets.
    // The result is 0 for no ticket, 1 for a valid one, and 2 for one that should be replaced.
    ticketKey: binder.bindCallback(
      'ticketKey',
      (_session, namePointer, iv, cipherContext, hmacContext, isEncrypting) => {
        const keys = current?.keys ?? []
        const name = Buffer.from(binder.view(namePointer, keyPartBytes))
        const key = keys.find((each) => isEncrypting || name.compare(each, 0, keyPartBytes) === 0)
        if (key === undefined) return 0
        if (isEncrypting) key.copy(name, 0, 0, keyPartBytes)
        if (isEncrypting && calls.RAND_bytes(iv, keyPartBytes) !== 1) return -1

        const hmacKey = calls.address(key, keyPartBytes, keyPartBytes)
        const aesKey = calls.address(key, 2 * keyPartBytes, keyPartBytes)
        const isReady =
          calls.EVP_CipherInit_ex(cipherContext, cipher, 0n, aesKey, iv, isEncrypting) === 1 &&
          calls.HMAC_Init_ex(hmacContext, hmacKey, keyPartBytes, digest, 0n) === 1
        if (!isReady) return -1
        // A TLS 1.3 client uses a ticket once, so it always gets a new one (RFC 8446 §C.4).
        return isEncrypting ? 1 : 2
      },
    ),
  }
}
