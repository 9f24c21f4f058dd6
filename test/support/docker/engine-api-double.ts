import { once } from 'node:events'
import { createServer, request, type IncomingMessage, type ServerResponse } from 'node:http'
import { connect } from 'node:net'
import { createInterface } from 'node:readline'
import { pipeline, type Duplex } from 'node:stream'
import { buffer, json } from 'node:stream/consumers'
import { EngineAgent } from '#node/containers/docker/engine-agent.ts'

/** An engine release with the minor numbers of its oldest and newest API version. */
export interface EngineRelease {
  readonly version: string
  readonly minMinor: number
  readonly maxMinor: number
}

/** The API range of Engine 29. */
export const engine29: EngineRelease = { version: '29.0.0', minMinor: 44, maxMinor: 52 }

const versionPrefix = /^\/v1\.(\d+)/

/** The engine behind the double. Newer API versions than its own are lowered to `maxMinor`. */
interface Upstream {
  readonly socket: string
  readonly maxMinor: number
}

type Json = Record<string, unknown>

/**
 * A proxy that gives an engine the API of another release; Debian does not package Engine 29.
 *
 * It reports the release's version range and rejects versions outside it. From API 1.52 it removes
 * `id`, `status` and `from` from events and `NetworkSettings.IPAddress` from containers. As on a real
 * engine, a request without a version gets the newest.
 */
export class EngineApiDouble implements Disposable {
  readonly socket: string
  /** May be replaced, to model an upgrade. */
  release: EngineRelease
  readonly #upstream: Upstream
  readonly #server = createServer((req, res) => this.#forward(req, res))

  private constructor(socket: string, upstream: Upstream, release: EngineRelease) {
    this.socket = socket
    this.#upstream = upstream
    this.release = release
    this.#server.on('upgrade', (req, client, head) => {
      this.#tunnel(req, client, head).catch(() => client.destroy())
    })
  }

  /** Listens on the unix socket `socket`. */
  static async start(socket: string, upstream: Upstream, release = engine29) {
    const double = new EngineApiDouble(socket, upstream, release)
    await once(double.#server.listen(socket), 'listening')
    return double
  }

  /** Closes all connections but keeps listening, like a restart under socket activation. */
  disconnect(): void {
    this.#server.closeAllConnections()
  }

  [Symbol.dispose](): void {
    this.#server.close()
    this.disconnect()
  }

  #parse({ url = '' }: IncomingMessage): { minor: number; route: string; path: string } {
    const minor = Number(versionPrefix.exec(url)?.[1] ?? this.release.maxMinor)
    const route = url.replace(versionPrefix, '')
    return { minor, route, path: `/v1.${Math.min(minor, this.#upstream.maxMinor)}${route}` }
  }

  #forward(req: IncomingMessage, res: ServerResponse): void {
    const { minor, route, path } = this.#parse(req)
    const message = rejection(minor, this.release)
    if (message !== null) {
      res.writeHead(400, { 'content-type': 'application/json' }).end(JSON.stringify({ message }))
      return
    }
    const { method, headers } = req
    const options = { agent: new EngineAgent(this.#upstream.socket), path, method, headers }
    const upstream = request(options, (response) => {
      this.#respond(response, res, { minor, route }).catch(() => res.destroy())
    })
    upstream.on('error', () => res.destroy())
    res.on('close', () => upstream.destroy())
    req.pipe(upstream)
  }

  async #respond(
    response: IncomingMessage,
    res: ServerResponse,
    { minor, route }: { minor: number; route: string },
  ): Promise<void> {
    const { statusCode = 500, headers } = response
    const { version, minMinor, maxMinor } = this.release
    const { 'content-length': _, connection: __, ...kept } = headers
    res.writeHead(statusCode, { ...kept, 'api-version': `1.${maxMinor}` }).flushHeaders()
    const isNewFormat = statusCode === 200 && minor >= 52
    if (route === '/version') {
      const range = { ApiVersion: `1.${maxMinor}`, MinAPIVersion: `1.${minMinor}` }
      res.end(JSON.stringify({ ...((await json(response)) as Json), Version: version, ...range }))
    } else if (isNewFormat && route.startsWith('/events')) {
      for await (const line of createInterface(response)) {
        const removed = { id: undefined, status: undefined, from: undefined }
        res.write(`${JSON.stringify({ ...(JSON.parse(line) as Json), ...removed })}\n`)
      }
      res.end()
    } else if (isNewFormat && /^\/containers\/[^/]+\/json/.test(route)) {
      const container = (await json(response)) as { NetworkSettings: Json }
      delete container.NetworkSettings['IPAddress']
      res.end(JSON.stringify(container))
    } else pipeline(response, res, () => {})
  }

  /** Attach and exec take over the connection. */
  async #tunnel(req: IncomingMessage, client: Duplex, head: Buffer): Promise<void> {
    // Node delivers the body of an upgrade request on `req`, not in `head`.
    const body = await buffer(req)
    const upstream = connect({ path: this.#upstream.socket, allowHalfOpen: true })
    // BuildKit's session repeats a header; joined values would not be understood.
    const headers = Object.entries(req.headersDistinct).flatMap(([name, values = []]) =>
      values.map((value) => `${name}: ${value}`),
    )
    const lines = [`${req.method} ${this.#parse(req).path} HTTP/1.1`, ...headers, '', '']
    upstream.write(Buffer.concat([Buffer.from(lines.join('\r\n')), body, head]))
    pipeline(client, upstream, client, () => {})
  }
}

function rejection(minor: number, { minMinor, maxMinor }: EngineRelease): string | null {
  const start = `client version 1.${minor} is too`
  if (minor < minMinor) return `${start} old. Minimum supported API version is 1.${minMinor}`
  if (minor > maxMinor) return `${start} new. Maximum supported API version is 1.${maxMinor}`
  return null
}
