/**
 * The program of the built-in image `meshd/whoami`: an HTTP server that responds with its task, the
 * client's address and the request headers, one `name: value` per line. The path `/slow` answers
 * after 1.2 s. With `WHOAMI_LOG=true`, it prints a line for each request. `WHOAMI_START_MS` delays
 * its start. The program is copied into the image, so it imports only Node's modules and
 * `proxy-protocol.ts`.
 */
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createTcpServer, type Server, type Socket } from 'node:net'
import { formatEndpoint, maxProxyHeaderBytes, parseProxyHeader } from './proxy-protocol.ts'

/** Where the server listens, and the task that it reports. */
export interface WhoamiOptions {
  readonly port: number
  /** The address to listen on, or null for all addresses. */
  readonly host: string | null
  /** The status of all responses. Default: 200. */
  readonly status?: number
  readonly identity: Readonly<Record<'task' | 'slot' | 'node', string>>
  /** Gets a line for each response, such as `192.0.2.1:51234 GET /cart 200`. */
  readonly log?: ((line: string) => void) | undefined
}

/** A running whoami server. */
export interface Whoami {
  readonly server: Server
  /** Stops accepting. Open connections get `Connection: close` with their next response. */
  end(): void
}

const slowPath = /^\/slow(?:\?|$)/
const slowDelayMs = 1_200
const proxyHeaderTimeoutMs = 5_000
// Longer than the idle timeout of proxies (nginx: 60 s), so that the proxy closes first and never
// sends a request on a closing connection.
const keepAliveTimeoutMs = 75_000

/** Starts listening. The server emits `close` after `end`, once the last connection has closed. */
export function serveWhoami({ port, host, identity, status = 200, log }: WhoamiOptions): Whoami {
  const clients = new WeakMap<Socket, string>()
  let isClosing = false
  const http = createServer((request, response) => {
    if (isClosing) response.setHeader('Connection', 'close')
    const client = clients.get(request.socket) ?? ''
    const answer = (): void => {
      // The query is left out, because it may hold a secret.
      log?.(`${client} ${request.method} ${request.url?.split('?')[0]} ${status}`)
      respond(request, response, { ...identity, client }, status)
    }
    const isSlow = slowPath.test(request.url ?? '')
    request.resume()
    request.once('end', isSlow ? () => setTimeout(answer, slowDelayMs) : answer)
  })
  http.keepAliveTimeout = keepAliveTimeoutMs
  const server = createTcpServer({ allowHalfOpen: true }, (socket) => {
    readProxyHeader(socket, (client) => {
      clients.set(socket, client)
      http.emit('connection', socket)
    })
  })
  const end = (): void => {
    isClosing = true
    server.close()
  }
  server.listen(host === null ? { port } : { port, host })
  return { server, end }
}

function respond(
  request: IncomingMessage,
  response: ServerResponse,
  identity: WhoamiOptions['identity'] & { readonly client: string },
  status: number,
): void {
  const { task, slot, node, client } = identity
  const lines = [`task: ${task}`, `slot: ${slot}`, `node: ${node}`, `client: ${client}`]
  for (let at = 0; at + 1 < request.rawHeaders.length; at += 2) {
    lines.push(`${request.rawHeaders[at]?.toLowerCase()}: ${request.rawHeaders[at + 1]}`)
  }
  const body = Buffer.from(`${lines.join('\n')}\n`, 'latin1')
  response.writeHead(status, { 'Content-Type': 'text/plain', 'Content-Length': body.length })
  response.end(body)
}

/** Consumes the PROXY header of a new connection, if any, and pushes the following bytes back. */
function readProxyHeader(socket: Socket, onClient: (client: string) => void): void {
  const peer = formatEndpoint(socket.remoteAddress ?? '', socket.remotePort ?? 0)
  let buffered: Buffer = Buffer.alloc(0)
  const timer = setTimeout(() => socket.destroy(), proxyHeaderTimeoutMs)
  const removeListeners = (): void => {
    clearTimeout(timer)
    socket.off('readable', onReadable)
    socket.off('end', destroy)
    socket.off('error', destroy)
  }
  const destroy = (): void => void socket.destroy()
  const onReadable = (): void => {
    const chunk = socket.read() as Buffer | null
    if (chunk === null) return
    buffered = Buffer.concat([buffered, chunk])
    const header = parseProxyHeader(buffered)
    if (header.kind === 'incomplete' && buffered.length < maxProxyHeaderBytes) return
    removeListeners()
    if (header.kind === 'malformed' || header.kind === 'incomplete') return destroy()
    const length = header.kind === 'present' ? header.length : 0
    const source = header.kind === 'present' ? header.source : null
    if (buffered.length > length) socket.unshift(buffered.subarray(length))
    onClient(source ?? peer)
  }
  socket.on('error', destroy)
  socket.on('readable', onReadable)
  socket.on('end', destroy)
  socket.once('close', () => clearTimeout(timer))
}

const printLine = (line: string): void => void process.stdout.write(`${line}\n`)

function main(environment: NodeJS.ProcessEnv): void {
  const whoami = serveWhoami({
    port: Number(environment['PORT'] ?? 80),
    host: environment['HOST'] ?? null,
    status: Number(environment['WHOAMI_STATUS'] ?? 200),
    log: environment['WHOAMI_LOG'] === 'true' ? printLine : undefined,
    identity: {
      task: environment['MESH_TASK'] ?? '',
      slot: environment['MESH_SLOT'] ?? '',
      node: environment['MESH_NODE'] ?? '',
    },
  })
  whoami.server.once('error', (error) => {
    process.stderr.write(`${error.message}\n`)
    process.exitCode = 1
  })
  process.once('SIGTERM', () => whoami.end())
  process.once('SIGINT', () => whoami.end())
}

if (import.meta.main) setTimeout(main, Number(process.env['WHOAMI_START_MS'] ?? 0), process.env)
