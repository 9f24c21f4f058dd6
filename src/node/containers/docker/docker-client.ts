import Docker from 'dockerode'
import { minorOf } from './min-api-version.ts'
import { requireEngineNotStopped } from '../socket-activation.ts'
import { engineFault } from '../engine-fault.ts'

/** Minor number of the newest API version that meshd is tested with (Engine 28.5). */
const maxTestedMinor = 51

/** The result of a version negotiation. */
export interface NegotiatedApi {
  /** The engine's release, such as `28.5.2`. */
  readonly engineVersion: string
  /** Requests use API version `1.<minor>`. */
  readonly minor: number
}

/** One request, as dockerode passes it to docker-modem. */
export interface ModemRequest {
  readonly path: string
  readonly method: string
  readonly statusCodes: Readonly<Record<number, true | string>>
  readonly abortSignal?: AbortSignal | undefined
  /** The body of an upload. It is a stream, so the request cannot be repeated. */
  readonly file?: unknown
}

/** The part of docker-modem through which dockerode sends every request. */
export interface Modem {
  dial(request: ModemRequest, done: (error: unknown, result?: unknown) => void): void
}

interface VersionResponse {
  readonly Version?: string
  readonly ApiVersion?: string
  readonly MinAPIVersion?: string
}

/** Returns the directory of an engine's volumes and containers, from its response to `GET /info`. */
export const dataRootOf = (info: object): string =>
  (info as { readonly DockerRootDir?: string }).DockerRootDir ?? '/var/lib/docker'

/**
 * The daemon's one dockerode client. Its requests all carry a negotiated API version. Without one,
 * an engine responds in its newest format, which changes between releases.
 *
 * The engine can be upgraded or downgraded while meshd runs, so the version is negotiated again
 * after a connection error, after the engine rejects it, and after `reset`.
 */
export class DockerClient {
  readonly socketPath: string
  readonly docker: Docker
  readonly #modem: Modem
  #api: NegotiatedApi | null = null
  #dataRoot: string | null = null

  constructor(socketPath: string) {
    this.socketPath = socketPath
    // Without `host` and `protocol`, a tcp:// or ssh:// DOCKER_HOST would override the socket.
    const direct = new Docker({ socketPath, host: undefined, protocol: 'http' }).modem as Modem
    this.#modem = {
      dial: (request, done) =>
        void requireEngineNotStopped(socketPath)
          .then(() => direct.dial(request, done))
          .catch(done),
    }
    const modem: Modem = {
      dial: (request, done) => void this.#send(request).then((result) => done(null, result), done),
    }
    this.docker = new Docker({ modem } as Docker.DockerOptions)
  }

  /**
   * Requests the engine's range of API versions and pins the newest tested one in it. An engine
   * that has dropped all tested versions is used at its oldest.
   *
   * @throws MeshError `engine/unreachable` if the response names no API version; dockerode's errors.
   */
  async negotiate(abortSignal?: AbortSignal): Promise<NegotiatedApi> {
    const statusCodes = { 200: true, 500: 'server error' } as const
    const request = { path: '/version', method: 'GET', statusCodes, abortSignal }
    const response = (await dial(this.#modem, request)) as VersionResponse
    const { Version = '', ApiVersion = '', MinAPIVersion = '' } = response
    if (minorOf(ApiVersion) === 0) {
      throw engineFault('engine/unreachable', 'the socket is not a Docker engine: no API version')
    }
    const minor = Math.max(minorOf(MinAPIVersion), Math.min(minorOf(ApiVersion), maxTestedMinor))
    this.#api = { engineVersion: Version, minor }
    return this.#api
  }

  /** Returns the version that requests use. It asks the engine only if that is not known. */
  async api(abortSignal?: AbortSignal): Promise<NegotiatedApi> {
    return this.#api ?? this.negotiate(abortSignal)
  }

  /** Requests the engine's description, and remembers its data root. */
  async info(): Promise<object> {
    const info = (await this.docker.info()) as object
    this.#dataRoot = dataRootOf(info)
    return info
  }

  /** Returns the engine's data root. It asks the engine only if that is not known. */
  async dataRoot(): Promise<string> {
    return this.#dataRoot ?? dataRootOf(await this.info())
  }

  /** Forgets the API version and the data root. Call it when the engine may have restarted. */
  reset(): void {
    this.#api = null
    this.#dataRoot = null
  }

  async #send(request: ModemRequest, isRetry = false): Promise<unknown> {
    const { minor } = this.#api ?? (await this.negotiate(request.abortSignal))
    try {
      return await dial(this.#modem, { ...request, path: `/v1.${minor}${request.path}` })
    } catch (error) {
      const { statusCode, message } = error as Error & { readonly statusCode?: number }
      const isVersionRejected = statusCode === 400 && /client version \S+ is too/.test(message)
      const isDisconnected = statusCode === undefined && request.abortSignal?.aborted !== true
      if (isVersionRejected || isDisconnected) this.reset()
      // The engine checks the version before it acts, so any request is safe to repeat.
      if (!isVersionRejected || isRetry || request.file !== undefined) throw error
      return this.#send(request, true)
    }
  }
}

/** Sends one request through `modem`, and resolves with the parsed body or the response stream. */
export function dial(modem: Modem, request: ModemRequest): Promise<unknown> {
  return new Promise((resolve, reject) => {
    modem.dial(request, (error, result) =>
      error instanceof Error ? reject(error) : resolve(result),
    )
  })
}
