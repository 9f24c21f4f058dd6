import { constants, X509Certificate, createPrivateKey } from 'node:crypto'
import { isIP } from 'node:net'
import { Duplex } from 'node:stream'
import { connect, createSecureContext, TLSSocket, type SecureContextOptions } from 'node:tls'
import type { NegotiatedTls } from '#platform/io/byte-stream.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import type { ClientAuthOptions } from '#platform/kernel/tls/edge-contexts.ts'
import {
  edgeTlsPolicy,
  type TlsCodec,
  type TlsCodecEvents,
  type TlsCodecState,
  type TlsProvider,
} from './tls-codec.ts'

const policy: SecureContextOptions = {
  minVersion: 'TLSv1.2',
  ciphers: `${edgeTlsPolicy.tls13Ciphers}:${edgeTlsPolicy.tls12Ciphers}`,
  ecdhCurve: edgeTlsPolicy.groups,
  secureOptions: edgeTlsPolicy.options,
}

/**
 * Returns the `TlsProvider` of the `node` engine. It uses neither `SNICallback` nor `ALPNCallback`:
 * with the first, `node:tls` loses ALPN after a HelloRetryRequest, and it calls the second too early.
 */
export const nodeTlsProvider = (loop: Loop): TlsProvider => ({
  createAcceptor: ({
    chainPem,
    keyPem,
    sessionIdContext,
    ticketKeys: [ticketKeys],
    isTls13Only,
    clientAuth,
  }) => {
    // OpenSSL compares the two only if they are of one type.
    if (!new X509Certificate(chainPem).checkPrivateKey(createPrivateKey(keyPem))) {
      throw new Error('the key does not match the certificate')
    }

    const secureContext = createSecureContext({
      ...policy,
      cert: chainPem,
      key: keyPem,
      sessionIdContext,
      ...(ticketKeys ? { ticketKeys } : { secureOptions: edgeTlsPolicy.options | noTickets }),
      ...(isTls13Only && { minVersion: 'TLSv1.3' }),
      // A list, because Node would take an empty text for its public roots.
      ...(clientAuth && { ca: [clientAuth.caPem], allowPartialTrustChain: true }),
    })
    const request = clientAuth && { requestCert: true, rejectUnauthorized: clientAuth.isRequired }

    return {
      // Node itself ties a session to the server name in the ClientHello.
      accept: (_serverName, protocol, events) =>
        new NodeTlsCodec(
          loop,
          events,
          'secure',
          (transport) => {
            const alpn = protocol === null ? {} : { ALPNProtocols: alpnListOf(protocol) }
            return new TLSSocket(transport, { isServer: true, secureContext, ...alpn, ...request })
          },
          clientAuth,
        ),
      free: () => {},
    }
  },

  createInitiator: (caPem) => {
    const secureContext = createSecureContext({ ...policy, ca: caPem ?? [] })
    return {
      connect: (serverName, protocols, events) =>
        new NodeTlsCodec(loop, events, 'secureConnect', (socket) =>
          connect({
            socket,
            secureContext,
            ...(isIP(serverName) === 0 ? { servername: serverName } : { host: serverName }),
            ALPNProtocols: [...protocols],
            rejectUnauthorized: caPem !== null,
          }),
        ),
      free: () => {},
    }
  },
})

const noTickets = constants.SSL_OP_NO_TICKET
/**
 * The most certificates that are kept of a client's chain: the leaf, and as many further
 * certificates as `TlsSession` returns.
 */
const maxChainLength = 17

/**
 * Encodes one protocol as an ALPN list. A protocol name is a string of bytes, which Node would
 * encode as UTF-8.
 */
const alpnListOf = (protocol: string): Buffer =>
  Buffer.from(String.fromCharCode(protocol.length) + protocol, 'latin1')

/** Runs a `TLSSocket` on a stream in memory. Its output follows a turn of Node's event loop later. */
class NodeTlsCodec implements TlsCodec, TlsCodecState {
  backlogBytes = 0
  isEstablished = false
  hasCloseNotify = false
  error: string | null = null
  readonly #loop: Loop
  readonly #transport: Duplex
  readonly #socket: TLSSocket
  #events: TlsCodecEvents | null
  #outputWaiters: (() => void)[] = []
  #certificates: readonly Uint8Array[] = []

