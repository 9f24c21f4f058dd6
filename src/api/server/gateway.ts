import { request, type Agent, type IncomingMessage, type ServerResponse } from 'node:http'
import { Readable, type Duplex } from 'node:stream'
import httpProxy from 'http-proxy'
import { badRequest, unavailable, type ApiError } from './api-error.ts'
import { sendComplaint } from './request-context.ts'
import { readBody } from './request-body.ts'

/**
 * Passes whole calls on: to the node's own container engine and to the leader's API. Never on the
 * data path. http-proxy is hardened here against what is known of it: see each step.
 */
export class Gateway {
  readonly #proxy: httpProxy
  /** Upgraded connections; the HTTP server no longer closes them. */
  readonly #hijacked = new Set<Duplex>()

  constructor() {
    this.#proxy = httpProxy.createProxyServer({ xfwd: false })
    const passes = this.#proxy as unknown as Passes
    // `deleteLength` turns a chunked DELETE into a smuggled second request (CVE-2026-29057).
    passes.webPasses = passes.webPasses.filter((pass) => pass.name !== 'deleteLength')
    // It hears of no client that goes away once its body is read, and would leak the upstream.
    this.#proxy.on('proxyReq', (proxyReq, req, res) => {
      res.on('close', () => res.writableFinished || proxyReq.destroy())
      // After an early response, the rest of the upload must not block the client.
      proxyReq.on('close', () => req.unpipe(proxyReq).resume())
    })
    // Nor of an upstream that breaks off in the middle: the client must not take it for the end.
    this.#proxy.on('proxyRes', (proxyRes, _req, res) => {
      stripResponse(proxyRes)
      // Ours to decide, for this hop; http-proxy would always say keep-alive.
      proxyRes.headers.connection = res.shouldKeepAlive ? 'keep-alive' : 'close'
      proxyRes.on('close', () => proxyRes.complete || res.destroy())
      // `/containers/ID/wait` sends its headers long before its body, and `docker run` needs them.
      res.once('pipe', () => res.flushHeaders())
    })
  }

  toEngine(req: IncomingMessage, res: ServerResponse, { agent, path, body }: EngineCall): void {
    req.url = path
    this.#web(req, res, {
      target: 'http://docker',
      agent,
      // Passes the path as it is, without parsing it as a URL.
      toProxy: true,
      headers: { host: 'docker' },
      ...(body !== undefined && { buffer: Readable.from([body]) }),
      unreachable: engineIsAway,
    })
  }

  toNode(req: IncomingMessage, res: ServerResponse, call: NodeCall): void {
    this.#web(req, res, {
      target: call.target,
      agent: call.agent,
      // The agent verifies the peer by hand, on resumed sessions too.
      secure: false,
      headers: { [forwardedHeader]: call.self },
      unreachable: (reason) =>
        unavailable('the leader could not be reached', reason, 'try again in a moment'),
    })
  }

  /**
   * Turns the connection into a raw stream to the engine. Either direction can end first: the end
   * of stdin is a half-close. http-proxy is not used, because it drops the request's body.
   */
  async hijack(req: IncomingMessage, socket: Duplex, call: HijackCall): Promise<void> {
    this.#hijacked.add(socket)
    socket.once('close', () => this.#hijacked.delete(socket))
    const body = await readBody(req)
    const path = await call.path()
    if (socket.destroyed) return
    stripRequest(req, true)
    // BuildKit lists a session's methods in a repeated field, which `req.headers` joins by commas.
    const repeated = Object.entries(req.headersDistinct).filter(
      ([name]) => name.startsWith('x-') && name in req.headers,
    )
    const { 'transfer-encoding': _, ...kept } = { ...req.headers, ...Object.fromEntries(repeated) }
    const headers = { ...kept, host: 'docker', 'content-length': body.length }
    const outgoing = request({ agent: call.agent, method: req.method, path, headers })
    socket.once('close', () => outgoing.destroy())
    outgoing.on('error', (error) => refuseUpgrade(socket, engineIsAway(error.message)))
    outgoing.once('upgrade', (response, upstream, upstreamHead) => {
      socket.write(Buffer.concat([headOf(response), upstreamHead]))
      upstream.write(call.head)
      upstream.on('error', () => upstream.destroy())
      socket.once('close', () => upstream.destroy())
      socket.allowHalfOpen = true
      socket.pipe(upstream)
      endWith(upstream, socket)
    })
    // Not upgraded: the connection ends, or its next request would bypass the API's checks.
    outgoing.once('response', (response) => {
      stripResponse(response)
      delete response.headers['transfer-encoding']
      response.headers.connection = 'close'
      socket.write(headOf(response))
      endWith(response, socket)
    })
    outgoing.end(body)
  }

  close(): void {
    for (const socket of this.#hijacked) socket.destroy()
  }

  #web(req: IncomingMessage, res: ServerResponse, options: WebOptions): void {
    const { unreachable, ...target } = options
    stripRequest(req, false)
    const fail = (error: Error): void => answerFault(res, unreachable(error.message))
    try {
      this.#proxy.web(req, res, target, fail)
    } catch (error) {
      // Header values that Node's client refuses throw right here.
      const reason = error instanceof Error ? error.message : String(error)
      answerFault(res, badRequest('the request cannot be passed on', reason))
    }
  }
}

