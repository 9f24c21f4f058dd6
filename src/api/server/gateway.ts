import { request, type Agent, type IncomingMessage, type ServerResponse } from 'node:http'
import { Readable, type Duplex } from 'node:stream'
import httpProxy from 'http-proxy'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { NodeEndpoint } from './api-dialer.ts'
import { badRequest, renderError, unavailable, type ApiError } from './api-error.ts'
import { readBody } from './request-body.ts'
import { sendError } from './request-context.ts'

/**
 * Proxies API requests to the local container engine and to the leader. It never carries the
 * traffic of published ports. The constructor works around known defects of http-proxy.
 */
export class Gateway {
  readonly #proxy: httpProxy
  /** Upgraded connections, which the HTTP server no longer tracks or closes. */
  readonly #hijacked = new Set<Duplex>()

  constructor() {
    this.#proxy = httpProxy.createProxyServer({ xfwd: false })
    const passes = this.#proxy as unknown as { webPasses: { readonly name: string }[] }
    // `deleteLength` turns a chunked DELETE into a smuggled second request (CVE-2026-29057).
    passes.webPasses = passes.webPasses.filter((pass) => pass.name !== 'deleteLength')
    // http-proxy misses a client that disconnects after sending its body, and leaks the upstream.
    this.#proxy.on('proxyReq', (proxyReq, req, res) => {
      res.on('close', () => res.writableFinished || proxyReq.destroy())
      // After an early response, the rest of the upload must not block the client.
      proxyReq.on('close', () => req.unpipe(proxyReq).resume())
    })
    this.#proxy.on('proxyRes', (proxyRes, _req, res) => {
      stripResponse(proxyRes)
      // Keep-alive is decided for each hop, but http-proxy would always announce it.
      proxyRes.headers.connection = res.shouldKeepAlive ? 'keep-alive' : 'close'
      // A truncated upstream response must not look complete to the client.
      proxyRes.on('close', () => proxyRes.complete || res.destroy())
      // `/containers/ID/wait` sends its headers long before its body, and `docker run` needs them.
      res.once('pipe', () => res.flushHeaders())
    })
  }

  /** Proxies a request to the engine. Responds with 503 if the engine cannot be reached. */
  toEngine(req: IncomingMessage, res: ServerResponse, { agent, path, body }: EngineTarget): void {
    req.url = path
    if (body !== undefined) {
      delete req.headers['transfer-encoding']
      req.headers['content-length'] = String(body.length)
    }
    this.#proxyRequest(req, res, {
      target: 'http://docker',
      agent,
      // Passes the path as it is, without parsing it as a URL.
      toProxy: true,
      headers: { host: 'docker' },
      ...(body !== undefined && { buffer: Readable.from([body]) }),
      unreachableError: engineUnreachable,
    })
  }

  /** Proxies a request to the leader, and marks it so that it is not forwarded again. */
  toNode(req: IncomingMessage, res: ServerResponse, leader: NodeEndpoint, self: string): void {
    this.#proxyRequest(req, res, {
      target: leader.target,
      agent: leader.agent,
      // The agent verifies the peer's certificate itself.
      secure: false,
      headers: { [forwardedHeader]: self },
      unreachableError: (reason) =>
        unavailable('the leader could not be reached', reason, 'try again in a moment'),
    })
  }

  /**
   * Turns the connection into a raw stream to the engine. Either direction can end first: the end
   * of stdin is a half-close. http-proxy is not used, because it drops the request's body.
   */
  async hijack(req: IncomingMessage, socket: Duplex, destination: HijackTarget): Promise<void> {
    this.#hijacked.add(socket)
    socket.once('close', () => this.#hijacked.delete(socket))
    const body = await readBody(req)
    const path = await destination.path()
    if (socket.destroyed) return

    stripRequest(req, true)
    // BuildKit lists a session's methods in a repeated field, which `req.headers` joins by commas.
    const repeated = Object.entries(req.headersDistinct).filter(
      ([name]) => name.startsWith('x-') && name in req.headers,
    )
    const { 'transfer-encoding': _, ...forwarded } = {
      ...req.headers,
      ...Object.fromEntries(repeated),
    }
    const headers = { ...forwarded, host: 'docker', 'content-length': body.length }

    const outgoing = request({ agent: destination.agent, method: req.method, path, headers })
    socket.once('close', () => outgoing.destroy())
    outgoing.on('error', (error) => rejectUpgrade(socket, engineUnreachable(error.message)))

    outgoing.once('upgrade', (response, upstream, upstreamHead) => {
      socket.write(Buffer.concat([serializeHead(response), upstreamHead]))
      upstream.write(destination.head)
      upstream.on('error', () => upstream.destroy())
      socket.once('close', () => upstream.destroy())
      socket.allowHalfOpen = true
      socket.pipe(upstream)
      pipeToClient(upstream, socket)
    })

    // Not upgraded: the connection ends, or its next request would bypass the API's checks.
    outgoing.once('response', (response) => {
      stripResponse(response)
      delete response.headers['transfer-encoding']
      response.headers.connection = 'close'
      socket.write(serializeHead(response))
      pipeToClient(response, socket)
    })
    outgoing.end(body)
  }

  /** Destroys all upgraded connections. */
  close(): void {
    for (const socket of this.#hijacked) socket.destroy()
  }

  #proxyRequest(req: IncomingMessage, res: ServerResponse, options: ProxyOptions): void {
    const { unreachableError, ...target } = options
    stripRequest(req, false)
    const fail = (error: Error): void =>
      sendErrorUnlessStarted(res, unreachableError(error.message))
    try {
      this.#proxy.web(req, res, target, fail)
    } catch (error) {
      // Node's HTTP client throws synchronously for an invalid header value.
      const reason = errorMessage(error)
      sendErrorUnlessStarted(res, badRequest('the request cannot be forwarded', reason))
    }
  }
}

