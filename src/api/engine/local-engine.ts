import {
  request,
  type IncomingHttpHeaders,
  type IncomingMessage,
  type ServerResponse,
} from 'node:http'
import type { Duplex } from 'node:stream'
import { json } from 'node:stream/consumers'
import type { Clock } from '../../../mesh/base/clock.ts'
import { ApiError, badRequest } from '../server/api-error.ts'
import { minorOf, newestMinor, requestedMinor, withoutVersion } from '../server/request-context.ts'
import { engineIsAway, Gateway } from '../server/gateway.ts'
import { EngineAgent } from './engine-agent.ts'

/** What the engine says about itself. Versions are minor numbers: 41 is API 1.41. */
export interface EngineStatus {
  readonly minMinor: number
  readonly maxMinor: number
  /** Of its response to `/_ping`. */
  readonly headers: IncomingHttpHeaders
}

export type JsonObject = Readonly<Record<string, unknown>>

/** For calls that only the engine can answer. */
const probeTimeoutMs = 30_000
/** For calls that meshd also answers without the engine: a hung engine must not block them. */
export const optionalTimeoutMs = 3_000
const pingTimeoutMs = 1_000

/** First path segments that never reach the engine, which has a Swarm API of its own. */
const clusterRoots = new Set(['swarm', 'nodes', 'services', 'tasks', 'secrets', 'configs'])
const ownRoots = new Set(['_ping', 'version', 'info', 'events', 'distribution', 'mesh', 'metrics'])

/** The first segment of a path without a version prefix, decoded as the engine would decode it. */
export function rootOf(path: string): string {
  const decoded = path.replace(/%([0-7][0-9a-f])/gi, (escape) => decodeURIComponent(escape))
  return decoded.split('/').find((segment) => segment !== '') ?? ''
}

export const isClusterPath = (path: string): boolean => clusterRoots.has(rootOf(path))

/** Whether the engine alone answers this path. Unknown paths count: newer engines add some. */
export const isEnginePath = (path: string): boolean =>
  !isClusterPath(path) && !ownRoots.has(rootOf(path))

/** This node's Docker engine, called at the client's API version clamped to the engine's range. */
export class LocalEngine {
  readonly #agent: EngineAgent
  readonly #clock: Clock
  readonly #gateway = new Gateway()
  #status: EngineStatus | null = null

  constructor(socketPath: string, clock: Clock) {
    this.#agent = new EngineAgent(socketPath)
    this.#clock = clock
  }

  /**
   * Proxies one request and its response, both as streams and without a timeout.
   *
   * @param body - The request's body, if it was already read.
   * @throws ApiError 503 if the engine does not respond.
   */
  async forward(req: IncomingMessage, res: ServerResponse, body?: Buffer): Promise<void> {
    const path = await this.#pathFor(req.url ?? '/')
    if (res.destroyed) return
    // The oldest version is also a setting of the engine, which a ping does not show.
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
    return this.#within(pingTimeoutMs, (signal) => this.#probe(signal)).catch(() => this.#status)
  }

  /** The response to a GET of `url`; null if the engine does not give it promptly. */
  optionalJson(url: string): Promise<JsonObject | null> {
    const read = async (signal: AbortSignal): Promise<JsonObject> =>
      (await json(await this.get(url, signal))) as JsonObject
    return this.#within(optionalTimeoutMs, read).catch(() => null)
  }

  /**
   * Sends a GET of `url`, which may carry the client's version. The caller reads the body.
   *
   * @throws Error if the engine does not respond with 200, or when `signal` aborts.
   */
  async get(url: string, signal: AbortSignal): Promise<IncomingMessage> {
    return this.#get(clamped(url, await this.#probe(signal)), signal)
  }

  /** Ends all calls and upgraded connections. */
  close(): void {
    this.#gateway.close()
    this.#agent.destroy()
  }

  async #pathFor(url: string): Promise<string> {
    try {
      return clamped(url, await this.#within(probeTimeoutMs, (signal) => this.#probe(signal)))
    } catch (error) {
      throw error instanceof ApiError ? error : engineIsAway((error as Error).message)
    }
  }

  /**
   * Runs before every call, because the engine may have been upgraded since the last one and an
   * upload cannot be repeated. A ping is cheap; `/version` is not, and is read only after a change.
   */
  async #probe(signal: AbortSignal): Promise<EngineStatus> {
    const { headers } = (await this.#get('/_ping', signal)).resume()
    const known = this.#status
    const maxMinor = minorOf(headers['api-version']) ?? newestMinor
    if (known?.maxMinor === maxMinor && known.headers['server'] === headers['server']) {
      return (this.#status = { ...known, headers })
    }
    const version = (await json(await this.#get('/version', signal))) as JsonObject
    return (this.#status = { minMinor: minorOf(version['MinAPIVersion']) ?? 0, maxMinor, headers })
  }

  #get(path: string, signal: AbortSignal): Promise<IncomingMessage> {
    return new Promise((resolve, reject) => {
      const call = request({ agent: this.#agent, host: 'docker', path, signal }, (response) => {
        if (response.statusCode === 200) return resolve(response)
        response.destroy()
        reject(new Error(`it responded with status ${response.statusCode}`))
      })
      call.on('error', reject).end()
    })
  }

  async #within<T>(timeoutMs: number, work: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const timeout = new AbortController()
    const cancel = this.#clock.after(timeoutMs, () => timeout.abort())
    try {
      return await work(timeout.signal)
    } catch (error) {
      throw timeout.signal.aborted ? new Error(`no response within ${timeoutMs / 1000} s`) : error
    } finally {
      cancel()
    }
  }
}

/** Before this version, `/volumes/prune` also deletes named volumes. */
const anonymousPruneMinor = 42

/** A request without a version gets the newest that meshd advertises. */
function clamped(url: string, { minMinor, maxMinor }: EngineStatus): string {
  const requested = requestedMinor(url)
  const minor = Math.max(minMinor, Math.min(requested ?? newestMinor, maxMinor))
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
