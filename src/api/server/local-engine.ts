import {
  request,
  type IncomingHttpHeaders,
  type IncomingMessage,
  type ServerResponse,
} from 'node:http'
import type { Duplex } from 'node:stream'
import { buffer, json } from 'node:stream/consumers'
import type { Clock } from '#mesh/base/clock.ts'
import { withDeadline } from '#platform/runtime/deadline.ts'
import { DockerdSettingsReader } from '#node/containers/dockerd-settings.ts'
import { EngineAgent } from '#node/containers/docker/engine-agent.ts'
import type { StandaloneRelay } from '#node/containers/standalone/standalone-relay.ts'
import { responseTo } from '#platform/runtime/http-request.ts'
import { readErrorMessage } from './api-dialer.ts'
import { ApiError, badRequest } from './api-error.ts'
import { parseFilters } from './filters.ts'
import { engineUnreachable, Gateway } from './gateway.ts'
import {
  maxApiMinor,
  minorOf,
  parseTarget,
  requestedMinor,
  withoutVersion,
} from './request-context.ts'

/** The engine's API range and ping headers. Versions are minor numbers: 41 is API 1.41. */
export interface EngineStatus {
  readonly minMinor: number
  readonly maxMinor: number
  /** The headers of its response to `/_ping`. */
  readonly headers: IncomingHttpHeaders
}

/** A JSON object whose fields have not been validated. */
export type JsonFields = Readonly<Record<string, unknown>>

/** The timeout of the probe before a request that only the engine can serve. */
const probeTimeoutMs = 30_000
/** The timeout for requests that meshd also serves without the engine, which may be hung. */
export const optionalTimeoutMs = 3_000
const pingTimeoutMs = 1_000

/** First path segments that never reach the engine, which has a Swarm API of its own. */
const clusterRoots = new Set(['swarm', 'nodes', 'services', 'tasks', 'secrets', 'configs'])
const meshdRoots = new Set('_ping version info events distribution mesh metrics'.split(' '))

/** The first segment of a path without a version prefix, decoded as the engine would decode it. */
export function rootOf(path: string): string {
  const decoded = path.replace(/%([0-7][0-9a-f])/gi, (escape) => decodeURIComponent(escape))
  return decoded.split('/').find((segment) => segment !== '') ?? ''
}

/** Whether a path addresses Swarm objects, which meshd serves in place of the engine. */
export const isClusterPath = (path: string): boolean => clusterRoots.has(rootOf(path))

/** Whether the engine alone serves this path. Unknown paths count, since newer engines add some. */
export const isEnginePath = (path: string): boolean =>
  !isClusterPath(path) && !meshdRoots.has(rootOf(path))

/** This node's Docker engine, called at the client's API version clamped to the engine's range. */
export class LocalEngine {
  readonly dockerd: DockerdSettingsReader
  /**
   * The relay that leads the mounted Docker socket of stand-alone containers to meshd. Without it,
   * a container that mounts the Docker socket gets the engine's.
   */
  readonly relay: StandaloneRelay | null
  readonly #agent: EngineAgent
  readonly #clock: Clock
  readonly #gateway = new Gateway()
  #status: EngineStatus | null = null

  constructor(socketPath: string, clock: Clock, relay: StandaloneRelay | null = null) {
    this.relay = relay
    this.dockerd = new DockerdSettingsReader(socketPath)
    this.#agent = new EngineAgent(socketPath)
    this.#clock = clock
  }

