import type { IncomingMessage } from 'node:http'
import type { Socket } from 'node:net'
import type { Readable } from 'node:stream'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { ErrorResponse } from '#model/responses/system.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { ClientError } from './client-error.ts'
import type { DaemonAddress } from './daemon-address.ts'
import { formatQuery, type QueryValues } from './endpoint-call.ts'
import { selectEndpoint, type DaemonEndpoint } from './endpoint.ts'

/**
 * Default for how long the daemon may stay silent on a read. It is longer than the API waits for a
 * leader, so that the API's more specific error comes first.
 */
const idleTimeoutMs = 30_000
/**
 * Default for how long the daemon may stay silent on a write. It is longer than an overloaded
 * manager waits for a read and then for a commit, so that the manager can give the cause.
 */
const writeTimeoutMs = 120_000
const keepAliveDelayMs = 10_000
const maxResponseBytes = 256 * 1024 * 1024

/** One API request. `path` has no version prefix, and `body` is sent as JSON unless it is bytes. */
export interface ApiCall {
  readonly method: 'GET' | 'POST' | 'DELETE'
  readonly path: string
  readonly query?: QueryValues
  readonly body?: unknown
  /** A binary body of any size, in place of `body`. An error of the stream fails the call. */
  readonly upload?: Readable
  /** Omits the version prefix, so that an engine of any age answers in its own version. */
  readonly isUnversioned?: boolean
  /** The value of the `X-Registry-Auth` header. */
  readonly registryAuth?: string | null
  /** How long the daemon may stay silent. The default is 30 s, and no limit for a stream. */
  readonly timeoutMs?: number | undefined
  /** Ends a stream, also while it is idle. */
  readonly signal?: AbortSignal
}

/** A response whose body is read incrementally. */
export interface HttpStream {
  readonly contentType: string
  readonly headers: IncomingMessage['headers']
  readonly chunks: AsyncIterable<Buffer>
}

/**
 * The HTTP transport of `MeshClient`. It keeps connections to one daemon alive between calls. When
 * that daemon fails or is no manager, it closes them, and the next call selects an address again.
 */
export class HttpClient implements Disposable {
  readonly #addresses: readonly DaemonAddress[]
  #selected: Promise<DaemonEndpoint> | null = null
  /** The endpoint in use: what `#selected` has resolved to, or null until then. */
  #current: DaemonEndpoint | null = null
  #isDisposed = false

  constructor(addresses: readonly DaemonAddress[]) {
    this.#addresses = addresses
  }

