import type { ConcurrencyLimiter } from '#mesh/base/admission-limits.ts'
import type { Clock } from '#mesh/base/clock.ts'
import type { HandshakeQueue } from '#mesh/base/handshake-queue.ts'
import { quote } from '#mesh/base/mesh-error.ts'
import type { TcpRoute } from '#model/edge/route-model.ts'
import { copyBytes } from '#platform/io/byte-buffer.ts'
import type { ClientStream, StreamHandler } from '#platform/io/byte-stream.ts'
import type { Loop, Slab } from '#platform/io/loop.ts'
import type { DownstreamSocket } from '#platform/io/socket-stream.ts'
import type { IngressErrorEvent } from '#wire/ingress-errors.ts'
import type { CredentialStore } from '../tls/credential-store.ts'
import type { TlsAcceptors } from '../tls/tls-acceptors.ts'
import { subjectOf, type TlsAcceptor } from '../tls/tls-codec.ts'
import { DownstreamTlsStream } from '../tls/tls-stream.ts'
import type { UpstreamHandshake } from '../upstream/handshake-dial.ts'
import { acmeProtocol, selectProtocol } from './alpn.ts'
import { handshakeRecordType, parseClientHello, type ClientHello } from './client-hello.ts'
import { cleartextHttp, type CompiledTcpRoute, type ConnectionRoutes } from './connection-routes.ts'
import { requestPostgresTls, sslAccepted, sslRequest } from './postgres.ts'

/** What the connections of all entry points of a worker share. */
export interface EntryConnectionDeps {
  readonly loop: Loop
  readonly clock: Clock
  readonly credentials: CredentialStore
  readonly acceptors: TlsAcceptors
  /** Counts a connection from the first byte of its ClientHello to the end of its handshake. */
  readonly handshakes: ConcurrencyLimiter
  readonly handshakeQueue: HandshakeQueue
  /**
   * Reports a failed TLS handshake. `Detail` is the subject of a refused client certificate, or
   * empty.
   */
  onHandshakeFailed(error: IngressErrorEvent): void
}

/** Receives the outcome of an `EntryConnection`. Exactly one method is called. */
export interface EntryConnectionHandler {
  /**
   * Takes a connection that goes to the HTTP routes. The stream is paused, and still holds all that
   * the client has sent.
   */
  onHttp(stream: ClientStream, isHttp2: boolean): void
  /**
   * Takes a connection that has matched a TCP route. The stream is in the same state as for
   * `onHttp`.
   */
  onTcp(stream: ClientStream, route: TcpRoute, handshake?: UpstreamHandshake): void
  /**
   * Called if the connection has ended without reaching a route.
   *
   * @param hasFailed - False if the client sent nothing, or only validated a challenge.
   */
  onClosed(hasFailed: boolean): void
}

/** The limits on TLS handshakes in progress, in each worker. One holds about 60 kB. */
export const edgeHandshakeLimits = { total: 4096, perAddress: 2048 }
/**
 * On a port with both plain and TLS routes, a client that is silent for this long takes the plain
 * route, because in protocols such as SMTP and MySQL the server speaks first.
 */
export const serverFirstDelayMs = 1000

/** The first bytes of the HTTP/2 preface (RFC 9113 §3.4). No HTTP/1.1 request starts with them. */
const prefaceStart = Buffer.from('PRI ')
/** Encodes the record of a fatal TLS alert (RFC 8446 §6), which needs no session. */
const alertOf = (description: number): Uint8Array => Uint8Array.of(21, 3, 3, 0, 2, 2, description)
const alerts = { decodeError: 50, internalError: 80, unrecognizedName: 112, noProtocol: 120 }
const tooManyHandshakes = 'too many handshakes are in progress'
const notAllowed = "the route's ipAllowList lacks the client"
const noChallenge = 'no ACME challenge is pending'
const maxSubjectLength = 200
const noBytes = new Uint8Array(0)

