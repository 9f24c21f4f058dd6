// Sends a request to a proxy, and describes what the client and the application saw.
import { createHash } from 'node:crypto'
import { request as httpRequest, type IncomingMessage } from 'node:http'
import { connect as connectHttp2, type ClientHttp2Session } from 'node:http2'
import { connect } from 'node:net'
import { Duplex } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { after } from 'node:test'
import { gunzipSync } from 'node:zlib'
import type { TextFields } from '#ingress/http/message/message.ts'
import type { ProxyAddress } from '#test/src/model/edge/probe.ts'
import type { RequestTrait } from './request-traits.ts'

/** HTTP/1.1 is sent in cleartext, and HTTP/2 over TLS. */
export type Protocol = 'HTTP/1.1' | 'HTTP/2'

/**
 * By keys such as `client status`, `client etag` or `task target`. The value of a field includes its
 * name as it was spelled.
 */
export type Observation = Record<string, string>

interface SentRequest extends Pick<RequestTrait, 'body'> {
  readonly host: string
  readonly method: string
  readonly target: string
  readonly fields: TextFields
}

interface ReceivedResponse {
  readonly status: number
  readonly reason?: string | undefined
  readonly interim: readonly number[]
  /** Names and values in turn. */
  readonly fields: readonly string[]
  readonly trailers: readonly string[]
  readonly body: Buffer
}

const timeoutMs = 20_000
const maxHeaderSize = 1024 * 1024

/** Later traits override earlier ones. A response that is cut off has only the status `broken`. */
export async function observe(
  proxy: ProxyAddress,
  protocol: Protocol,
  host: string,
  traits: readonly RequestTrait[],
): Promise<Observation> {
  const merged = Object.assign({}, ...traits) as RequestTrait
  const { method = 'GET', path = '/', query = '', body } = merged
  const given = traits.flatMap(({ fields = [] }) => fields)
  const encoding = given.findLast(([name]) => name === 'Accept-Encoding')?.[1] ?? 'identity'
  const fields = given.filter(([name]) => name !== 'Accept-Encoding')
  if (encoding !== '') fields.push(['Accept-Encoding', encoding])
  if (body && !body.isChunked) fields.push(['Content-Length', String(body.bytes)])
  const request = { host, method, target: path + query, fields, ...(body && { body }) }
  const send = protocol === 'HTTP/2' ? sendHttp2 : sendHttp1
  const response = await send(proxy, request).catch(() => null)
  return response === null ? { 'client status': 'broken' } : describe(response)
}

/** It writes the bytes itself, because Node's client would correct them. Node parses the response. */
function sendHttp1(proxy: ProxyAddress, request: SentRequest): Promise<ReceivedResponse> {
  const { host, method, target, fields, body } = request
  const lines = [
    `${method} ${target} HTTP/1.1`,
    `Host: ${host}`,
    ...fields.map((pair) => pair.join(': ')),
  ]
  let content = 'b'.repeat(body?.bytes ?? 0)
  if (body?.isChunked) {
    lines.push('Transfer-Encoding: chunked')
    const trailer = body.hasTrailer ? 'x-sum: 1\r\n' : ''
    content = `${body.bytes.toString(16)}\r\n${content}\r\n0\r\n${trailer}\r\n`
  }
  const socket = connect(proxy.web, proxy.host).setTimeout(timeoutMs, () => socket.destroy())
  socket.write([...lines, '', content].join('\r\n'), 'latin1')
  const input = new Duplex({ read() {}, write: (_bytes, _encoding, done) => done() })
  socket.on('data', (bytes) => input.push(bytes)).on('error', () => {})
  socket.on('close', (hadError) =>
    hadError ? input.destroy(new Error('reset')) : input.push(null),
  )
  return new Promise<ReceivedResponse>((resolve, reject) => {
    const interim: number[] = []
    const finish = (response: IncomingMessage, body: Buffer): void => {
      const { statusCode: status = 0, statusMessage: reason, rawHeaders, rawTrailers } = response
      resolve({ status, reason, interim, fields: rawHeaders, trailers: rawTrailers, body })
    }
    httpRequest({ method, maxHeaderSize, createConnection: () => input })
      .on('information', ({ statusCode }) => interim.push(statusCode))
      .on('upgrade', (response) => finish(response, Buffer.alloc(0)))
      .on(
        'response',
        (response) => void buffer(response).then((all) => finish(response, all), reject),
      )
      .on('error', reject)
      .end()
  }).finally(() => socket.destroy())
}

