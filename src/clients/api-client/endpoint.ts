import { existsSync } from 'node:fs'
import {
  Agent,
  request,
  type ClientRequest,
  type IncomingMessage,
  type RequestOptions,
} from 'node:http'
import { isIP } from 'node:net'
import { ClientError } from './client-error.ts'
import { formatDaemonAddress, meshdDefaults, type DaemonAddress } from './daemon-address.ts'
import type { ConnectionProblem } from './ssh-failure.ts'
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
      const tunnel = await openSshTunnel(address)
      if ('reason' in tunnel) throw unreachable(address, tunnel.reason, tunnel.hint)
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
    if (this.hasLostTunnel) {
      const hint = 'check that the machine is up, and repeat the command'
      return unreachable(this.address, 'the SSH connection has ended', hint)
    }
    const { reason, hint } = explainSocketError(this.address, error)
    return unreachable(this.address, reason, hint)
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
  const hints = new Set<string>()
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
      if (error.fault.hint) hints.add(error.fault.hint)
    }
    if (endpoint !== fallback) endpoint?.[Symbol.dispose]()
  }

  if (fallback !== null) return fallback
  throw new ClientError({
    kind: 'unreachable',
    host: 'any endpoint of the context',
    reason: reasons.join('; '),
    hint: [...hints].join('; '),
  })
}

const unreachable = (address: DaemonAddress, reason: string, hint: string): ClientError =>
  new ClientError({ kind: 'unreachable', host: formatDaemonAddress(address), reason, hint })

/** Explains the failure of a connection, with advice that fits the kind of address. */
function explainSocketError(
  address: DaemonAddress,
  { code = '', message }: Error & { readonly code?: string },
): ConnectionProblem {
  const isCutOff = code === 'ECONNRESET' || code === 'EPIPE' || code.startsWith('HPE_')
  const reason = knownReasons[code] ?? message
  if (address.kind === 'unix') return explainLocalError(address.path, code, reason)
  if (address.kind === 'ssh') {
    return {
      reason: isCutOff ? 'the connection was closed' : reason,
      hint: 'check that meshd runs there, with `systemctl status meshd` on that machine',
    }
  }

  if (isCutOff && address.tls === undefined) {
    return {
      reason: 'the connection was closed; a manager needs a certificate (--tls-dir)',
      hint: 'get a certificate with `meshctl user add` on a manager, or use -H ssh://USER@HOST',
    }
  }
  if (/CERT|SSL|SIGNATURE/.test(code)) {
    return {
      reason,
      hint: "check the address, and that the certificate is this cluster's and has not expired",
    }
  }
  if (code === 'ENOTFOUND' || code === 'EAI_AGAIN') {
    return { reason, hint: "check the manager's name, or use its IP address" }
  }
  return {
    reason,
    hint: `check that a manager runs there, and that its firewall admits port ${address.port} from here`,
  }
}

function explainLocalError(path: string, code: string, reason: string): ConnectionProblem {
  if (code === 'EACCES') {
    return {
      reason: 'this user has no permission to open the socket',
      hint: 'use sudo, or join the group meshd (`sudo usermod -aG meshd $USER`) and log in again',
    }
  }
  const isNoNode = code === 'ENOENT' && path === meshdDefaults.path && !existsSync('/var/lib/meshd')
  const hint = isNoNode
    ? 'create a cluster with `meshctl node add USER@HOST`, or select a cluster with -H or --context'
    : 'start it (`systemctl start meshd` or `meshd up`), or select another daemon with -H, --context or MESH_HOST'
  return { reason, hint }
}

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