export const forwardedHeader = 'x-mesh-forwarded-by'

interface EngineCall {
  readonly agent: Agent
  /** With the version prefix and the query. */
  readonly path: string
  readonly body?: Buffer | undefined
}

interface HijackCall {
  readonly agent: Agent
  readonly path: () => Promise<string>
  /** What the client sent after its request. */
  readonly head: Buffer
}

interface NodeCall {
  readonly target: string
  readonly agent: Agent
  readonly self: string
}

type WebOptions = httpProxy.ServerOptions & {
  readonly unreachable: (reason: string) => ApiError
}

type Pass = (...given: unknown[]) => unknown

interface Passes {
  webPasses: Pass[]
}

function headOf({ statusCode, statusMessage, headers }: IncomingMessage): Buffer {
  const fields = Object.entries(headers).map(([name, value]) => `${name}: ${String(value)}\r\n`)
  return Buffer.from(`HTTP/1.1 ${statusCode} ${statusMessage}\r\n${fields.join('')}\r\n`, 'latin1')
}

/** Copies `source` to the client. Input after its end is discarded, so that the client can close. */
function endWith(source: Readable, client: Duplex): void {
  source.pipe(client)
  source.once('close', () => client.unpipe().resume().end())
}

export const engineIsAway = (reason: string): ApiError =>
  unavailable("this node's container engine does not answer", reason, 'start docker on this node')

/** Says why on a connection that was to become a stream, and closes it. */
export function refuseUpgrade(socket: Duplex, error: ApiError): void {
  if (socket.destroyed || !socket.writable) return
  const body = `${JSON.stringify({ message: error.message })}\n`
  const head = `HTTP/1.1 ${error.complaint.status} Refused\r\ncontent-type: application/json\r\n`
  const length = `content-length: ${Buffer.byteLength(body)}\r\nconnection: close\r\n\r\n`
  socket.resume().end(`${head}${length}${body}`)
}

function answerFault(res: ServerResponse, error: ApiError): void {
  // Once a response has begun, the `proxyRes` handler decides whether it is complete.
  if (!res.headersSent) sendComplaint({ res }, error.complaint)
}

const hopByHop = [
  'connection',
  // Answered by our own server already; http-proxy would skip its hooks for such a call.
  'expect',
  'keep-alive',
  'proxy-authenticate',
  'proxy-authorization',
  'proxy-connection',
  'te',
  'trailer',
  'upgrade',
]

/** What belongs to one connection stays on it; a `Trailer` would even crash the process. */
function stripRequest(req: IncomingMessage, keepsUpgrade: boolean): void {
  const { upgrade } = req.headers
  for (const name of namesToStrip(req)) delete req.headers[name]
  if (!keepsUpgrade || upgrade === undefined) return
  req.headers.connection = 'Upgrade'
  req.headers.upgrade = upgrade
}

function stripResponse(response: IncomingMessage): void {
  for (const name of namesToStrip(response)) delete response.headers[name]
}

function namesToStrip(message: IncomingMessage): string[] {
  const nominated = (message.headers.connection ?? '')
    .split(',')
    .map((name) => name.trim().toLowerCase())
    // Nominating these would change what the message means, not how it travels.
    .filter((name) => !['content-length', 'transfer-encoding', 'host', ''].includes(name))
  return [...hopByHop, ...nominated]
}
