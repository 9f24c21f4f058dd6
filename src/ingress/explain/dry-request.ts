// A request that is only explained, in the forms that the ingress has for a real request.
import { isIP } from 'node:net'
import { canonicalIp, isInRanges } from '#mesh/base/ip-address.ts'
import { outsideClient, type RouteQuestion } from '#model/responses/route-explanation.ts'
import type { Scheme } from '#platform/io/byte-stream.ts'
import type { ListenerOptions } from '#wire/tables/route-table.ts'
import type { ConnectionFacts } from '../entry-point/connection-routes.ts'
import { RequestParser } from '../http/h1/request-parser.ts'
import { ascii } from '../http/message/char-classes.ts'
import { EdgeRequest } from '../http/message/edge-request.ts'
import {
  describePeer,
  resolveClientAddress,
  type DownstreamPeer,
} from '../http/message/forwarding.ts'
import { invalidHeadReplies, type DirectResponse } from '../http/message/local-reply.ts'
import type { RequestHead } from '../http/message/message.ts'
import { parseRanges } from '../middleware/ip-allow-list.ts'
import { edgeReplies } from '../router/edge-router.ts'

/** What a client would send. */
export interface DryRequest {
  readonly scheme: Scheme
  readonly port: number
  /** The host of the URL, in lower case. */
  readonly hostname: string
  readonly facts: ConnectionFacts
  /** The request head in HTTP/1.1. */
  readonly bytes: Uint8Array
}

/** A request as the router gets it. */
export interface LoadedRequest {
  readonly head: RequestHead
  readonly request: EdgeRequest
  readonly peer: DownstreamPeer
}

/** Captures the origin and the target. `URL` would remove the dot segments that a client can send. */
const urlPattern = /^(https?:\/\/[^/?#@\\\s]+)([/?][^#]*)?(?:#.*)?$/i
const tokenPattern = /^[\w!#$%&'*+.^`|~-]+$/

/** Returns the request that a question describes, or a problem. No problem quotes the question, which may hold a password. */
export function parseQuestion(question: RouteQuestion): DryRequest | string {
  const { Method: method = 'GET', Headers: fields = [], Client: client = outsideClient } = question
  const [, origin = '', rest = ''] = urlPattern.exec(question.URL) ?? []
  const url = URL.parse(origin)
  const clientHost = canonicalIp(client)
  if (url === null) return 'the URL must have the form http[s]://HOST[:PORT][/PATH]'
  if (clientHost === null) return 'the client must be an IP address'
  if (!tokenPattern.test(method)) return 'the method must be one word'
  if (fields.some(([name, value]) => !tokenPattern.test(name) || /[\r\n]/.test(value))) {
    return 'a header field must have one word as its name, and one line as its value'
  }

  const target = rest.toWellFormed().replaceAll(/[^!-~]+/g, encodeURIComponent)
  const hasHost = fields.some(([name]) => name.toLowerCase() === 'host')
  const lines = [
    `${method} ${target.startsWith('/') ? '' : '/'}${target} HTTP/1.1`,
    ...(hasHost ? [] : [`Host: ${url.host}`]),
    ...fields.map(([name, value]) => `${name}: ${value}`),
  ]

  const { hostname } = url
  const isTls = url.protocol === 'https:'
  // An address is never a server name (RFC 6066 §3).
  const isName = isIP(hostname) === 0 && !hostname.startsWith('[')
  const serverName = isTls && isName ? hostname.replace(/\.$/, '') : ''
  return {
    scheme: isTls ? 'https' : 'http',
    port: Number(url.port || (isTls ? 443 : 80)),
    hostname,
    facts: { clientHost, serverName, protocols: isTls ? ['h2', 'http/1.1'] : [] },
    bytes: new TextEncoder().encode(`${lines.join('\r\n')}\r\n\r\n`),
  }
}

/** Describes the client of a request, after a handshake that has met the TLS options with this id. */
export function peerOf(
  { scheme, port, hostname, facts }: DryRequest,
  { trust }: ListenerOptions,
  optionsId: string,
): DownstreamPeer {
  const tls = { ...facts, optionsId, version: '', cipher: '', certificates: [] }
  const connection = {
    remoteAddress: { host: facts.clientHost, port: 0 },
    localAddress: { host: hostname, port },
    scheme,
    ...(scheme === 'https' && { tls }),
  }
  const proxies = parseRanges(trust)
  return describePeer(connection, { has: (address) => isInRanges(address, proxies) })
}

/** Parses and normalises a request, or returns the response to an invalid request. */
export function loadRequest(
  { bytes, scheme }: DryRequest,
  { maxHeadBytes }: ListenerOptions,
  peer: DownstreamPeer,
): LoadedRequest | DirectResponse {
  const head = new RequestParser()
  head.begin(maxHeadBytes, scheme)
  head.parse(bytes, 0, bytes.length)
  if (head.errorStatus !== 0) return invalidHeadReplies[head.errorStatus]

  const request = new EdgeRequest()
  request.clientAddress = resolveClientAddress(head.fields, peer)
  const forwarding = { peer, via: ascii(''), requestIdPrefix: ascii(''), requestNumber: 0 }
  return request.load(head, forwarding) ? { head, request, peer } : edgeReplies.malformedPath
}