/**
 * A connection of an entry point until its route is known. It reads the first bytes, and for TLS
 * the ClientHello. It then passes the connection on as it is, or after a handshake.
 */
export class EntryConnection implements StreamHandler {
  readonly #socket: DownstreamSocket
  readonly #routes: ConnectionRoutes
  readonly #deps: EntryConnectionDeps
  readonly #handler: EntryConnectionHandler
  /** The socket, or the TLS stream above it. */
  #stream: ClientStream
  #buffer = noBytes
  #length = 0
  #neededBytes = 1
  #isFinished = false
  /**
   * The functions that `#finish` runs to cancel timers and waits, and to free the handshake's slot.
   */
  readonly #cleanups: (() => void)[] = []
  #cancelSilence: (() => void) | null = null
  #isCounted = false
  /** The ClientHello is complete, and waits for the certificates or for its turn. */
  #hasClientHello = false
  #serverName = ''
  /** The client has sent PostgreSQL's SSLRequest, and has been answered. */
  #isPostgres = false

  constructor(
    socket: DownstreamSocket,
    routes: ConnectionRoutes,
    deps: EntryConnectionDeps,
    handler: EntryConnectionHandler,
  ) {
    this.#socket = socket
    this.#stream = socket
    this.#routes = routes
    this.#deps = deps
    this.#handler = handler
  }

  /**
   * Starts to route the connection, reading its first bytes if the routes depend on them.
   *
   * @param timeoutMs - One deadline for the first bytes, the ClientHello and the handshake.
   */
  start(timeoutMs: number): void {
    const { clock } = this.#deps
    const plain = this.#routes.matchPlain(this.clientHost)
    if (plain !== undefined && !this.#routes.hasTlsRoutes) return this.#relay(plain)
    if (plain !== undefined) {
      this.#cancelSilence = clock.after(serverFirstDelayMs, () => this.#relay(plain))
      this.#cleanups.push(this.#cancelSilence)
    }
    this.#cleanups.push(
      clock.after(timeoutMs, () =>
        this.#length > 0 ? this.#abort('the handshake timed out') : this.onEnd(),
      ),
    )
    this.#socket.setHandler(this)
    this.#socket.resume()
  }

  get clientHost(): string {
    return this.#socket.remoteAddress.host
  }

