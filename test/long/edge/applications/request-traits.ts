// The traits from which the comparison generates its requests. docs/reference/compatibility.md uses their names.
import type { Random } from '#mesh/base/random.ts'
import type { TextFields } from '#ingress/http/message/message.ts'
import { pick } from '#test/support/fuzz-mutations.ts'

/** A part of a request. All text has one character for each byte. */
export interface RequestTrait {
  readonly method?: string
  readonly path?: string
  readonly query?: string
  readonly fields?: TextFields
  /** `chunked` means a body without a length in HTTP/2 too. */
  readonly body?: { readonly bytes: number; readonly isChunked?: true; readonly hasTrailer?: true }
  /** HTTP/2 cannot express it, or Node's client refuses to. */
  readonly isHttp1Only?: true
}

type Traits = Readonly<Record<string, RequestTrait>>

const named = (kind: string, values: readonly string[], make: (value: string) => RequestTrait) =>
  Object.fromEntries(values.map((value) => [`${kind} ${value}`, make(value)]))
const field = (...lines: string[]): RequestTrait => ({
  fields: lines.map((line) => [line.split(':', 1).join(), line.replace(/^[^:]*: ?/, '')]),
})
const http1 = (trait: RequestTrait): RequestTrait => ({ ...trait, isHttp1Only: true })

const methods: Traits = {
  ...named(
    'method',
    ['HEAD', 'POST', 'PUT', 'PATCH', 'DELETE', 'OPTIONS', 'PROPFIND'],
    (method) => ({ method }),
  ),
  'method in lower case': http1({ method: 'get' }),
  'body of 0 bytes': { method: 'POST', body: { bytes: 0 } },
  'body of 0 bytes with DELETE': { method: 'DELETE', body: { bytes: 0 } },
  'body of 5 bytes': { method: 'PUT', body: { bytes: 5 } },
  'body of 300 KB': { method: 'POST', body: { bytes: 300_000 } },
  'body with GET': { body: { bytes: 5 } },
  'body in chunks': { method: 'POST', body: { bytes: 5, isChunked: true } },
  'body in chunks of 300 KB': { method: 'PUT', body: { bytes: 300_000, isChunked: true } },
  // Traefik drops it. See `test/findings/traefik-drops-request-trailers.sh`.
  'body with a trailer': {
    ...field('Trailer: X-Sum'),
    method: 'POST',
    body: { bytes: 5, isChunked: true, hasTrailer: true },
  },
  'body after Expect': { ...field('Expect: 100-continue'), method: 'POST', body: { bytes: 5 } },
}

/** Paths whose segments change unless `sanitizePath` is off. */
export const unsanitisedPaths: Traits = named(
  'path',
  ['/b/a//c', '//b', '/b/./c/.', '/b/a/../c', '/b/%2e%2E/c//', '/b//%7e%2f%c3%a4'],
  (path) => ({ path }),
)

const paths: Traits = {
  ...unsanitisedPaths,
  ...named('path', ['/a%2Fb', '/%20%25%3F', "/a;b=c/@:,!*'()", '/a{b}"^', '/a%zz'], (path) => ({
    path,
  })),
  'path with raw UTF-8': { path: '/\xc3\xa4' },
  'path with #': { path: '/a#b' },
}

const queries: Traits = {
  ...named(
    'query',
    ['?', '?b=1&a=2&a', '?a=%zz&b=%', '?a=[{"b":^}]\\<>', '?a=+%20/../?', '?a=1;b=2', '?a=1#b'],
    (query) => ({ query }),
  ),
  'query with raw UTF-8': { query: '?q=\xc3\xa4\xe2\x82\xac' },
  'query with raw Latin-1': { query: '?q=\xe4\xff' },
}

const fields: Traits = {
  'names in lower case': field('authorization: Bearer a', 'x-api-key: 1', 'content-md5: a'),
  'names in mixed case': field('SOAPAction: a', 'X-CSRF-TOKEN: 1', 'DNT: 1', 'x-1a.b-c: 1'),
  'names with underscores': field('api_key: 1', 'X_Api-token: 1'),
  'a repeated field': field('X-A: 1', 'X-B: 2', 'X-A: 3'),
  'unusual values': field(
    'X-Empty:',
    'X-Text: \xc3\xa4\xff',
    'X-Tab: a\tb',
    `X-Long: ${'a'.repeat(6000)}`,
  ),
  'two cookies': field('Cookie: a=1', 'Cookie: b=2'),
  'no Accept-Encoding': field('Accept-Encoding:'),
  'Accept-Encoding': field('Accept-Encoding: gzip'),
  'a range': field('Range: bytes=5-9'),
  'a condition': field('If-None-Match: *'),
  TE: field('TE: trailers'),
  'hop-by-hop fields': http1(
    field('Connection: x-hop', 'X-Hop: 1', 'Keep-Alive: 5', 'Proxy-Connection: a'),
  ),
  'Proxy-Authorization': field('Proxy-Authorization: Basic a'),
  'usual forwarded fields': field(
    'X-Forwarded-For: 192.0.2.1',
    'X-Real-IP: a',
    'X-Forwarded-Proto: a',
    'Via: 1.1 a',
  ),
  'other forwarded fields': field(
    'Forwarded: for=a',
    'X-Forwarded-User: a',
    'X-Original-Forwarded-For: a',
  ),
  'imitated fields': field('X_Forwarded_For: a', 'Content_Length: 1'),
  'X-Request-Id': field('X-Request-Id: a'),
  Proxy: field('Proxy: http://a.test'),
  'Max-Forwards': { ...field('Max-Forwards: 3'), method: 'OPTIONS' },
  'a folded field': http1(field('X-A: a\r\n b')),
}

const replies: Traits = named(
  'reply',
  [
    'names',
    'reason',
    'redirect',
    'empty',
    'not modified',
    'stream',
    'large',
    'early hints',
    'trailers',
    'unannounced trailers',
  ],
  (reply) => field(`X-Reply: ${reply}`),
)

const groups = [methods, paths, queries, fields, fields, replies]

/** By name. */
export const traits: Traits = {
  plain: {},
  ...Object.fromEntries(groups.flatMap((group) => Object.entries(group))),
  WebSocket: http1(
    field(
      'connection: Upgrade',
      'upgrade: websocket',
      'sec-websocket-key: a',
      'SEC-WEBSOCKET-VERSION: 13',
    ),
  ),
}

/** Returns the names of a request's traits: for most groups, one of each. */
export function combineTraits(random: Random): string[] {
  const chosen = groups.filter(() => random.below(4) > 0)
  return [...new Set(chosen.map((group) => pick(Object.keys(group), random)))]
}
