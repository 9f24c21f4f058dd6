import { once } from 'node:events'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Duplex } from 'node:stream'

/** The `engine` dependency of an API whose engine listens on `socketPath`. */
export const dockerAt = (socketPath: string) => ({ runtime: 'docker' as const, socketPath })

/**
 * A fake of the engine's HTTP API. It echoes the method and path of any request that it does not
 * know.
 */
class FakeEngineApi implements AsyncDisposable {
  readonly socketPath: string
  readonly server = createServer((req, res) => this.#request(req, res))
  /** The requests received, except for `/_ping`, `/version`, `/info` and `/events`. */
  readonly requests: { readonly req: IncomingMessage; readonly body: string }[] = []
  range = { min: '1.24', max: '1.51' }
  isHung = false
  /** Responses by `METHOD /path`, without the version and the query. */
  readonly responses = new Map<string, unknown>()
  readonly #directory: string
  readonly #eventTimesMs: number[] = []
  readonly #followers = new Set<ServerResponse>()

  constructor(directory: string) {
    this.#directory = directory
    this.socketPath = join(directory, 'docker.sock')
    this.server.on('upgrade', (req, socket) => this.#upgrade(req, socket))
  }

  /** Adds a container event. */
  emit(timeMs: number): void {
    this.#eventTimesMs.push(timeMs)
    for (const res of this.#followers) res.write(eventAt(timeMs))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.server.closeAllConnections()
    await new Promise((resolve) => this.server.close(resolve))
    await rm(this.#directory, { recursive: true })
  }

  #request(req: IncomingMessage, res: ServerResponse): void {
    if (this.isHung) return
    const { pathname, searchParams } = new URL(`http://docker${req.url}`)
    const { min, max } = this.range
    const route = pathname.replace(/^\/v[\d.]+\//, '/')
    const response = this.responses.get(`${req.method} ${route}`)
    if (response !== undefined) return this.#record(req, () => res.end(JSON.stringify(response)))
    switch (route) {
      case '/_ping':
        return void res.writeHead(200, { 'api-version': max, 'builder-version': '2' }).end('OK')
      case '/version': {
        const version = { Version: '28.5.2', ApiVersion: max, MinAPIVersion: min }
        return void res.end(JSON.stringify({ ...version, Components: [{ Name: 'Engine' }] }))
      }
      case '/info':
        return void res.end('{"Driver":"overlay2","Swarm":{"LocalNodeState":"inactive"}}')
      case '/events':
        return this.#events(searchParams, res)
      default:
        if (!searchParams.has('rejected')) return this.#record(req, () => respond(route, req, res))
        req.socket.write('HTTP/1.1 400 Bad Request\r\nContent-Length: 10\r\n\r\nbad upload')
        req.socket.destroy()
    }
  }

  #events(query: URLSearchParams, res: ServerResponse): void {
    const [since = 0n, until] = ['since', 'until'].map((name) => nanosecondsOf(query.get(name)))
    res.flushHeaders()
    for (const timeMs of this.#eventTimesMs) {
      const timeNs = BigInt(timeMs) * 1_000_000n
      if (timeNs >= since && timeNs <= (until ?? timeNs)) res.write(eventAt(timeMs))
    }
    if (until !== undefined) return void res.end()
    this.#followers.add(res.once('close', () => this.#followers.delete(res)))
  }

  #upgrade(req: IncomingMessage, socket: Duplex): void {
    socket.on('error', () => socket.destroy())
    socket.on('end', () => socket.end(', ended'))
    if (req.url?.includes('/missing/') === true) {
      const head = 'HTTP/1.1 404 Not Found\r\nTransfer-Encoding: chunked\r\n\r\n'
      return void socket.resume().write(`${head}7\r\nmissing\r\n0\r\n\r\n`)
    }
    this.#record(req, () => {
      socket.write('HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n')
      socket.on('data', (chunk: Buffer) => socket.write(`echo ${chunk.toString()}`))
    })
  }

  #record(req: IncomingMessage, then: () => void): void {
    let body = ''
    req.on('data', (chunk: Buffer) => (body += chunk.toString()))
    req.on('end', () => {
      this.requests.push({ req, body })
      then()
    })
  }
}

/** Starts a `FakeEngineApi` on a temporary unix socket. */
export async function startEngine(): Promise<FakeEngineApi> {
  const engine = new FakeEngineApi(await mkdtemp(join(tmpdir(), 'mesh-engine-')))
  await once(engine.server.listen(engine.socketPath), 'listening')
  return engine
}

function respond(route: string, req: IncomingMessage, res: ServerResponse): void {
  if (route === '/containers/cut/json') {
    res.writeHead(200, { 'content-length': 100 }).write('half', () => res.destroy())
  } else if (route === '/containers/slow/logs') res.write('first line')
  else if (route.endsWith('/wait')) res.flushHeaders()
  else {
    res.setHeader('x-private', '1')
    res.setHeader('connection', 'x-private')
    res.end(`response to ${req.method} ${req.url}`)
  }
}

const eventAt = (timeMs: number): string => `{"Type":"container","timeNano":${timeMs}000000}\n`

function nanosecondsOf(timestamp: string | null): bigint | undefined {
  const [seconds, fraction = ''] = timestamp?.split('.') ?? []
  return seconds === undefined ? undefined : BigInt(seconds + fraction.padEnd(9, '0'))
}
