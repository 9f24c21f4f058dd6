// The clients of one proxy. Each offers one cipher and one key share, so that both proxies do the
// same cryptography.
import assert from 'node:assert/strict'
import { on, once } from 'node:events'
import * as http2 from 'node:http2'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { connect, createSecureContext, type ConnectionOptions, type TLSSocket } from 'node:tls'
import { eventually } from '#test/support/eventually.ts'
import { browserFields, cipher, loadAsBrowser } from '../edge/edge-load.ts'
import { verifyWork, type TrafficRequest, type TrafficResponse } from './responses.ts'
import type { SiteContent } from './site.ts'
import { hostOf, httpsPort, type TrafficProxy } from './traffic-proxies.ts'

const keyShare = (ecdhCurve: string): ConnectionOptions => ({
  secureContext: createSecureContext({ ecdhCurve, ciphers: cipher }),
})
const classicKeyShare = keyShare('X25519')
/** The post-quantum key share of current browsers. */
export const hybridKeyShare: ConnectionOptions = keyShare('X25519MLKEM768')

/** Chrome's flow-control windows. */
const windowBytes = { stream: 6 << 20, connection: 15 << 20 }
const timeoutMs = 60_000
/** The interval is long, because the proxy pays for a handshake at each attempt. */
const retryMs = 100

export const smallRequest: TrafficRequest = { site: 'www', file: 'small' }
const smallRequestHead = [
  'GET /small HTTP/1.1',
  `host: ${hostOf('www')}`,
  ...Object.entries(browserFields).map(([name, value]) => `${name}: ${value}`),
  '\r\n',
].join('\r\n')

export class TrafficClient {
  readonly proxy: TrafficProxy
  readonly content: SiteContent
  readonly #workPercent: number

  constructor(proxy: TrafficProxy, content: SiteContent, workPercent: number) {
    this.proxy = proxy
    this.content = content
    this.#workPercent = workPercent
  }

  /** Applies `--work` to a number of requests or connections. */
  scaled(count: number): number {
    return Math.max(4, Math.ceil((count * this.#workPercent) / 100))
  }

  /** Opens a TLS connection, by default for HTTP/1.1. */
  dial(site: string, options?: ConnectionOptions): TLSSocket {
    const socket = connect({
      host: this.proxy.host,
      port: httpsPort,
      servername: hostOf(site),
      rejectUnauthorized: false,
      ALPNProtocols: ['http/1.1'],
      ...classicKeyShare,
      ...options,
    })
    return socket.setNoDelay()
  }

  /** Requests the small file over HTTP/1.1. It has no parser, so that it adds little to a latency. */
  async getSmall(socket: TLSSocket): Promise<void> {
    const body = this.content.files.small.toString()
    socket.write(smallRequestHead)

    let received = ''
    for await (const chunk of on(socket, 'data', { close: ['close'] })) {
      received += String(chunk)
      assert.match(received, /^HTTP\/1.1 200/)
      if (received.endsWith(body)) return
    }
    throw new Error('the proxy closed the connection before the end of the response')
  }

  /** Opens an HTTP/2 connection. */
  async openSession(site: string, options?: ConnectionOptions): Promise<http2.ClientHttp2Session> {
    const session = http2.connect(`https://${hostOf(site)}`, {
      settings: { initialWindowSize: windowBytes.stream },
      createConnection: () => this.dial(site, { ALPNProtocols: ['h2'], ...options }),
    })
    // The streams report the errors.
    session.on('error', () => {})
    await once(session, 'connect')
    session.setLocalWindowSize(windowBytes.connection)
    return session
  }

  /** Runs `use` on a new HTTP/2 connection, and closes that. */
  async withSession<T>(
    site: string,
    use: (session: http2.ClientHttp2Session) => Promise<T>,
    options?: ConnectionOptions,
  ): Promise<T> {
    const session = await this.openSession(site, options)
    try {
      const result = await use(session)
      await new Promise<void>((resolve) => session.close(resolve))
      return result
    } finally {
      session.destroy()
    }
  }

  /** Sends a request, and verifies the response. */
  async fetch(session: http2.ClientHttp2Session, request: TrafficRequest): Promise<void> {
    verifyWork(request, this.#expectedBody(request), [await this.#send(session, request)])
  }

  /** Verifies three consecutive responses, so that a cached response is among them. */
  verify(request: TrafficRequest): Promise<void> {
    return this.withSession(request.site, async (session) => {
      const responses: TrafficResponse[] = []
      while (responses.length < 3) responses.push(await this.#send(session, request))
      verifyWork(request, this.#expectedBody(request), responses)
    })
  }

  /** Waits until a site answers with status 200. */
  waitForSite(site: string): Promise<void> {
    const attempt = async (session: http2.ClientHttp2Session): Promise<void> => {
      const { headers } = await this.#send(session, { ...smallRequest, site })
      assert.equal(headers[':status'], 200)
    }
    return eventually(() => this.withSession(site, attempt), timeoutMs, retryMs)
  }

  /**
   * Sends `count` requests with h2load, and returns the mean size of a response's body.
   *
   * @throws Error if a request fails, or if the size is wrong on a route without compression.
   */
  async load(request: TrafficRequest, count: number, flags: string): Promise<number> {
    const { site, file, fields, isUpload } = request
    const upload = isUpload ? [`--data=${join(this.content.folder, file)}`] : []
    const args = [`-n${count}`, ...flags.split(' '), ...upload, `https://${hostOf(site)}/${file}`]
    const report = await loadAsBrowser(`${this.proxy.host}:${httpsPort}`, args, fields)
    assert.ok(report.includes(` ${count} succeeded`) && report.includes(` ${count} 2xx`), report)

    const bodyBytes = Number(/\((\d+)\) data/.exec(report)?.[1]) / count
    if (site !== 'compress') assert.equal(bodyBytes, this.#expectedBody(request).length)
    return bodyBytes
  }

  async #send(
    session: http2.ClientHttp2Session,
    { file, fields, isUpload }: TrafficRequest,
  ): Promise<TrafficResponse> {
    const target = { ':method': isUpload ? 'POST' : 'GET', ':path': `/${file}` }
    const stream = session.request({ ...target, ...browserFields, ...fields })
    if (isUpload) stream.end(this.content.files[file])

    const headers: http2.IncomingHttpHeaders = {}
    stream.once('response', (received) => Object.assign(headers, received))
    stream.once('trailers', (received) => Object.assign(headers, received))
    const body = await buffer(stream)
    return { headers, body }
  }

  #expectedBody({ site, file, isUpload }: TrafficRequest): Buffer {
    const body = this.content.files[file]
    return isUpload && site !== 'grpc' ? Buffer.from(String(body.length)) : body
  }
}