  reset(): void {
    if (!this.#finish()) return
    this.#stream.reset()
    this.#handler.onClosed(this.#length > 0)
  }

  onReceive(_stream: unknown, slab: Slab, offset: number, length: number): void {
    const { loop } = this.#deps
    this.#append(loop.bytesOf(slab), offset, length)
    loop.release(slab)
    this.#cancelSilence?.()
    // A waiting connection is paused only now, so that a client that gives up costs no signature.
    if (this.#hasClientHello) return this.#socket.pause()
    if (this.#isFinished || this.#length < this.#neededBytes) return
    const isTls = this.#buffer[0] === handshakeRecordType && this.#routes !== cleartextHttp
    if (this.#isPostgres || isTls) this.#readClientHello()
    else if (this.#isSslRequest) this.#acceptSslRequest()
    else this.#routeCleartext()
  }

  onEnd(): void {
    if (!this.#finish()) return
    this.#socket.close()
    this.#handler.onClosed(this.#length > 0)
  }

  onDrained(): void {}

  onClosed(): void {
    if (this.#finish()) this.#handler.onClosed(this.#length > 0)
  }

  get #isSslRequest(): boolean {
    if (this.#length !== sslRequest.length || !this.#routes.hasTcpTlsRoutes) return false
    return sslRequest.every((byte, at) => byte === this.#buffer[at])
  }

  #acceptSslRequest(): void {
    this.#isPostgres = true
    this.#length = 0
    this.#socket.send(this.#deps.loop.wrap(sslAccepted), 0, sslAccepted.length)
  }

  #append(bytes: Uint8Array, offset: number, length: number): void {
    if (this.#length + length > this.#buffer.length) {
      const { buffer, byteOffset, byteLength } = Buffer.allocUnsafe(2 * this.#length + length)
      const grown = new Uint8Array(buffer, byteOffset, byteLength)
      copyBytes(this.#buffer, 0, this.#length, grown, 0)
      this.#buffer = grown
    }
    copyBytes(bytes, offset, offset + length, this.#buffer, this.#length)
    this.#length += length
  }

  #routeCleartext(): void {
    const plain = this.#routes.matchPlain(this.clientHost)
    if (plain !== undefined) return this.#relay(plain)
    const compared = Math.min(this.#length, prefaceStart.length)
    const isHttp2 = prefaceStart.compare(this.#buffer, 0, compared, 0, compared) === 0
    if (isHttp2 && compared < prefaceStart.length) return
    this.#finish()
    this.#handler.onHttp(this.#rewind(), isHttp2)
  }

  #readClientHello(): void {
    if (!this.#isCounted && !this.#countHandshake()) return this.#abort(tooManyHandshakes)
    const result = parseClientHello(this.#buffer.subarray(0, this.#length))
    if (result.kind === 'incomplete') this.#neededBytes = result.neededBytes
    else if (result.kind === 'invalid') {
      this.#refuse(alerts.decodeError, 'the ClientHello is malformed')
    } else this.#routeTls(result)
  }

  #countHandshake(): boolean {
    const leave = this.#deps.handshakes.enter(this.clientHost, () => {
      this.#abort(tooManyHandshakes)
      return true
    })
    if (leave !== null) this.#cleanups.push(leave)
    this.#isCounted = true
    return leave !== null
  }

  #routeTls(hello: ClientHello): void {
    const { serverName, protocols } = hello
    this.#serverName = serverName
    this.#hasClientHello = true
    const { credentials } = this.#deps
    const isChallenge = protocols.length === 1 && protocols[0] === acmeProtocol
    if (isChallenge && credentials.alpnChallengeFor(serverName) !== undefined) {
      return this.#queueHandshake(() => this.#respondToChallenge())
    }

    const facts = { serverName, protocols, clientHost: this.clientHost }
    const tcp = this.#isPostgres ? this.#routes.matchTcpTls(facts) : this.#routes.matchTls(facts)
    const isPassthrough = tcp?.route.tls === 'passthrough'
    const fallback = this.#routes.matchFallback(serverName, isChallenge && !isPassthrough)
    if (fallback !== undefined) return this.#relay(fallback)
    if (this.#isPostgres && tcp === undefined) {
      return this.#refuse(alerts.unrecognizedName, 'no TCP route has this name')
    }
    // A task behind a passthrough route may order its own certificates.
    if (isPassthrough) return this.#relay(tcp)

    // From here on, the edge terminates TLS itself.
    if (credentials.defaultCertificate === null) return this.#awaitCredentials(hello)
    if (isChallenge) return this.#refuse(alerts.unrecognizedName, noChallenge)
    if (tcp?.admits(this.clientHost) === false) return this.#abort(notAllowed)
    this.#queueHandshake(() => this.#startHandshake(hello, tcp))
  }

  #queueHandshake(start: () => void): void {
    this.#cleanups.push(this.#deps.handshakeQueue.add(start))
  }

  /** Terminates TLS for a TCP route, or without one for the HTTPS routes. */
  #startHandshake(hello: ClientHello, tcp: CompiledTcpRoute | undefined): void {
    const { serverName, protocols } = hello
    const { requirements } = this.#routes
    const requirement = tcp ? requirements.ofRoute(tcp.route) : requirements.ofHost(serverName)
    if (requirement.isSniStrict && !this.#deps.credentials.certificateFor(serverName)) {
      return this.#refuse(
        alerts.unrecognizedName,
        'no certificate has this name, and sniStrict is set',
      )
    }

    const protocol = selectProtocol(tcp ? 'tcp' : 'https', protocols, requirement.alpnProtocols)
    if (protocol === undefined) {
      const missing = requirement.alpnProtocols ? 'protocol of alpnProtocols' : 'HTTP protocol'
      return this.#refuse(alerts.noProtocol, `the client offers no ${missing}`)
    }

    const acceptor = this.#deps.acceptors.forName(serverName, requirement)
    if (acceptor === null) {
      this.#refuse(alerts.internalError, 'no usable certificate or TLS options')
    } else if (tcp === undefined) this.#terminateHttps(acceptor, hello, protocol, requirement.id)
    else this.#terminate(acceptor, protocol, (stream) => this.#handler.onTcp(stream, tcp.route))
  }

  /**
   * Waits until the certificates arrive, and then routes the connection again. A new ingress
   * may get its routes before its credentials.
   */
  #awaitCredentials(hello: ClientHello): void {
    this.#cleanups.push(this.#deps.credentials.onceReplaced(() => this.#routeTls(hello)))
  }

  #respondToChallenge(): void {
    const acceptor = this.#deps.acceptors.forChallenge(this.#serverName)
    if (acceptor === null) return this.#refuse(alerts.unrecognizedName, noChallenge)
    this.#terminate(acceptor, acmeProtocol, (stream) => {
      stream.close()
      this.#handler.onClosed(false)
    })
  }