  /**
   * Sends a request and parses its JSON response. An empty body gives null. With several addresses,
   * a GET is repeated once if its connection fails.
   *
   * @throws ClientError if the connection fails or the status is not 2xx.
   */
  async call<T>(call: ApiCall): Promise<T> {
    let endpoint = await this.#endpoint()
    const { status, text } = await this.#send(endpoint, call).catch(async (error: unknown) => {
      if (call.method !== 'GET' || this.#addresses.length === 1) throw error
      endpoint = await this.#endpoint()
      return this.#send(endpoint, call)
    })
    if (status < 200 || status >= 300) throw this.#onRefusal(endpoint, status, text)
    try {
      return (text.trim() === '' ? null : JSON.parse(text)) as T
    } catch {
      throw endpoint.toClientError(
        new Error('the response is not JSON, so the server is probably not meshd'),
      )
    }
  }

  /** Opens a streaming response, on a separate connection. */
  async stream(call: ApiCall): Promise<HttpStream> {
    const endpoint = await this.#endpoint()
    const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>()
    const { signal, timeoutMs: timeout } = call
    const options = { ...targetOf(call), headers: headersFor(), signal, timeout }
    const fail = (error: Error): ClientError =>
      signal?.aborted === true ? endpoint.toClientError(error) : this.#onFailure(endpoint, error)

    const req = endpoint.request('stream', options, resolve)
    req.on('timeout', () => req.destroy(timeoutError(timeout ?? 0)))
    req.on('error', (error) => reject(fail(error))).end()

    const res = await promise
    const status = res.statusCode ?? 0
    if (status !== 200) throw this.#onRefusal(endpoint, status, await readAll(res))
    const { headers } = res
    return { contentType: headers['content-type'] ?? '', headers, chunks: chunksOf(res, fail) }
  }

  /** Upgrades a separate connection to `protocol` with a POST. The caller closes the socket. */
  async upgrade(path: string, protocol: string): Promise<Socket> {
    const endpoint = await this.#endpoint()
    const { promise, resolve, reject } = Promise.withResolvers<Socket>()
    const fail = (error: Error): void => reject(this.#onFailure(endpoint, error))

    const headers = { ...headersFor(), connection: 'Upgrade', upgrade: protocol }
    const options = { ...targetOf({ method: 'POST', path }), headers, timeout: idleTimeoutMs }
    const req = endpoint.request('stream', options, (res) => {
      readAll(res).then(
        (text) => reject(this.#onRefusal(endpoint, res.statusCode ?? 0, text)),
        fail,
      )
    })

    req.once('upgrade', (_res, socket, head) => {
      socket
        .setTimeout(0)
        .on('error', () => {})
        .unshift(head)
      resolve(socket)
    })
    req.on('timeout', () => req.destroy(timeoutError(idleTimeoutMs)))
    req.on('error', fail).end()
    return promise
  }

  /** Returns the address of the daemon in use. */
  async address(): Promise<DaemonAddress> {
    return (await this.#endpoint()).address
  }

  [Symbol.dispose](): void {
    this.#isDisposed = true
    this.#current?.[Symbol.dispose]()
  }

  #endpoint(): Promise<DaemonEndpoint> {
    return (this.#selected ??= selectEndpoint(this.#addresses).then(
      (endpoint) => {
        if (!this.#isDisposed) return (this.#current = endpoint)
        endpoint[Symbol.dispose]()
        throw endpoint.toClientError(new Error('the client was closed'))
      },
      (error: unknown) => {
        this.#selected = null
        throw error
      },
    ))
  }

  /**
   * Converts a connection error, and drops the endpoint so that the next call selects again. A
   * single address is dropped only if its ssh has ended, because a new ssh may prompt.
   */
  #onFailure(endpoint: DaemonEndpoint, error: Error): ClientError {
    if (this.#addresses.length > 1 || endpoint.hasLostTunnel) this.#drop(endpoint)
    return endpoint.toClientError(error)
  }

  #onRefusal(endpoint: DaemonEndpoint, status: number, text: string): ClientError {
    const isWorker = parseErrorBody(text).code === 'api/not-a-manager'
    if (isWorker && this.#addresses.length > 1) this.#drop(endpoint)
    return toClientError(status, text)
  }

  #drop(endpoint: DaemonEndpoint): void {
    if (endpoint !== this.#current) return
    this.#selected = this.#current = null
    endpoint[Symbol.dispose]()
  }

  #send(endpoint: DaemonEndpoint, call: ApiCall): Promise<{ status: number; text: string }> {
    const isRead = call.method === 'GET'
    const { timeoutMs = isRead ? idleTimeoutMs : writeTimeoutMs } = call
    const { promise, resolve, reject } = Promise.withResolvers<{ status: number; text: string }>()
    const fail = (error: Error): void => reject(this.#onFailure(endpoint, error))

    const body =
      call.body instanceof Uint8Array || call.body === undefined
        ? call.body
        : JSON.stringify(call.body)
    const options = {
      ...targetOf(call),
      headers: headersFor(body, call.registryAuth),
      timeout: timeoutMs,
    }
    const req = endpoint.request('call', options, (res) => {
      readAll(res).then((text) => resolve({ status: res.statusCode ?? 0, text }), fail)
    })

    req.on('error', fail)
    // A long wait would otherwise not notice that the daemon's machine has lost power.
    req.on('socket', (socket) => socket.setKeepAlive?.(true, keepAliveDelayMs))
    req.on('timeout', () => req.destroy(timeoutError(timeoutMs, isRead)))

    if (call.upload === undefined) {
      req.end(body)
      return promise
    }
    call.upload.once('error', reject).pipe(req)
    // The daemon may refuse before it has read everything.
    return promise.finally(() => {
      if (req.writableFinished) return
      req.off('error', fail).on('error', () => {})
      req.destroy()
    })
  }
}

const timeoutError = (ms: number, isRead = true): Error =>
  new Error(
    `no response within ${ms / 1000} s${isRead ? '' : '; the request may still take effect'}`,
  )

async function* chunksOf(
  res: IncomingMessage,
  fail: (error: Error) => ClientError,
): AsyncGenerator<Buffer> {
  try {
    for await (const chunk of res) yield chunk as Buffer
  } catch (error) {
    throw fail(error instanceof Error ? error : new Error(String(error)))
  } finally {
    res.destroy()
  }
}

const targetOf = ({ method, path, query, isUnversioned }: ApiCall) => ({
  method,
  path: `${isUnversioned === true ? '' : '/v1.50'}${path}${formatQuery(query)}`,
})

const headersFor = (
  body?: string | Uint8Array,
  registryAuth: string | null = null,
): Record<string, string | number> => ({
  host: 'meshd',
  ...(registryAuth !== null && { 'x-registry-auth': registryAuth }),
  ...(body !== undefined && {
    'content-type': typeof body === 'string' ? 'application/json' : 'application/octet-stream',
    'content-length': Buffer.byteLength(body),
  }),
})

/** Reads a response body as text. */
export async function readAll(res: Readable): Promise<string> {
  const body = await readAtMost(res, maxResponseBytes)
  if (body === null) throw new Error('the response is larger than 256 MB')
  return body.toString('utf8')
}

/** Converts the status and body of an error response to a `ClientError`. */
export function toClientError(status: number, text: string): ClientError {
  const message = `the daemon responded with status ${status}`
  const parts = parseErrorBody(text)
  const { code = '', what = parts.message ?? message, why = '', hint = '' } = parts
  return new ClientError({ kind: 'refused', status, code, what, why, hint })
}

function parseErrorBody(text: string): Partial<ErrorResponse> {
  const entries = Object.entries(parseJsonObject(text) ?? {})
  return Object.fromEntries(entries.filter(([, value]) => typeof value === 'string'))
}