  constructor(
    loop: Loop,
    events: TlsCodecEvents,
    establishedEvent: 'secure' | 'secureConnect',
    open: (transport: Duplex) => TLSSocket,
    clientAuth?: ClientAuthOptions,
  ) {
    this.#loop = loop
    this.#events = events

    this.#transport = new Duplex({
      read: () => {},
      write: (bytes: Buffer, _encoding, done) => {
        this.#events?.onCiphertext(this.#wrap(bytes), 0, bytes.length)
        done()
      },
    })
    const socket = open(this.#transport)
    this.#socket = socket

    socket.once(establishedEvent, () => {
      if (clientAuth !== undefined) this.error ??= this.#checkClient(clientAuth)
      this.isEstablished = true
      this.#report()
    })
    socket.on('data', (bytes: Buffer) => {
      this.#events?.onPlaintext(this.#wrap(bytes), 0, bytes.length)
      this.#report()
    })
    socket.on('end', () => {
      this.hasCloseNotify = true
      this.#report()
    })
    socket.on('error', (error: Error) => this.#fail(error))
    // Without a `tls.Server`, this is the only event for an invalid record after the handshake.
    socket.on('_tlsError', (error: Error) => this.#fail(error))
  }

  get protocol(): string | null {
    return this.#socket.alpnProtocol || null
  }

  get refusedCertificate(): Uint8Array | undefined {
    return this.#certificates[0]
  }

  describe(): NegotiatedTls {
    const version = this.#socket.getProtocol() ?? ''
    const cipher = this.#socket.getCipher()?.standardName ?? ''
    return { version, cipher, certificates: this.#certificates }
  }

  start(): void {}

  decrypt(slab: Slab, offset: number, length: number): void {
    const bytes = this.#take(slab, offset, length)
    if (!this.hasCloseNotify && this.error === null) this.#transport.push(bytes)
  }

  encrypt(slab: Slab, offset: number, length: number): void {
    this.backlogBytes += length
    this.#socket.write(this.#take(slab, offset, length), () => {
      this.backlogBytes -= length
      if (this.backlogBytes === 0) this.#notifyOutputWaiters()
      this.#report()
    })
  }

  afterInput(done: () => void): void {
    setImmediate(done)
  }

  afterOutput(done: () => void): void {
    if (this.backlogBytes === 0 || this.error !== null) done()
    else this.#outputWaiters.push(done)
  }

  closeNotify(done: () => void): void {
    // The count keeps the waiters back until the alert has been written.
    this.backlogBytes += 1
    this.afterOutput(done)
    // While a handshake message is being written, Node would end the stream ahead of the alert.
    this.#socket.write('', () =>
      this.#socket.end(() => {
        this.backlogBytes -= 1
        this.#notifyOutputWaiters()
      }),
    )
  }

  free(): void {
    this.#events = null
    this.#socket.destroy()
  }

  /**
   * Reads and checks the client's certificates. Returns why the client is refused, or null. Node
   * leaves that to a `tls.Server`.
   */
  #checkClient({ isRequired, isVerified }: ClientAuthOptions): string | null {
    const chain: Uint8Array[] = []
    let next = this.#socket.getPeerX509Certificate()
    for (; next && chain.length < maxChainLength; next = next.issuerCertificate) {
      chain.push(next.raw)
    }
    this.#certificates = chain
    if (chain.length === 0) return isRequired ? 'peer did not return a certificate' : null
    if (!isVerified) return null
    const { ssl } = this.#socket as { ssl?: { verifyError?(): Error | null } }
    if (ssl?.verifyError === undefined) return 'the result of the verification is not available'
    return ssl.verifyError()?.message ?? null
  }

  #fail(error: Error): void {
    this.error ??= 'reason' in error ? String(error.reason) : error.message
    // Node writes the alert after it has reported the error.
    setImmediate(() => {
      this.#notifyOutputWaiters()
      this.#report()
    })
  }

  #notifyOutputWaiters(): void {
    for (const done of this.#outputWaiters.splice(0)) done()
  }

  #report(): void {
    this.#events?.onProgress(this)
  }

  #take(slab: Slab, offset: number, length: number): Buffer {
    const copy = Buffer.copyBytesFrom(this.#loop.bytesOf(slab), offset, length)
    this.#loop.release(slab)
    return copy
  }

  /**
   * Wraps a `Buffer` as a slab, by way of a plain `Uint8Array`. Handlers expect `slice` to copy,
   * which it does not on a `Buffer`.
   */
  #wrap({ buffer, byteOffset, length }: Buffer): Slab {
    return this.#loop.wrap(new Uint8Array(buffer, byteOffset, length))
  }
}
