// The lines of the edge's access log file, in the `common` and `json` formats of Traefik 3. The rules
// of fail2ban and CrowdSec read them, so no byte of a client may end a field or a line.
import QuickLRU from 'quick-lru'
import { formatHostPort } from '#mesh/base/host-port.ts'
import type { AccessLogFormat } from '#model/edge/route-model.ts'
import type { ClientTls } from '#platform/io/byte-stream.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import { subjectOf } from '../tls/tls-codec.ts'
import { ascii } from '../http/message/char-classes.ts'
import type { DownstreamPeer } from '../http/message/forwarding.ts'
import { indexOfField, type RequestHead } from '../http/message/message.ts'

/** What is copied from a request's head. Its texts have one character for each byte. */
export interface CapturedRequest {
  readonly format: AccessLogFormat
  readonly peer: DownstreamPeer
  readonly entryPoint: string
  readonly method: string
  readonly target: string
  readonly protocol: string
  readonly authority: string
  readonly referer: string
  readonly userAgent: string
}

/** What is known when a request has ended. */
export interface FinishedRequest {
  /** The request's sequence number, which each worker thread counts for itself. */
  readonly number: number
  /** Its id on an error page and in a tap, and the reason that a tap gives. Only `json` has them. */
  readonly id: string
  readonly reason: string
  /** The peer's address, or the one that a trusted proxy has stated. */
  readonly client: string
  readonly user: string
  readonly startedAtMs: number
  readonly durationMs: number
  /** The part of the duration before the request was forwarded. */
  readonly overheadMs: number
  /** The part of the overhead in which the request has waited for a task. */
  readonly waitMs: number
  /** The response's status, or 499 if the client has left before the response. */
  readonly status: number
  readonly bytesIn: number
  readonly bytesOut: number
  readonly retries: number
  readonly route: string | null
  readonly upstreamKey: string | null
  readonly scheme: string
  /** The last task or server that has received the request. */
  readonly endpoint: Endpoint | null
}

/** The most bytes that a line keeps of each kind of text. Longer texts are cut. */
const maxBytes = { method: 32, target: 4096, field: 512, user: 128 }
const refererName = ascii('referer')
const userAgentName = ascii('user-agent')

/** Copies the parts of a head that a line has. */
export function captureRequest(
  format: AccessLogFormat,
  head: RequestHead,
  peer: DownstreamPeer,
  entryPoint: string,
): CapturedRequest {
  const { fields } = head
  const { buffer, byteOffset, length } = fields.bytes
  const bytes = Buffer.from(buffer, byteOffset, length)
  const text = (from: number, to: number, max: number): string =>
    bytes.toString('latin1', from, Math.min(to, from + max))
  const valueOf = (name: Uint8Array): string => {
    const index = indexOfField(fields, name)
    return index < 0 ? '' : text(fields.valueFrom(index), fields.valueTo(index), maxBytes.field)
  }
  return {
    format,
    peer,
    entryPoint,
    method: text(head.methodFrom, head.methodTo, maxBytes.method),
    target: text(head.targetFrom, head.targetTo, maxBytes.target),
    protocol: peer.isHttp2 ? 'HTTP/2.0' : `HTTP/1.${head.minorVersion}`,
    authority: format === 'json' ? text(head.hostFrom, head.hostTo, maxBytes.field) : '',
    referer: valueOf(refererName),
    userAgent: valueOf(userAgentName),
  }
}

/**
 * Copies a request line that Traefik takes and logs, but the parser refuses: one with CONNECT, with a
 * method in lower case, or with an absolute target. The target loses its user and password.
 *
 * @returns Null for any other line, and for a trusted proxy, which would be banned for its client.
 */
export function captureRefusedLine(
  format: AccessLogFormat,
  startLine: string,
  peer: DownstreamPeer,
  entryPoint: string,
): CapturedRequest | null {
  const [, method = '', target = '', protocol = ''] =
    /^([\w-]{1,32}) ([^ ]+) (HTTP\/1\.[01])$/.exec(startLine) ?? []
  const isLogged = /^CONNECT$|[a-z]/.test(method) || /^https?:\/\//i.test(target)
  if (!isLogged || peer.isTrusted) return null
  const shown = target.replace(/^(\w+:\/\/)?[^/]*@/, '$1').slice(0, maxBytes.target)
  const unread = { authority: '', referer: '', userAgent: '' }
  return { format, peer, entryPoint, method, target: shown, protocol, ...unread }
}

/** Returns the line of a request, with its line break. */
export const formatLine = (request: CapturedRequest, end: FinishedRequest): string =>
  request.format === 'json' ? formatJson(request, end) : formatCommon(request, end)

function formatCommon(request: CapturedRequest, end: FinishedRequest): string {
  const { method, target, protocol, referer, userAgent } = request
  const user = end.user === '' ? '-' : escapeUser(end.user)
  const server = end.endpoint === null ? '-' : `${end.scheme}://${addressOf(end.endpoint)}`
  const router = end.route === null ? '-' : traefikName(end.route)
  return (
    `${end.client} - ${user} [${secondOf(end.startedAtMs).common}] "${method} ${escapeBytes(target)} ${protocol}" ` +
    `${end.status} ${end.bytesOut} "${escapeBytes(referer)}" "${escapeBytes(userAgent)}" ` +
    `${end.number} "${router}" "${server}" ${Math.floor(end.durationMs)}ms\n`
  )
}

/**
 * Formats a line in Traefik's `json` format. The keys are in Traefik's order, which is that of
 * their bytes. `JSON.stringify` omits undefined values.
 */