const sessions = new Map<string, ClientHttp2Session>()
after(() => sessions.forEach((session) => session.destroy()))

function sessionTo({ host, websecure }: ProxyAddress, servername: string): ClientHttp2Session {
  const key = `${websecure} ${servername}`
  return sessions.getOrInsertComputed(key, () => {
    const options = { servername, rejectUnauthorized: false, maxHeaderListPairs: 1000 }
    return connectHttp2(`https://${host}:${websecure}`, options)
      .on('error', () => {})
      .on('close', () => sessions.delete(key))
  })
}

function sendHttp2(proxy: ProxyAddress, request: SentRequest): Promise<ReceivedResponse> {
  const { host, method, target, fields, body } = request
  const head = [':method', method, ':scheme', 'https', ':authority', host, ':path', target]
  const options = { endStream: body === undefined, waitForTrailers: body?.hasTrailer === true }
  const stream = sessionTo(proxy, host).request([...head, ...fields.flat()], options)
  stream.setTimeout(timeoutMs, () => stream.destroy())
  stream.on('wantTrailers', () => stream.sendTrailers({ 'x-sum': '1' }))
  if (body !== undefined) stream.end('b'.repeat(body.bytes))
  const response = { status: 0, interim: [] as number[], fields: [''], trailers: [] as string[] }
  const parts: Buffer[] = []
  return new Promise((resolve, reject) => {
    stream.on('headers', (interim) => response.interim.push(Number(interim[':status'])))
    stream.on('response', (headers, _flags, raw: string[]) => {
      response.status = Number(headers[':status'])
      response.fields = raw.slice(2)
    })
    stream.on('trailers', (_headers, _flags, raw: string[]) => (response.trailers = raw))
    stream.on('data', (bytes: Buffer) => parts.push(bytes)).on('error', reject)
    stream.on('end', () => {
      if (response.status === 0 || stream.rstCode) return reject(new Error('reset'))
      resolve({ ...response, body: Buffer.concat(parts) })
      stream.close()
    })
    stream.on('close', () => reject(new Error('closed')))
  })
}

const shorten = (text: string): string =>
  text.length < 200 ? text : `${text.length} bytes ${createHash('sha1').update(text).digest('hex')}`

/** These differ between any two requests, so only their presence and their names count. */
const varying = /^(date: |x-request-id: (?=[\da-f]{16}-)).*/i

function describe(response: ReceivedResponse): Observation {
  const { status, reason, interim, fields, trailers, body } = response
  const seen: Observation = { 'client status': String(status) }
  const add = (key: string, value: string): void => {
    const text = shorten(value.replace(varying, '$1…'))
    seen[key] = seen[key] === undefined ? text : `${seen[key]}, ${text}`
  }
  const addFields = (prefix: string, raw: readonly string[]): void => {
    for (let at = 0; at < raw.length; at += 2) {
      add(`${prefix}${raw[at]?.toLowerCase()}`, `${raw[at]}: ${raw[at + 1]}`)
    }
  }
  if (reason !== undefined) add('client reason', reason)
  // Whether Traefik sends 100 once or twice depends on timing.
  const others = interim.filter((one) => one !== 100)
  if (others.length > 0) add('client interim', others.join())
  addFields('client ', fields)
  addFields('client trailer-', trailers)
  const isCoded = seen['client content-encoding'] !== undefined && body.length > 0
  const text = (isCoded ? gunzipSync(body) : body).toString('latin1')
  if (!text.startsWith('method ')) {
    add('client body', text)
    return seen
  }
  // The length of a report follows from its lines.
  seen['client content-length'] &&= seen['client content-length'].replace(/\d+/, '…')
  for (const line of text.split('\n').filter((one) => one !== '')) {
    const [, name = 'filler', colon, value = line] = /^(\S+?)(:?) (.*)/s.exec(line) ?? []
    add(`task ${name.toLowerCase()}`, colon ? line : value)
  }
  return seen
}