/** Names the node that forwarded a request. It prevents forwarding loops. */
export const forwardedHeader = 'x-mesh-forwarded-by'

interface EngineTarget {
  readonly agent: Agent
  /** The request target to send to the engine, with the version prefix and the query. */
  readonly path: string
  /** The request body, if it was already read. */
  readonly body?: Buffer | undefined
}

interface HijackTarget {
  readonly agent: Agent
  readonly path: () => Promise<string>
  /** The bytes that the client sent after its request. */
  readonly head: Buffer
}

type ProxyOptions = httpProxy.ServerOptions & {
  readonly unreachableError: (reason: string) => ApiError
}

function serializeHead({ statusCode, statusMessage, headers }: IncomingMessage): Buffer {
  const fields = Object.entries(headers).map(([name, value]) => `${name}: ${String(value)}\r\n`)
  return Buffer.from(`HTTP/1.1 ${statusCode} ${statusMessage}\r\n${fields.join('')}\r\n`, 'latin1')
}

/** Copies `source` to the client. Input after its end is discarded, so that the client can close. */
function pipeToClient(source: Readable, client: Duplex): void {
  source.pipe(client)
  source.once('close', () => client.unpipe().resume().end())
}

/** The 503 for a request that needs the local engine while it is down. */
export const engineUnreachable = (reason: string): ApiError =>
  unavailable(
    "this node's container engine does not respond",
    reason,
    'check that Docker is running on this node',
  )

/** Writes an error response to a connection that requested an upgrade, and closes it. */
export function rejectUpgrade(socket: Duplex, error: ApiError): void {
  if (socket.destroyed || !socket.writable) return
  const body = `${JSON.stringify(renderError(error.body))}\n`
  const head = `HTTP/1.1 ${error.body.status} Refused\r\ncontent-type: application/json\r\n`
  const length = `content-length: ${Buffer.byteLength(body)}\r\nconnection: close\r\n\r\n`
  socket.resume().end(`${head}${length}${body}`)
}

function sendErrorUnlessStarted(res: ServerResponse, error: ApiError): void {
  // Once a response has begun, the `proxyRes` handler decides whether it is complete.
  if (!res.headersSent) sendError({ res }, error.body)
}

const hopByHopHeaders = [
  'connection',
  // Our server has already handled `Expect`, and http-proxy skips its hooks if the header is set.
  'expect',
  'keep-alive',
  'proxy-authenticate',
  'proxy-authorization',
  'proxy-connection',
  'te',
  'trailer',
  'upgrade',
]

/** Removes hop-by-hop headers (RFC 9110 §7.6.1). A forwarded `Trailer` would crash the process. */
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
    // Removing these would change the framing or the target of the message.
    .filter((name) => !['content-length', 'transfer-encoding', 'host', ''].includes(name))
  return [...hopByHopHeaders, ...nominated]
}