function formatJson(request: CapturedRequest, end: FinishedRequest): string {
  const { peer, authority } = request
  const { endpoint, upstreamKey, status } = end
  const [, host = authority, port = '-'] =
    /^\[?((?<=\[)[^\]]*|[^:]*)\]?(?::(\d+))?/.exec(authority) ?? []
  const duration = Math.round(end.durationMs * 1e6)
  const overhead = Math.round(end.overheadMs * 1e6)
  const millis = String(Math.floor(end.startedAtMs) % 1000).padStart(3, '0')
  const startedAt = `${secondOf(end.startedAtMs).iso}.${millis}Z`
  const address = endpoint === null ? undefined : addressOf(endpoint)

  const line = JSON.stringify({
    ClientAddr: formatHostPort({ host: peer.address, port: peer.port }),
    ClientHost: end.client,
    ClientPort: String(peer.port),
    ClientUsername: end.user.slice(0, maxBytes.user) || '-',
    DownstreamContentSize: end.bytesOut,
    DownstreamStatus: status,
    Duration: duration,
    OriginContentSize: endpoint === null ? 0 : end.bytesOut,
    OriginDuration: duration - overhead,
    OriginStatus: upstreamKey === null ? 0 : status,
    Overhead: overhead,
    // Traefik has no such key.
    Reason: end.reason || undefined,
    RequestAddr: authority,
    RequestContentSize: end.bytesIn,
    RequestCount: end.number,
    RequestHost: host,
    RequestMethod: request.method,
    RequestPath: decodeUtf8(request.target),
    RequestPort: port,
    RequestProtocol: request.protocol,
    RequestScheme: peer.isTls ? 'https' : 'http',
    RetryAttempts: end.retries,
    RouterName: end.route === null ? undefined : traefikName(end.route),
    ServiceAddr: address,
    ServiceName: upstreamKey === null ? undefined : traefikName(upstreamKey),
    ServiceURL: address && `${end.scheme}://${address}`,
    StartLocal: startedAt,
    StartUTC: startedAt,
    TLSCipher: peer.tls?.cipher,
    TLSClientSubject:
      peer.tls?.certificates[0] && subjects.getOrInsertComputed(peer.tls, subjectOfClient),
    TLSVersion: peer.tls?.version.replace('TLSv', ''),
    // Traefik has no such key.
    WaitDuration: end.waitMs > 0 ? Math.round(end.waitMs * 1e6) : undefined,
    entryPointName: request.entryPoint,
    level: 'info',
    msg: '',
    request_Referer: decodeUtf8(request.referer) || undefined,
    'request_User-Agent': decodeUtf8(request.userAgent) || undefined,
    'request_X-Request-Id': end.id,
    time: `${secondOf(end.startedAtMs + end.durationMs).iso}Z`,
  })
  return `${line}\n`
}

const hexOf = (char: string): string =>
  char.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')

/**
 * Escapes quotes, backslashes and unprintable bytes as `\xHH`, as nginx does. An empty text becomes
 * `-`.
 */
const escapeBytes = (text: string): string =>
  text.replaceAll(/[^ !#-[\]-~]/g, (char) => `\\x${hexOf(char)}`) || '-'

/**
 * Shortens and percent-encodes a user name. The name is not in quotes, so it must not hold a space
 * either.
 */
const escapeUser = (user: string): string =>
  Buffer.from(user)
    .toString('latin1', 0, maxBytes.user)
    .replaceAll(/[^\w.@+-]/g, (char) => `%${hexOf(char)}`)

const decodeUtf8 = (text: string): string =>
  /[\u0080-\u00ff]/.test(text) ? Buffer.from(text, 'latin1').toString() : text

const traefikNames = new QuickLRU<string, string>({ maxSize: 1024 })

/** Returns a route's name or an upstream's key as `NAME@PROVIDER`, with only the characters that CrowdSec's parser takes. */
function traefikName(name: string): string {
  const known = traefikNames.get(name)
  if (known !== undefined) return known
  const provider = /@(file|mesh|docker)(?=@|$)/.exec(name)?.[1] ?? 'swarm'
  const own = name.replace(/^http\//, '').replace(`@${provider}`, '')
  const result = `${own.replaceAll(/[^\w.-]/g, '-')}@${provider}`
  traefikNames.set(name, result)
  return result
}

/**
 * Returns the `host:port` that the log shows for an endpoint. Only its own node knows the address
 * of a task, so the task's id stands for it.
 */
const addressOf = ({ task, server, targetPort }: Endpoint): string =>
  formatHostPort({ host: server?.host.replaceAll('_', '-') ?? task, port: targetPort })

let lastSecond = { number: Number.NaN, common: '', iso: '' }

/** Returns a time as `29/Dec/2026:10:50:23 +0000` and as `2026-12-29T10:50:23`. */
function secondOf(atMs: number): typeof lastSecond {
  const number = Math.floor(atMs / 1000)
  if (number !== lastSecond.number) {
    const date = new Date(atMs)
    const [, day, month, year, time] = date.toUTCString().split(' ')
    const iso = date.toISOString().slice(0, 19)
    lastSecond = { number, common: `${day}/${month}/${year}:${time} +0000`, iso }
  }
  return lastSecond
}

const subjects = new WeakMap<ClientTls, string>()
const subjectOfClient = ({ certificates: [leaf] }: ClientTls): string =>
  subjectOf(leaf).slice(0, maxBytes.field)
