import { Agent, request, type IncomingMessage } from 'node:http'
import { parseHostPort } from '../../mesh/base/host-port.ts'
import { ClientError } from './client-error.ts'

/** Longer than the API waits for a leader, so that its more specific error comes first. */
const idleTimeoutMs = 30_000
const maxResponseBytes = 256 * 1024 * 1024

/** One API request. `path` has no version prefix, and `body` is sent as JSON. */
export interface ApiCall {
  readonly method: 'GET' | 'POST' | 'DELETE'
  readonly path: string
  readonly query?: Readonly<Record<string, string | undefined>>
  readonly body?: unknown
  /** A binary body, in place of `body`. */
  readonly file?: Uint8Array
  /** The value of the `X-Registry-Auth` header. */
  readonly registryAuth?: string | null
}

/** A response whose body is read incrementally. */
export interface HttpStream {
  readonly contentType: string
  readonly chunks: AsyncIterable<Buffer>
}

/** The HTTP transport of `MeshClient`. It keeps connections to one daemon alive between calls. */
export class HttpClient implements Disposable {
  readonly #address: DaemonAddress
  readonly #host: string
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 4 })
  readonly #streamAgent = new Agent({ keepAlive: false })

  constructor(address: DaemonAddress) {
    this.#address = address
    this.#host =
      address.kind === 'unix' ? `unix://${address.path}` : `tcp://${address.host}:${address.port}`
  }

  /**
   * Sends a request and parses its JSON response. An empty body gives null.
   *
   * @throws ClientError if the connection fails or the status is not 2xx.
   */
  async call<T>(call: ApiCall): Promise<T> {
    const { status, text } = await this.#send(call)
    if (status >= 200 && status < 300) return this.#parse(text) as T
    throw toClientError(status, text)
  }

  /** Opens a streaming response, on a separate connection and without a timeout. */
  async stream(call: ApiCall): Promise<HttpStream> {
    const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>()
    const options = {
      ...this.#requestOptions(call),
      agent: this.#streamAgent,
      headers: headersFor(),
    }
    const req = request(options, resolve)
    req.on('error', (error) => reject(this.#unreachable(error))).end()
    const res = await promise
    const status = res.statusCode ?? 0
    if (status !== 200) throw toClientError(status, await readAll(res))
    return { contentType: res.headers['content-type'] ?? '', chunks: this.#chunks(res) }
  }

  async *#chunks(res: IncomingMessage): AsyncGenerator<Buffer> {
    try {
      for await (const chunk of res) yield chunk as Buffer
    } catch (error) {
      throw this.#unreachable(error instanceof Error ? error : new Error(String(error)))
    } finally {
      res.destroy()
    }
  }

  [Symbol.dispose](): void {
    this.#streamAgent.destroy()
    this.#agent.destroy()
  }

  #send(call: ApiCall): Promise<{ status: number; text: string }> {
    const { promise, resolve, reject } = Promise.withResolvers<{ status: number; text: string }>()
    const fail = (error: Error): void => reject(this.#unreachable(error))
    const body = call.file ?? (call.body === undefined ? undefined : JSON.stringify(call.body))
    const req = request(
      { ...this.#requestOptions(call), headers: headersFor(body, call.registryAuth) },
      (res) => {
        readAll(res).then((text) => resolve({ status: res.statusCode ?? 0, text }), fail)
      },
    )
    req.on('error', fail)
    req.setTimeout(idleTimeoutMs, () => req.destroy(new Error('no response within 30 s')))
    req.end(body)
    return promise
  }

  #requestOptions({ method, path, query = {} }: ApiCall): object {
    const params = Object.entries(query).flatMap(([name, value]) =>
      value === undefined ? [] : [[name, value] as [string, string]],
    )
    const search = params.length === 0 ? '' : `?${new URLSearchParams(params).toString()}`
    const address =
      this.#address.kind === 'unix'
        ? { socketPath: this.#address.path }
        : { host: this.#address.host, port: this.#address.port }
    return { ...address, agent: this.#agent, method, path: `/v1.50${path}${search}` }
  }

  #parse(text: string): unknown {
    if (text.trim() === '') return null
    try {
      return JSON.parse(text)
    } catch {
      const reason = 'the response is not JSON, so the server is probably not meshd'
      throw this.#unreachable(new Error(reason))
    }
  }

  #unreachable(error: Error & { readonly code?: string }): ClientError {
    const reason = knownReasons[error.code ?? ''] ?? error.message
    return new ClientError({ kind: 'unreachable', host: this.#host, reason })
  }
}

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

async function readAll(res: IncomingMessage): Promise<string> {
  const chunks: Buffer[] = []
  let length = 0
  for await (const chunk of res as AsyncIterable<Buffer>) {
    length += chunk.length
    if (length > maxResponseBytes) throw new Error('the response is larger than 256 MB')
    chunks.push(chunk)
  }
  return Buffer.concat(chunks).toString('utf8')
}

function toClientError(status: number, text: string): ClientError {
  const message = `the daemon responded with status ${status}`
  const parts = parseErrorBody(text)
  const { code = '', what = parts['message'] ?? message, why = '', hint = '' } = parts
  return new ClientError({ kind: 'refused', status, code, what, why, hint })
}

function parseErrorBody(text: string): Readonly<Record<string, string | undefined>> {
  try {
    const parsed: unknown = JSON.parse(text)
    if (typeof parsed !== 'object' || parsed === null) return {}
    const entries = Object.entries(parsed).filter(([, value]) => typeof value === 'string')
    return Object.fromEntries(entries) as Record<string, string>
  } catch {
    return {}
  }
}

const knownReasons: Readonly<Record<string, string>> = {
  ENOENT: 'the socket does not exist',
  ECONNREFUSED: 'the connection was refused',
  EACCES: 'this user has no permission to open the socket',
}

/** Where a daemon serves its API. */
export type DaemonAddress =
  | { readonly kind: 'unix'; readonly path: string }
  | { readonly kind: 'tcp'; readonly host: string; readonly port: number }

/**
 * Parses Docker's `-H` syntax: `unix:///path` or `tcp://host:port`. Returns null for other text.
 */
export function parseDaemonAddress(text: string): DaemonAddress | null {
  const unix = /^(?:unix:\/\/)?(\/.+)$/.exec(text)
  if (unix?.[1] !== undefined) return { kind: 'unix', path: unix[1] }
  const tcp = parseHostPort(/^(?:tcp|http):\/\/([^/]+)\/?$/.exec(text)?.[1] ?? '')
  return tcp === null || tcp.port === 0 ? null : { kind: 'tcp', ...tcp }
}
