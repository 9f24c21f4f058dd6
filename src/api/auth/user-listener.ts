import { constants, createPublicKey } from 'node:crypto'
import type { Socket } from 'node:net'
import { hostname, networkInterfaces } from 'node:os'
import { createServer, type SecureContextOptions, type Server, type TLSSocket } from 'node:tls'
import { parseHostPort, plainHost } from '#mesh/base/host-port.ts'
import { issueTlsCertificate } from '#mesh/identity/certificate-authority.ts'
import { generateKeys, keyTypeOf, newKeyTypes } from '#mesh/identity/key-types.ts'
import { handshakeErrorReason } from '#mesh/identity/tls-options.ts'
import { remoteKeyOf, type ExternalClients } from '#mesh/transport/control/control-listener.ts'
import { RejectionLog } from '#mesh/transport/rejection-log.ts'
import { userBody, userCaOf, type UserCa } from '#model/cluster/user.ts'
import { nodeById } from '#model/node.ts'
import type { ErrorResponse } from '#model/responses/system.ts'
import type { ApiDeps, Caller } from '../server/deps.ts'

const dayMs = 24 * 3600 * 1000
/** After this time the server certificate is issued again, with the current addresses. */
const maxCertificateAgeMs = 600_000
const maxConnectionsPerUser = 128
/** Limit on the connections of all users together. The nodes have limits of their own. */
const maxConnections = 512
/**
 * Delay before a revoked user's connection is closed. It lets a response in flight arrive, such as
 * the response to an admin's own removal.
 */
const closeDelayMs = 100
const renewalHint = 'an admin renews it by repeating `meshctl user add` with the same name and role'

/** Whether `text` can be a DNS name in a certificate. */
export const isDnsName = (text: string): boolean =>
  text.length <= 253 && /^[a-z\d]([a-z\d-]{0,62})(\.[a-z\d][a-z\d-]{0,62})*$/i.test(text)

/**
 * Returns the TLS versions and algorithms for users. They are always set, because the machine's
 * `openssl.cnf` would apply otherwise. A slash makes the server ask for the earlier group if the client
 * supports it, even if the client has sent a key share only for a later group.
 */
function algorithmsFor(ca: UserCa): SecureContextOptions {
  // The users under a CA of meshd 1.1 have P-256 keys. In TLS 1.2, OpenSSL refuses a client's
  // certificate whose curve is not among the server's groups.
  const hasP256Users = keyTypeOf(createPublicKey(ca.CertificatePem)) === 'P-256'
  return {
    // The Docker SDK for Python 5, which Debian 12 has, speaks only TLS 1.2.
    minVersion: 'TLSv1.2',
    ecdhCurve: `X25519MLKEM768/P-384${hasP256Users ? '/P-256' : ''}`,
    sigalgs: 'ecdsa_secp384r1_sha384:ecdsa_secp256r1_sha256',
  }
}

type UserListenerDeps = Pick<ApiDeps, 'node' | 'view' | 'watchView' | 'clock' | 'log'>
type ConnectionHandler = (socket: TLSSocket, caller: Caller) => void

/**
 * Terminates TLS for users on a manager's control port. The manager issues its own server certificate
 * from the users' CA. A connection is closed when its user is removed or its certificate expires.
 */
export class UserListener implements ExternalClients, Disposable {
  readonly #deps: UserListenerDeps
  readonly #onConnection: ConnectionHandler
  readonly #rejections: RejectionLog
  /** The user id of each connection. */
  readonly #connections = new Map<TLSSocket, string>()
  /**
   * For each connection in its handshake, the callback that reports its authentication. The key is
   * the remote address and port.
   */
  readonly #onAuthenticated = new Map<string, () => void>()
  readonly #cancellers: readonly (() => void)[]
  #current: { readonly ca: UserCa; readonly atMs: number; readonly server: Server } | null = null

  constructor(deps: UserListenerDeps, onConnection: ConnectionHandler) {
    this.#deps = deps
    this.#onConnection = onConnection
    this.#rejections = new RejectionLog('user connection refused', deps)
    const sweep = (): void => this.#closeRevoked()
    this.#cancellers = [deps.watchView(sweep), deps.clock.every(10_000, sweep)]
  }

  get isEnabled(): boolean {
    return this.#ca !== undefined
  }