  #terminateHttps(
    acceptor: TlsAcceptor,
    hello: ClientHello,
    protocol: string | null,
    optionsId: string,
  ): void {
    const { serverName, protocols: offered } = hello
    this.#terminate(acceptor, protocol, (stream) => {
      const { version, cipher, certificates } = stream.describe()
      stream.tls = { version, cipher, certificates, serverName, protocols: offered, optionsId }
      this.#handler.onHttp(stream, protocol === 'h2')
    })
  }

  #terminate(
    acceptor: TlsAcceptor,
    protocol: string | null,
    onEstablished: (stream: DownstreamTlsStream) => void,
  ): void {
    const stream = new DownstreamTlsStream(this.#rewind(), this.#deps.loop, (events) =>
      acceptor.accept(this.#serverName, protocol, events),
    )
    this.#stream = stream
    stream.handshake({
      onEstablished: () => {
        this.#finish()
        onEstablished(stream)
      },
      onHandshakeFailed: (reason, refused) => {
        const subject = refused && quote(subjectOf(refused).slice(0, maxSubjectLength))
        this.#report(reason.replace(/^\S+ alert /, 'the client sent the alert: '), subject)
        this.onClosed()
      },
    })
  }

  #relay({ route, admits }: CompiledTcpRoute): void {
    this.#finish()
    if (!admits(this.clientHost)) {
      this.#report(notAllowed)
      this.#socket.reset()
      return this.#handler.onClosed(true)
    }
    const handshake = this.#isPostgres ? requestPostgresTls(this.#deps.loop) : undefined
    this.#handler.onTcp(this.#rewind(), route, handshake)
  }

  /** Says why a connection fails, if it has begun a handshake. */
  #report(Reason: string, Detail = ''): void {
    if (!this.#isCounted) return
    const ends = { Target: this.#serverName, Client: this.clientHost }
    this.#deps.onHandshakeFailed({ Status: 'TLS', Reason, Detail, ...ends })
  }

  #abort(reason: string): void {
    this.#report(reason)
    this.reset()
  }

  #refuse(description: number, reason: string): void {
    this.#report(reason)
    const alert = alertOf(description)
    this.#socket.send(this.#deps.loop.wrap(alert), 0, alert.length)
    this.onEnd()
  }

  /** Pauses the socket, and puts back what has been read. */
  #rewind(): DownstreamSocket {
    this.#socket.pause()
    if (this.#length > 0) this.#socket.unshift(this.#buffer.subarray(0, this.#length))
    this.#buffer = noBytes
    return this.#socket
  }

  /** Ends the routing phase and runs the cleanups. Returns false if it had already ended. */
  #finish(): boolean {
    if (this.#isFinished) return false
    this.#isFinished = true
    for (const cleanUp of this.#cleanups.splice(0)) cleanUp()
    return true
  }
}
