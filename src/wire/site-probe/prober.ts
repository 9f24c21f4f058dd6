// Sends one probe to a site, for meshctl and for the daemon's `GET /mesh/import/probe`.
import { once } from 'node:events'
import { request, type IncomingMessage } from 'node:http'
import { connect, isIP, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { checkServerIdentity, connect as connectTls, TLSSocket } from 'node:tls'
import { probeUserAgent, type ProbedSite, type SiteAnswer } from '#model/diagnosis/site-answer.ts'

/** How long a silent connection must last to count as open. A proxy accepts before it dials. */
const holdMs = 300
/** The longest body of a 404 that is read, to see whether Traefik has sent it. */
const maxNoRouteBytes = 256
const traefikNoRouteBody = '404 page not found\n'
const certificateAlert = /ALERT_(CERTIFICATE_REQUIRED|BAD_CERTIFICATE)/

/** The network, as the probes use it. Tests replace `ask`. */
export const prober = {
  /**
   * Asks a site at `address`, whatever DNS says about its host. It sends no credentials, follows no
   * redirect, and never rejects.
   */
  async ask(site: ProbedSite, address: string, timeoutMs = 5000): Promise<SiteAnswer> {
    const socket = open(site, address).on('error', () => null)
    const timeout = Object.assign(new Error('timed out'), { code: 'ETIMEDOUT' })
    const timer = setTimeout(() => socket.destroy(timeout), timeoutMs)
    try {
      await once(socket, socket instanceof TLSSocket ? 'secureConnect' : 'connect')
      const trust = socket instanceof TLSSocket && { hasValidCertificate: socket.authorized }
      return { ...(await ('path' in site ? get(site, socket) : hold(socket))), ...trust }
    } catch (error) {
      return failureOf(error)
    } finally {
      clearTimeout(timer)
      socket.destroy()
    }
  },
}

function open(site: ProbedSite, address: string): Socket {
  const target = { host: address, port: site.connectPort ?? site.port }
  if (site.kind === 'tcp' || site.kind === 'http') return connect(target)
  return connectTls({
    ...target,
    ...(isIP(site.host) === 0 && { servername: site.host }),
    // The certificate's validity is part of the answer.
    rejectUnauthorized: false,
    checkServerIdentity: (_name, certificate) => checkServerIdentity(site.host, certificate),
  })
}

function failureOf(error: unknown): SiteAnswer {
  const code = error instanceof Error && 'code' in error ? String(error.code) : 'EPROTO'
  return certificateAlert.test(code) ? { kind: 'needs-certificate' } : { kind: 'failed', code }
}

async function get(
  site: Extract<ProbedSite, { path: string }>,
  socket: Socket,
): Promise<SiteAnswer> {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    const options = {
      createConnection: () => socket,
      host: site.host,
      port: site.port,
      defaultPort: site.kind === 'https' ? 443 : 80,
      path: site.path.replaceAll(/[^!-~]+/g, encodeURIComponent),
      // Login servers redirect only clients that take HTML.
      headers: { accept: 'text/html,*/*', 'user-agent': probeUserAgent },
    }
    request(options, resolve).on('error', reject).end()
  })

  const { statusCode: status = 0, headers } = response
  if (headers['proxy-status']?.includes('error=destination_not_found')) return { kind: 'no-route' }
  const mayLackRoute = status === 404 && Number(headers['content-length']) <= maxNoRouteBytes
  const body = mayLackRoute ? await text(response) : ''
  if (body === traefikNoRouteBody) return { kind: 'no-route' }
  return { kind: 'response', status, ...(headers.location && { location: headers.location }) }
}

const hold = (socket: Socket): Promise<SiteAnswer> =>
  new Promise((resolve) => {
    socket.setTimeout(holdMs, () => resolve({ kind: 'open' }))
    socket.once('data', () => resolve({ kind: 'open' }))
    socket.once('close', () => {
      const failure = failureOf(socket.errored)
      resolve(failure.kind === 'failed' ? { kind: 'closed' } : failure)
    })
  })
