import { once } from 'node:events'
import { connect, isIP, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { formatHostPort, parseHostPort } from '#mesh/base/host-port.ts'
import { afterRunning, type Clock } from '#mesh/base/clock.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { AddressHolder } from '#model/edge/container-record.ts'
import type { ServerHealthCheck } from '#model/edge/route-model.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { isHolderPresent } from '#platform/kernel/address-holder.ts'
import { remoteSocketLookup, socketLookup } from '#platform/runtime/name-lookup.ts'
import type { EdgeUpstreamConfig, LocalTask } from '#wire/tables/route-table.ts'

type Fields = readonly (readonly [name: string, value: string])[]

/** The request of a health check, which has no body. Text has one character for each byte. */
export interface ServerRequest {
  readonly method: string
  readonly target: string
  /** The header fields, including Host. */
  readonly fields: Fields
  readonly signal: AbortSignal
}

/** The head of the final response to a `ServerRequest`. */
export interface ServerResponse {
  readonly status: number
  readonly fields: Fields
}

/** Sends a request on a socket, which it leaves open. It rejects unless a valid head arrives. */
type SocketSender = (socket: Socket, request: ServerRequest) => Promise<ServerResponse>

export interface HealthCheckerDeps {
  readonly clock: Clock
  readonly send: SocketSender
  /** Called when a server begins to fail, with the reason, and with null when that ends. */
  onChanged(server: string, failure: string | null): void
}

/** Everything that the check of one server depends on. */
interface CheckTarget extends Pick<EdgeUpstreamConfig, 'verification' | 'serverName'> {
  readonly host: string
  readonly port: number
  readonly avoidsLoopback: boolean
  readonly check: ServerHealthCheck
  /** Set for a stand-alone container. */
  readonly holder?: AddressHolder
}

/** Identifies the check of a container. A failure concerns only that one upstream. */
export const containerCheckId = (upstreamKey: string, task: string): string =>
  `container ${task.slice(0, 12)} of ${upstreamKey}`

/**
 * Runs the active health checks of the servers outside the cluster, and of this node's stand-alone
 * containers. As in Traefik, a server counts as healthy until a check fails, and again once one passes.
 */
export class HealthChecker {
  /** The reason of each failing server, by the id of its endpoint. */
  readonly failures = new Map<string, string>()
  readonly #deps: HealthCheckerDeps
  readonly #running = new Map<string, { readonly target: CheckTarget; stop(): void }>()

  constructor(deps: HealthCheckerDeps) {
    this.#deps = deps
  }

  /** Starts and stops checks. A server whose check is unchanged keeps its state and its schedule. */
  setUpstreams(
    upstreams: readonly EdgeUpstreamConfig[],
    localTasks: readonly LocalTask[] = [],
  ): void {
    // An overlay address answers only its gateway, from which these sockets cannot dial.
    const containers = localTasks.filter(({ holder, gateways }) => holder && !gateways)
    const byTask = new Map(containers.map((it) => [it.task, it]))

    const targets = new Map<string, CheckTarget>()
    for (const { key, healthCheck: check, endpoints, verification, serverName } of upstreams) {
      if (check === undefined) continue
      const tls = { ...(verification && { verification }), ...(serverName && { serverName }) }
      for (const { task, server, targetPort } of endpoints) {
        const avoidsLoopback = server?.avoidsLoopback ?? false
        const common = { port: check.port ?? targetPort, avoidsLoopback, check, ...tls }
        const { holder, targets: addresses } = byTask.get(task) ?? {}
        const host = parseHostPort(addresses?.[targetPort] ?? '')?.host
        if (server !== undefined) targets.set(task, { ...common, host: server.host })
        else if (holder && host) {
          targets.set(containerCheckId(key, task), { ...common, host, holder })
        }
      }
    }

    for (const [id, running] of this.#running) {
      if (jsonEqual(running.target, targets.get(id))) continue
      running.stop()
      this.#running.delete(id)
      if (!targets.has(id)) this.#record(id, null)
    }
    for (const [id, target] of targets) {
      if (!this.#running.has(id)) this.#running.set(id, { target, stop: this.#start(id, target) })
    }
  }

  stop(): void {
    for (const running of this.#running.values()) running.stop()
    this.#running.clear()
  }

  /** Starts the periodic checks of one server, and returns a function that stops them. */
  #start(id: string, target: CheckTarget): () => void {
    const { clock, send } = this.#deps
    const { timeoutMs, intervalMs, unhealthyIntervalMs } = target.check
    let isStopped = false
    let abort = new AbortController()
    let cancelTimer: (() => void) | null = null

    const run = async (): Promise<void> => {
      abort = new AbortController()
      cancelTimer = afterRunning(clock, timeoutMs, () => abort.abort())
      const failure = await probe(target, send, abort.signal).catch((error: unknown) =>
        abort.signal.aborted
          ? `no response within ${timeoutMs} ms`
          : errorMessage(error) || 'no connection',
      )
      cancelTimer()
      if (isStopped) return
      this.#record(id, failure)
      cancelTimer = clock.after(
        failure === null ? intervalMs : unhealthyIntervalMs,
        () => void run(),
      )
    }

    void run()
    return () => {
      isStopped = true
      cancelTimer?.()
      abort.abort()
    }
  }

  #record(id: string, failure: string | null): void {
    const hasChanged = this.failures.has(id) === (failure === null)
    if (failure === null) this.failures.delete(id)
    else this.failures.set(id, failure)
    if (hasChanged) this.#deps.onChanged(id, failure)
  }
}

/**
 * Checks a server once. Returns null if it is healthy, or else the reason. It rejects if the server
 * does not respond.
 */
async function probe(
  target: CheckTarget,
  send: SocketSender,
  signal: AbortSignal,
  redirects = 0,
): Promise<string | null> {
  const { host, port, check, verification, holder } = target
  if (holder && !isHolderPresent(holder)) return 'it no longer has its address'
  const lookup = target.avoidsLoopback ? remoteSocketLookup : socketLookup
  if (check.request === undefined) {
    const socket = connect({ host, port, signal, lookup })
    await once(socket, 'connect')
    socket.destroy()
    return null
  }

  const { isTls, status: expected, followsRedirects } = check.request
  const name = verification?.serverName ?? target.serverName ?? host
  const tls = {
    rejectUnauthorized: verification !== undefined,
    ca: verification?.caPem,
    // An address is never sent as SNI, and the Host field must not take its place.
    servername: isIP(name) === 0 ? name : '',
  }

  const request = { ...requestOf(target, check.request), signal }
  const options = { host, port, lookup }
  const socket = isTls ? connectTls({ ...options, ...tls }) : connect(options)
  socket.on('error', () => {})
  const response = await send(socket, request).finally(() => socket.destroy())

  const { status } = response
  const next = followsRedirects === true ? redirectedPath(target, response) : null
  if (next !== null) {
    if (redirects === maxRedirects) return `more than ${maxRedirects} redirects`
    const followed = { ...check, request: { ...check.request, path: next } }
    return probe({ ...target, check: followed }, send, signal, redirects + 1)
  }

  const isHealthy = expected === 0 ? status >= 200 && status < 400 : status === expected
  return isHealthy ? null : `status ${status}`
}

const maxRedirects = 10

function requestOf(
  { host, port }: CheckTarget,
  { isTls, path, headers, ...request }: NonNullable<ServerHealthCheck['request']>,
): Pick<ServerRequest, 'method' | 'target' | 'fields'> {
  const method = request.method.toUpperCase()
  const defaults = {
    Host: formatHostPort({ host, port }).replace(isTls ? /:443$/ : /:80$/, ''),
    Connection: 'close',
    ...(['POST', 'PUT', 'PATCH'].includes(method) && { 'Content-Length': '0' }),
  }
  const names = Object.keys(headers).map((name) => name.toLowerCase())
  const missing = Object.entries(defaults).filter(([name]) => !names.includes(name.toLowerCase()))
  return { method, target: path || '/', fields: [...missing, ...Object.entries(headers)] }
}

/**
 * Returns where a response redirects to on the same server, or null. Another address may lead back
 * through the edge, and a server that had failed once would then never recover.
 */
function redirectedPath(
  { host, port, check }: CheckTarget,
  { status, fields }: ServerResponse,
): string | null {
  const { request } = check
  const location = fields.find(([name]) => name.toLowerCase() === 'location')?.[1]
  if (!request || !location || ![301, 302, 303, 307, 308].includes(status)) return null
  const authority = request.headers['Host'] ?? formatHostPort({ host, port })
  const current = URL.parse(`${request.isTls ? 'https' : 'http'}://${authority}${request.path}`)
  const next = current && URL.parse(location, current.href)
  return next && next.origin === current?.origin ? next.pathname + next.search : null
}