  accept(socket: Socket, onAuthenticated: () => void): void {
    const ca = this.#ca
    if (ca === undefined) return void socket.destroy()
    // `docker exec` ends its direction when it has no input, and still waits for the output.
    socket.allowHalfOpen = true
    const key = remoteKeyOf(socket)
    this.#onAuthenticated.set(key, onAuthenticated)
    socket.once('close', () => this.#onAuthenticated.delete(key))
    this.#serverFor(ca).emit('connection', socket)
  }

  [Symbol.dispose](): void {
    for (const cancel of this.#cancellers) cancel()
  }

  get #ca(): UserCa | undefined {
    return this.#deps.node.role === 'manager' ? userCaOf(this.#deps.view().catalog) : undefined
  }

  #serverFor(ca: UserCa): Server {
    const { node, clock } = this.#deps
    const atMs = clock.nowMs()
    const current = this.#current
    if (current?.ca === ca && Math.abs(atMs - current.atMs) < maxCertificateAgeMs) {
      return current.server
    }

    const { publicKey, privateKey } = generateKeys(newKeyTypes.user)
    const subject = {
      clusterId: node.clusterId,
      commonName: node.self,
      publicKey: publicKey.export({ type: 'spki', format: 'der' }),
      hosts: [...new Set([...ca.Hosts, ...this.#ownHosts()])],
      notAfterMs: atMs + 30 * dayMs,
    }
    const server = createServer({
      cert: issueTlsCertificate(
        { caCertificatePem: ca.CertificatePem, caKeyPem: ca.KeyPem },
        subject,
        atMs,
      ),
      key: privateKey.export({ type: 'pkcs8', format: 'pem' }),
      ca: ca.CertificatePem,
      ...algorithmsFor(ca),
      ALPNProtocols: ['http/1.1'],
      requestCert: true,
      // `#admit` rejects, so that the reason reaches the log.
      rejectUnauthorized: false,
      secureOptions: constants.SSL_OP_NO_TICKET,
      handshakeTimeout: 10_000,
    })

    server.on('secureConnection', (socket) => this.#admit(socket))
    server.on('tlsClientError', (error, socket) => {
      this.#log(socket, `no handshake: ${handshakeErrorReason(error)}`)
      socket.destroy()
    })

    this.#current = { ca, atMs, server }
    return server
  }

  #ownHosts(): string[] {
    const self = nodeById(this.#deps.view().catalog, this.#deps.node.self)
    const advertised = parseHostPort(self?.mesh.ControlAddress ?? '')?.host
    const addresses = Object.values(networkInterfaces())
      .flatMap((each) => each ?? [])
      .flatMap(({ address, scopeid }) => (scopeid ? [] : [address]))
    const names = ['localhost', hostname(), self?.name ?? ''].filter(isDnsName)
    return [...(advertised ? [advertised] : []), ...names, ...addresses.slice(0, 64)]
  }

  #admit(socket: TLSSocket): void {
    socket.on('error', () => socket.destroy())
    const fingerprint = socket.getPeerX509Certificate()?.fingerprint256
    if (fingerprint === undefined) return this.#refuse(socket, 'no certificate')
    if (!socket.authorized) {
      const error = String(socket.authorizationError)
      const hint = error === 'CERT_HAS_EXPIRED' ? `; ${renewalHint}` : ''
      return this.#refuse(socket, `invalid certificate: ${error}${hint}`)
    }

    void this.#findUser(fingerprint).then((id) => {
      if (socket.destroyed) return
      if (id === undefined) {
        return this.#refuse(
          socket,
          'the user of the certificate was removed, or the certificate revoked',
        )
      }
      const own = [...this.#connections.values()].filter((each) => each === id).length
      if (own >= maxConnectionsPerUser || this.#connections.size >= maxConnections) {
        return this.#refuse(socket, 'too many connections of users')
      }

      this.#onAuthenticated.get(remoteKeyOf(socket))?.()
      this.#connections.set(socket, id)
      socket.once('close', () => this.#connections.delete(socket))
      this.#onConnection(socket, { kind: 'user', id, address: plainHost(socket.remoteAddress) })
    })
  }

  async #findUser(fingerprint: string): Promise<string | undefined> {
    const find = (): string | undefined =>
      this.#deps
        .view()
        .catalog.list('user')
        .find((object) => userBody(object).Fingerprint === fingerprint)?.id
    // A follower may not have applied a new user yet.
    return find() ?? this.#deps.node.barrier().then(find, find)
  }

  #closeRevoked(): void {
    const { view, clock } = this.#deps
    for (const [socket, id] of this.#connections) {
      const user = this.isEnabled ? view().catalog.get('user', id) : undefined
      if (user && Date.parse(userBody(user).ExpiresAt) > clock.nowMs()) continue
      this.#connections.delete(socket)
      clock.after(closeDelayMs, () => socket.destroy())
    }
  }

  #log(socket: TLSSocket, reason: string): void {
    const remoteAddress = plainHost(socket.remoteAddress)
    if (remoteAddress !== '') this.#rejections.warn({ remoteAddress, reason })
  }

  #refuse(socket: TLSSocket, reason: string): void {
    this.#log(socket, reason)
    // A client shows an HTTP error, but can only guess why a connection was closed.
    const message = `meshd refused this client: ${reason}`
    const body = JSON.stringify({ message } satisfies Partial<ErrorResponse>)
    const head = 'HTTP/1.1 403 Forbidden\r\ncontent-type: application/json\r\nconnection: close'
    socket.once('data', () =>
      socket.end(`${head}\r\ncontent-length: ${body.length}\r\n\r\n${body}`),
    )
    socket.once(
      'close',
      this.#deps.clock.after(2000, () => socket.destroy()),
    )
  }
}