  /**
   * Proxies one request and its response, both as streams and without a timeout.
   *
   * @param body - The request's body if it was already read, or the body to send instead.
   * @throws ApiError 503 if the engine does not respond.
   */
  async forward(req: IncomingMessage, res: ServerResponse, body?: Buffer): Promise<void> {
    const path = await this.#pathFor(req.url ?? '/')
    if (res.destroyed) return
    // A 400 may mean that the engine's minimum version changed, which a ping does not show.
    res.once('close', () => res.statusCode === 400 && (this.#status = null))
    this.#gateway.toEngine(req, res, { agent: this.#agent, path, body })
  }

  /** Proxies a connection upgrade: attach, exec, and BuildKit's `/session` and `/grpc`. */
  upgrade(req: IncomingMessage, socket: Duplex, head: Buffer): Promise<void> {
    const path = this.#pathFor.bind(this, req.url ?? '/')
    return this.#gateway.hijack(req, socket, { agent: this.#agent, path, head })
  }

  /** The engine's status, or the last known one while it does not respond; null if there is none. */
  status(): Promise<EngineStatus | null> {
    return this.#probeWithin(pingTimeoutMs).catch(() => this.#status)
  }

  /**
   * The response to a GET of `url`.
   *
   * @throws ApiError 503 if the engine does not give it.
   */
  json(url: string): Promise<unknown> {
    return this.jsonWithin(url, probeTimeoutMs).catch((error: Error) => {
      throw engineUnreachable(error.message)
    })
  }

  /**
   * Sends a DELETE of `url`.
   *
   * @throws Error if the engine does not confirm it.
   */
  async remove(url: string): Promise<void> {
    await withDeadline(this.#clock, probeTimeoutMs, async (signal) =>
      (await this.#call(url, signal, 'DELETE')).resume(),
    )
  }

  /**
   * Sends a DELETE of `url`, and returns the engine's status code with its error message.
   *
   * @throws ApiError 503 if the engine does not respond within `timeoutMs`.
   */
  delete(url: string, timeoutMs: number): Promise<{ status: number; message: string }> {
    return withDeadline(this.#clock, timeoutMs, async (signal) => {
      const response = await this.#send(url, signal, 'DELETE')
      return { status: response.statusCode ?? 500, message: await readErrorMessage(response) }
    }).catch((error: Error) => {
      throw engineUnreachable(error.message)
    })
  }

  /**
   * Whether the engine would also remove named volumes for this target of `/volumes/prune`.
   *
   * @throws ApiError as `forward` does.
   */
  async prunesNamedVolumes(url: string): Promise<boolean> {
    const minor = requestedMinor(await this.#pathFor(url)) ?? 0
    const all = parseFilters(parseTarget(url).query, ['label', 'label!', 'all']).get('all') ?? []
    return minor < anonymousPruneMinor || all.some((value) => /^(?:1|t|true)$/i.test(value))
  }

  /** The response to a GET of `url`; null if the engine does not give it promptly. */
  optionalJson(url: string): Promise<JsonFields | null> {
    return this.jsonWithin<JsonFields>(url, optionalTimeoutMs).catch(() => null)
  }

  /** Like `get`, with a time limit. It parses the body, and does not validate it. */
  jsonWithin<Body>(url: string, timeoutMs: number): Promise<Body> {
    const read = async (signal: AbortSignal) => (await json(await this.get(url, signal))) as Body
    return withDeadline(this.#clock, timeoutMs, read)
  }

  /**
   * Sends a GET of `url`, which may carry the client's version. The caller reads the body.
   *
   * @throws Error if the engine does not respond with 200, or when `signal` aborts.
   */
  async get(url: string, signal: AbortSignal): Promise<IncomingMessage> {
    return this.#call(clampVersion(url, await this.#probe(signal)), signal)
  }

  /**
   * Sends a GET of `url`, and returns the whole response, whatever its status.
   *
   * @throws ApiError 503 if the engine does not give it, or when `signal` aborts.
   */
  async read(url: string, signal: AbortSignal): Promise<{ status: number; body: Buffer }> {
    return this.#send(await this.#pathFor(url), signal, 'GET')
      .then(async (response) => {
        // As in `forward`, the engine's minimum version may have changed.
        if (response.statusCode === 400) this.#status = null
        return { status: response.statusCode ?? 500, body: await buffer(response) }
      })
      .catch((error: Error) => {
        throw engineUnreachable(error.message)
      })
  }

  /** Ends all calls and upgraded connections. */
  close(): void {
    this.#gateway.close()
    this.#agent.destroy()
  }

  async #pathFor(url: string): Promise<string> {
    try {
      return clampVersion(url, await this.#probeWithin(probeTimeoutMs))
    } catch (error) {
      throw error instanceof ApiError ? error : engineUnreachable((error as Error).message)
    }
  }

  #probeWithin(timeoutMs: number): Promise<EngineStatus> {
    return withDeadline(this.#clock, timeoutMs, (signal) => this.#probe(signal))
  }

  /**
   * Pings the engine, and returns its range of API versions. It runs before every call, because the
   * engine may have been upgraded since the last call and an upload cannot be repeated. A ping is
   * cheap; `/version` is not, and is read only after a change.
   */
  async #probe(signal: AbortSignal): Promise<EngineStatus> {
    const { headers } = (await this.#call('/_ping', signal)).resume()
    const cached = this.#status
    const maxMinor = minorOf(headers['api-version']) ?? maxApiMinor
    if (cached?.maxMinor === maxMinor && cached.headers['server'] === headers['server']) {
      return (this.#status = { ...cached, headers })
    }
    const version = (await json(await this.#call('/version', signal))) as JsonFields
    return (this.#status = { minMinor: minorOf(version['MinAPIVersion']) ?? 0, maxMinor, headers })
  }

  async #call(path: string, signal: AbortSignal, method = 'GET'): Promise<IncomingMessage> {
    const response = await this.#send(path, signal, method)
    if (response.statusCode === (method === 'DELETE' ? 204 : 200)) return response
    response.destroy()
    throw new Error(`it responded with status ${response.statusCode}`)
  }

  #send(path: string, signal: AbortSignal, method: string): Promise<IncomingMessage> {
    return responseTo(request({ agent: this.#agent, host: 'docker', method, path, signal }))
  }
}

/** The first minor API version in which `/volumes/prune` spares named volumes. */
const anonymousPruneMinor = 42

/**
 * Sets the target's version within the engine's range. Without one, meshd's newest is the default.
 */
function clampVersion(url: string, { minMinor, maxMinor }: EngineStatus): string {
  const requested = requestedMinor(url)
  const minor = Math.max(minMinor, Math.min(requested ?? maxApiMinor, maxMinor))
  const path = withoutVersion(url)
  const isLowered = (requested ?? 0) >= anonymousPruneMinor && minor < anonymousPruneMinor
  if (isLowered && path.startsWith('/volumes/prune')) {
    throw badRequest(
      `volumes were not pruned: client version 1.${requested} is too new for this engine`,
      `at API 1.${minor} the call would also delete named volumes`,
      `to do that, set DOCKER_API_VERSION=1.${minor}`,
    )
  }
  return `/v1.${minor}${path}`
}
