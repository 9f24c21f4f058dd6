import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import type { Duplex } from 'node:stream'
import type { SignInResult } from '#model/responses/extensions.ts'
import { openApiStream, proxyApiCall, readIdentity, type ProxyOptions } from './api-proxy.ts'
import { describeFailure, readFields, refusal, sendFailure, sendValue } from './messages.ts'
import { DashboardSessions } from './sessions.ts'
import { UiFiles } from './ui-files.ts'
import { sendOverWebSocket } from './websocket-stream.ts'

const host = '127.0.0.1'
const maxConnections = 256

const securityHeaders = new Map([
  [
    'content-security-policy',
    [
      "default-src 'none'",
      "script-src 'self'",
      "style-src 'self'",
      "img-src 'self' data:",
      "connect-src 'self'",
      "base-uri 'none'",
      "form-action 'none'",
      "frame-ancestors 'none'",
      "require-trusted-types-for 'script'",
      "trusted-types 'none'",
    ].join('; '),
  ],
  ['cache-control', 'no-store'],
  ['cross-origin-opener-policy', 'same-origin'],
  ['cross-origin-resource-policy', 'same-origin'],
  // With `no-referrer`, a browser may send `Origin: null` (Fetch §3.2).
  ['referrer-policy', 'same-origin'],
  ['x-content-type-options', 'nosniff'],
])

export interface DashboardOptions extends ProxyOptions {
  /** The loopback port to listen on. 0 takes any free port. */
  readonly port: number
  /** Called after a browser has signed in, with the address for the next sign-in. */
  readonly onSignIn: (nextAddress: string) => void
}

/** A running dashboard. Disposal closes its port and its connections, but not the client. */
export interface DashboardServer extends AsyncDisposable {
  /** The URL with the current one-time token. The token is in the fragment, which no log holds. */
  address(): string
}

/**
 * Serves the dashboard on a loopback port.
 *
 * @throws ClientError if the daemon is unreachable or is not a manager.
 * @throws Error with the code of `listen`, such as `EADDRINUSE`.
 */
export async function startDashboard(options: DashboardOptions): Promise<DashboardServer> {
  await readIdentity(options)
  const sessions = new DashboardSessions()
  const files = new UiFiles()

  const handle = async (req: IncomingMessage, res: ServerResponse): Promise<void> => {
    const target = checkedTarget(req)
    if (target.pathname.startsWith('/api/')) {
      const session = /^Bearer (\S+)$/.exec(req.headers.authorization ?? '')?.[1] ?? ''
      if (!sessions.has(session)) throw unauthorized('this browser is not signed in')
      return proxyApiCall(options, target, req, res)
    }

    if (req.method === 'POST' && target.pathname === '/session') {
      const { Token } = await readFields(req)
      const Session = typeof Token === 'string' ? sessions.signIn(Token) : null
      if (Session === null) throw unauthorized('this address is wrong, or it was already used')
      options.onSignIn(address())
      return sendValue(res, 200, { Session } satisfies SignInResult)
    }

    if (req.method === 'GET' || req.method === 'HEAD') return files.send(target.pathname, res)
    throw refusal(405, 'method-not-allowed', `${req.method} is not allowed on ${target.pathname}`)
  }

  const server = createServer({ headersTimeout: 10_000, requestTimeout: 20_000 }, (req, res) => {
    res.setHeaders(securityHeaders)
    handle(req, res).catch((error: unknown) => sendFailure(res, error))
  })
  // `closeAllConnections` leaves out the connections that were upgraded.
  const upgraded = new Set<Duplex>()
  server.on('upgrade', (req, socket) => {
    upgraded.add(socket)
    socket.on('error', () => {}).once('close', () => upgraded.delete(socket))
    serveStream(options, sessions, req, socket)
  })
  server.maxConnections = maxConnections
  await once(server.listen({ host, port: options.port }), 'listening')

  const { port } = server.address() as AddressInfo
  const address = (): string => `http://${host}:${port}/#token=${sessions.token}`
  return {
    address,
    async [Symbol.asyncDispose]() {
      const closed = once(server.close(), 'close')
      server.closeAllConnections()
      for (const socket of upgraded) socket.destroy()
      await closed
    },
  }
}

/** Serves a WebSocket. Its subprotocol is the session, because a page can set no other header field. */
function serveStream(
  options: ProxyOptions,
  sessions: DashboardSessions,
  req: IncomingMessage,
  socket: Duplex,
): void {
  try {
    const target = checkedTarget(req)
    const session = req.headers['sec-websocket-protocol'] ?? ''
    if (!sessions.has(session)) throw unauthorized('this browser is not signed in')
    sendOverWebSocket(req, socket, (signal) => openApiStream(options, target, signal))
  } catch (error) {
    const { status } = describeFailure(error)
    socket.end(`HTTP/1.1 ${status} Refused\r\nConnection: close\r\n\r\n`, () => socket.destroy())
  }
}

/**
 * Returns the URL of a request. The check of `Host` stops DNS rebinding. It accepts any port, which
 * differs behind `ssh -L`. The check of `Origin` stops other sites, and other local services.
 *
 * @throws ClientError 403 if a check fails, or 400 if the target is not a path.
 */
function checkedTarget({ headers, url = '' }: IncomingMessage): URL {
  if (!/^(?:127\.0\.0\.1|localhost|\[::1\])(?::\d{1,5})?$/.test(headers.host ?? '')) {
    const hint = 'open the address that `meshctl dashboard` printed'
    throw refusal(403, 'wrong-host', 'the dashboard is served only as localhost', '', hint)
  }
  const origin = `http://${headers.host}`
  if (headers.origin !== undefined && headers.origin !== origin) {
    throw refusal(403, 'wrong-origin', 'the dashboard accepts no requests from other sites')
  }
  const target = url.startsWith('/') ? URL.parse(`${origin}${url}`) : null
  if (target === null) throw refusal(400, 'bad-request', 'the request target must be a path')
  return target
}

const unauthorized = (what: string): Error =>
  refusal(401, 'unauthorized', what, '', 'open the last address that the terminal shows')
