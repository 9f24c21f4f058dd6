import {
  Agent,
  request,
  type ClientRequest,
  type IncomingMessage,
  type RequestOptions,
} from 'node:http'
import { isIP } from 'node:net'
import { ClientError } from './client-error.ts'
import { formatDaemonAddress, type DaemonAddress } from './daemon-address.ts'
import type { SshTunnel } from './ssh-tunnel.ts'

const probeTimeoutMs = 5000

const agentOptions = (keepAlive: boolean) => ({ keepAlive, maxSockets: keepAlive ? 4 : Infinity })
/**
 * Agent options that set an empty TLS server name. Without `servername`, Node derives one with a
 * regular expression that is slow to compile.
 */
const unnamed = { servername: '' }
const plainAgent = (keepAlive: boolean): Agent =>
  new Agent({ ...agentOptions(keepAlive), ...unnamed })

/** The connections to one daemon. */
export class DaemonEndpoint implements Disposable {
  readonly address: DaemonAddress
  /** Selects the socket or the host of a request. */
  readonly #target: RequestOptions
  readonly #agents: Readonly<Record<'call' | 'stream', Agent>>
  readonly #tunnel: SshTunnel | null

  private constructor(
    address: DaemonAddress,
    target: RequestOptions,
    create: (keepAlive: boolean) => Agent,
    tunnel: SshTunnel | null,
  ) {
    this.address = address
    this.#target = target
    this.#agents = { call: create(true), stream: create(false) }
    this.#tunnel = tunnel
  }

  /**
   * Prepares the connections to `address`. Only an ssh tunnel is opened now; other addresses are
   * dialled by the first request.
   *
   * @throws ClientError if ssh cannot connect.
   */
  static async open(address: DaemonAddress): Promise<DaemonEndpoint> {
    if (address.kind === 'unix') {
      return new DaemonEndpoint(address, { socketPath: address.path }, plainAgent, null)
    }

    if (address.kind === 'ssh') {
      const { openSshTunnel } = await import('./ssh-tunnel.ts')
      const tunnel = await openSshTunnel(address).catch((error: Error) => {
        throw unreachable(address, error.message)
      })
      return new DaemonEndpoint(address, { socketPath: tunnel.socketPath }, plainAgent, tunnel)
    }

    const { host, port, tls } = address
    if (tls === undefined) return new DaemonEndpoint(address, { host, port }, plainAgent, null)

    const https = await import('node:https')
    // Otherwise Node would verify the certificate against the Host header.
    const servername = isIP(host) === 0 ? host : ''
    const secure = (keepAlive: boolean): Agent =>
      new https.Agent({ ...agentOptions(keepAlive), ...tls, servername })
    return new DaemonEndpoint(address, { host, port, protocol: 'https:' }, secure, null)
  }

  /** Whether its ssh process has ended, so that no request can succeed any more. */
  get hasLostTunnel(): boolean {
    return this.#tunnel?.hasEnded() === true
  }

  /** Starts a request. A stream gets a connection of its own. */
  request(
    kind: 'call' | 'stream',
    options: RequestOptions,
    onResponse: (res: IncomingMessage) => void,
  ): ClientRequest {
    return request({ ...options, ...this.#target, agent: this.#agents[kind] }, onResponse)
  }

  /**
   * Returns whether the daemon is a manager.
   *
   * @throws ClientError if it does not answer within 5 s.
   */
  probe(): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const options = { path: '/_ping', signal: AbortSignal.timeout(probeTimeoutMs) }
      this.request('call', options, (res) =>
        resolve(res.resume().headers['swarm'] === 'active/manager'),
      )
        .on('error', (error) => reject(this.toClientError(error)))
        .end()
    })
  }

  /** Explains a failure of the connection. */
  toClientError(error: Error & { readonly code?: string }): ClientError {
    const address = this.address
    const code = error.code ?? ''
    const isCutOff = code === 'ECONNRESET' || code === 'EPIPE' || code.startsWith('HPE_')
    if (isCutOff && address.kind === 'ssh') {
      const cause = `check that meshd runs there, that the user is in the group meshd, and that sshd allows forwarding`
      return unreachable(
        address,
        `${this.#tunnel?.lastError() || 'the connection was closed'}; ${cause}`,
      )
    }
    if (isCutOff && address.kind === 'tcp' && address.tls === undefined) {
      return unreachable(
        address,
        'the connection was closed; a manager needs a certificate (--tls-dir)',
      )
    }

    if (code === 'EACCES' && address.kind === 'unix') {
      const hint =
        'use sudo, or join the group meshd (`sudo usermod -aG meshd $USER`) and log in again'
      return unreachable(address, 'this user has no permission to open the socket', hint)
    }
    return unreachable(address, knownReasons[code] ?? error.message)
  }

  [Symbol.dispose](): void {
    for (const agent of Object.values(this.#agents)) agent.destroy()
    this.#tunnel?.[Symbol.dispose]()
  }
}

/**
 * Opens the first of `addresses` that is a manager, or else the first that answers. A single address
 * is not probed.
 *
 * @throws ClientError with the reason of each address if none answers.
 */
export async function selectEndpoint(addresses: readonly DaemonAddress[]): Promise<DaemonEndpoint> {
  const [only] = addresses
  if (only !== undefined && addresses.length === 1) return DaemonEndpoint.open(only)

  const reasons: string[] = []
  let fallback: DaemonEndpoint | null = null
  for (const address of addresses) {
    let endpoint: DaemonEndpoint | null = null
    try {
      endpoint = await DaemonEndpoint.open(address)
      if (await endpoint.probe()) {
        fallback?.[Symbol.dispose]()
        return endpoint
      }
      fallback ??= endpoint
    } catch (error) {
      if (!(error instanceof ClientError) || error.fault.kind !== 'unreachable') throw error
      reasons.push(`${error.fault.host}: ${error.fault.reason}`)
    }
    if (endpoint !== fallback) endpoint?.[Symbol.dispose]()
  }

  if (fallback !== null) return fallback
  throw new ClientError({
    kind: 'unreachable',
    host: 'any endpoint of the context',
    reason: reasons.join('; '),
  })
}

const unreachable = (address: DaemonAddress, reason: string, hint?: string): ClientError =>
  new ClientError({
    kind: 'unreachable',
    host: formatDaemonAddress(address),
    reason,
    ...(hint && { hint }),
  })

const foreignServer = 'it is not a manager of the cluster that issued this certificate'

const knownReasons: Readonly<Record<string, string>> = {
  ENOENT: 'the socket does not exist',
  ECONNREFUSED: 'the connection was refused',
  ABORT_ERR: `no response within ${probeTimeoutMs / 1000} s`,
  SELF_SIGNED_CERT_IN_CHAIN: foreignServer,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: foreignServer,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: foreignServer,
  ERR_TLS_CERT_ALTNAME_INVALID:
    "the manager's certificate lacks this address; add it with `meshctl user add --address`",
}
