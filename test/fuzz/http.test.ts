import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Random } from '#mesh/base/random.ts'
import { describePeer, type ForwardingInfo } from '#ingress/http/message/forwarding.ts'
import { BodyReader } from '#ingress/http/h1/body-reader.ts'
import { HeadBuffer } from '#ingress/http/h1/head-buffer.ts'
import { encodeRequest } from '#ingress/http/h1/request-encoder.ts'
import { RequestParser } from '#ingress/http/h1/request-parser.ts'
import { encodeResponse } from '#ingress/http/h1/response-encoder.ts'
import { ResponseParser } from '#ingress/http/h1/response-parser.ts'
import { field } from '#ingress/http/message/known-headers.ts'
import type { BodyFormat } from '#ingress/http/message/message.ts'
import type { ByteBuffer } from '#platform/io/byte-buffer.ts'
import { pick } from '../support/fuzz-mutations.ts'
import { chunked, fuzzTest, type FuzzTarget } from '../support/fuzz.ts'
import { Llhttp, withAsciiQuery, type ParseResult, type ParsedMessage } from './llhttp.ts'

/**
 * Differential fuzzing against llhttp. If both parsers accept a message, they must agree on its end
 * and content. Its re-encoded form must be exactly one message to llhttp, with the same body.
 */
const maxHeadBytes = 16 * 1024
const ascii = (text: string): Buffer => Buffer.from(text, 'latin1')
const forwarding: ForwardingInfo = {
  peer: describePeer(
    {
      remoteAddress: { host: '192.0.2.1', port: 40_000 },
      localAddress: { host: '192.0.2.9', port: 80 },
      scheme: 'http',
    },
    new Set(),
  ),
  via: ascii('mesh-svc-80'),
  requestIdPrefix: ascii('id-'),
  requestNumber: 1,
}

interface ForwardedMessage extends ParsedMessage {
  /** The message as the proxy forwards it. */
  forwarded: string
  /** It is an HTTP/1.0 response with Transfer-Encoding. Go and the proxy ignore that, and llhttp does not. */
  readonly ignoresCoding?: boolean
}

interface ProxyResult {
  readonly messages: readonly ForwardedMessage[]
  readonly isRejected: boolean
}

type Head = RequestParser | ResponseParser

/** Parses and re-encodes the input with the proxy's codec, in pieces as a network delivers them. */
function parseWithProxy(head: Head, chunks: readonly Uint8Array[]): ProxyResult {
  const headBuffer = new HeadBuffer()
  const strictness = head instanceof RequestParser ? 'strict' : 'tolerant'
  const data = new BodyReader(strictness)
  const framed = new BodyReader(strictness)
  const messages: ForwardedMessage[] = []
  let message: ForwardedMessage | null = null
  const next = (): void => {
    message = null
    headBuffer.begin(head, maxHeadBytes)
    if (head instanceof RequestParser) head.begin(maxHeadBytes, 'http')
    else head.begin(maxHeadBytes, false)
  }
  next()
  for (const bytes of chunks) {
    let at = 0
    while (at < bytes.length) {
      if (messages.at(-1)?.isLast === true && messages.at(-1)?.isComplete === true) {
        return { messages, isRejected: false }
      }
      if (message === null) {
        const progress = headBuffer.feed(bytes, at, bytes.length)
        if (progress === 'incomplete') break
        if (progress !== 'complete') return { messages, isRejected: true }
        at = headBuffer.endsAt
        message = encodeHead(head)
        messages.push(message)
        data.begin(head.framing, { keepsChunks: false, keepsTrailers: false })
        framed.begin(head.framing, keepAll)
      } else {
        const end = framed.read(bytes, at, bytes.length)
        assert.equal(data.read(bytes, at, bytes.length), end)
        if (end === null) return { messages, isRejected: true }
        message.body += textOf(bytes, data.ranges)
        message.forwarded += textOf(bytes, framed.ranges)
        message.forwarded +=
          framed.trailer === null ? '' : Buffer.from(framed.trailer).toString('latin1')
        at = end
      }
      message.isComplete = framed.isDone
      if (message.isComplete && !message.isLast) next()
    }
  }
  return { messages, isRejected: false }
}

const keepAll: BodyFormat = { keepsChunks: true, keepsTrailers: true }

function encodeHead(head: Head): ForwardedMessage {
  const fields = head.fields
  const line = Buffer.from(fields.bytes).toString(
    'latin1',
    fields.base + fields.startFrom,
    fields.base + fields.startTo,
  )
  const common = { body: '', isComplete: false }
  if (head instanceof RequestParser) {
    const start = line.slice(0, line.lastIndexOf(' '))
    const forwarded = latin1(encodeRequest(head, forwarding))
    return {
      ...common,
      start,
      forwarded,
      isLast: !head.wantsKeepAlive || head.connection.hasUpgrade,
    }
  }
  const forwarded = latin1(
    encodeResponse(head, { keepsChunks: true, capitalisesNames: true }, 60_000),
  )
  const isLast = head.status === 101 || (head.status >= 200 && !head.isKeepAlive)
  const codes = Array.from({ length: fields.fieldCount }, (_, index) => fields.code(index))
  const ignoresCoding = head.minorVersion === 0 && codes.includes(field.transferEncoding)
  return { ...common, start: String(head.status), forwarded, isLast, ignoresCoding }
}

const latin1 = ({ bytes, length }: ByteBuffer): string => textOf(bytes, [0, length])

function textOf(bytes: Uint8Array, ranges: readonly number[]): string {
  let text = ''
  for (let at = 0; at < ranges.length; at += 2) {
    text += Buffer.from(bytes.subarray(ranges[at], ranges[at + 1])).toString('latin1')
  }
  return text
}

/** Asserts that the parsers agree, up to the first message that one of them rejects. */
function compare(proxy: ProxyResult, reference: ParseResult): void {
  for (let at = 0; ; at++) {
    const actual = proxy.messages[at]
    const expected = reference.messages[at]
    if (actual?.ignoresCoding === true) return
    const isActualComplete = actual?.isComplete === true
    const isExpectedComplete = expected?.isComplete === true
    if (isActualComplete !== isExpectedComplete) {
      const isWaiting = isActualComplete ? !reference.isRejected : !proxy.isRejected
      assert.ok(
        !isWaiting,
        `message ${at} is complete only for ${isActualComplete ? 'the proxy' : 'llhttp'}`,
      )
    }
    if (
      actual === undefined ||
      expected === undefined ||
      !isActualComplete ||
      !isExpectedComplete
    ) {
      return
    }
    assert.equal(actual.start, expected.start)
    assert.equal(actual.body, expected.body)
    if (actual.isLast || expected.isLast) return
  }
}

/** Asserts that llhttp reads the forwarded bytes as one message with the same body. */
function checkForwarded(forwarded: ForwardedMessage, llhttp: Llhttp): void {
  if (!forwarded.isComplete) return
  const { messages, isRejected } = llhttp.read(ascii(withAsciiQuery(forwarded.forwarded)))
  assert.equal(
    isRejected,
    false,
    `llhttp rejects the forwarded message: ${JSON.stringify(forwarded.forwarded)}`,
  )
  assert.equal(messages.length, 1, JSON.stringify(forwarded.forwarded))
  assert.equal(messages[0]?.isComplete, true)
  assert.equal(messages[0]?.body, forwarded.body)
}

/**
 * llhttp departs from RFC 9110 §5.5 on some whitespace around values. It gets such a response with
 * spaces for tabs, which must not change what the proxy has read from the original.
 */
function compareResponses(proxy: ProxyResult, bytes: Uint8Array, llhttp: Llhttp): void {
  const text = textOf(bytes, [0, bytes.length])
  if (!/\t *\r?\n/.test(text)) return compare(proxy, llhttp.read(bytes))
  const messages = proxy.messages.map((message) => ({
    ...message,
    start: withSpaces(message.start),
    body: withSpaces(message.body),
  }))
  compare({ ...proxy, messages }, llhttp.read(ascii(withSpaces(text))))
}

const withSpaces = (text: string): string => text.replaceAll('\t', ' ')

const llhttpMethods = /^(?:GET|POST|PUT|DELETE|HEAD|OPTIONS|PATCH|REPORT) /

function target(
  kind: 'request' | 'response',
  messages: readonly string[],
  lines: readonly string[],
): FuzzTarget {
  const llhttp = new Llhttp(kind)
  const head = kind === 'request' ? new RequestParser() : new ResponseParser()
  const starts = messages.map((message) => message.slice(0, message.indexOf('\r\n')))
  const bodies = [
    '',
    'hello',
    '5\r\nhello\r\n0\r\n\r\n',
    '5;a=b\r\nhello\r\n0\r\nA: b\r\n\r\n',
    '0\r\n\r\n',
    'GET / HTTP/1.1\r\nHost: evil\r\n\r\n',
  ]
  const make = (random: Random): Uint8Array => {
    let text = ''
    for (let at = random.below(3); at >= 0; at--) {
      const fields = Array.from({ length: random.below(4) }, () => pick(lines, random))
      const host = kind === 'request' && random.below(8) > 0 ? ['Host: web'] : []
      text += [pick(starts, random), ...host, ...fields, '', pick(bodies, random)].join('\r\n')
    }
    return ascii(text)
  }
  return {
    name: `an HTTP ${kind}`,
    corpus: messages.map(ascii),
    make,
    decode: (bytes, random) => {
      const proxy = parseWithProxy(head, chunked(bytes, random))
      if (kind === 'request') compare(proxy, llhttp.read(bytes))
      else compareResponses(proxy, bytes, llhttp)
      for (const message of proxy.messages) {
        if (kind === 'response' || llhttpMethods.test(message.start)) {
          checkForwarded(message, llhttp)
        }
      }
      return proxy.messages.some((message) => message.isComplete)
    },
  }
}

const requests = [
  'GET / HTTP/1.1\r\nHost: web\r\n\r\n',
  'GET /a?b HTTP/1.1\r\nHost: web\r\nAccept: */*\r\nCookie: a=b; c=d\r\n\r\nGET /2 HTTP/1.1\r\nHost: web\r\n\r\n',
  'GET /a?b=\xc3\xa4 HTTP/1.1\r\nHost: web\r\n\r\n',
  'POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 5\r\n\r\nhelloGET / HTTP/1.1\r\nHost: web\r\n\r\n',
  'PUT /p HTTP/1.1\r\nHost: web\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n6;x=y\r\n world\r\n0\r\n\r\n',
  'PUT /p HTTP/1.1\r\nHost: web\r\nTransfer-Encoding: chunked\r\nTrailer: A\r\n\r\na\r\n0123456789\r\n0\r\nA: b\r\n\r\nGET / HTTP/1.1\r\nHost: web\r\n\r\n',
  'HEAD / HTTP/1.0\r\nConnection: keep-alive\r\n\r\nGET / HTTP/1.0\r\n\r\n',
  'OPTIONS * HTTP/1.1\r\nHost: [::1]:80\r\nMax-Forwards: 3\r\nTE: trailers\r\nConnection: TE, x\r\nx: y\r\n\r\n',
  'DELETE http://web:80/a HTTP/1.1\r\nHost: other\r\nContent-Length: 0\r\nExpect: 100-continue\r\n\r\n',
  'GET /chat HTTP/1.1\r\nHost: web\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n\x81\x00',
  'REPORT / HTTP/1.1\r\nHost: web\r\nContent-Length: 2\r\nConnection: close\r\nVia: 1.1 a\r\n\r\nhi',
]
const responses = [
  'HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhelloHTTP/1.1 204 No Content\r\n\r\n',
  'HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\nA: b\r\n\r\nHTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n',
  'HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 201 \r\nContent-Length: 0\r\n\r\n',
  'HTTP/1.0 200 OK\r\nConnection: keep-alive\r\nKeep-Alive: timeout=5, max=3\r\nContent-Length: 2\r\n\r\nok',
  'HTTP/1.1 404\r\nContent-Length: 2\r\nConnection: close\r\nServer: a\r\n\r\nno',
  'HTTP/1.1 502 Bad Gateway\r\nTransfer-Encoding: Chunked\r\nSet-Cookie: a=b\r\nSet-Cookie: c=d\r\n\r\n0\r\n\r\n',
]
const lines = [
  ...['Content-Length: 5', 'Content-Length: 0', 'Content-Length: 05', 'Content-Length: 5, 5'],
  ...[
    'content-length:5',
    'Content-Length : 5',
    'Content-Length: +5',
    'Content-Length: ',
    'Content_Length: 5',
  ],
  ...['Transfer-Encoding: chunked', 'transfer-encoding:\tchunked', 'Transfer-Encoding: chunked '],
  ...[
    'Transfer-Encoding: gzip, chunked',
    'Transfer-Encoding: chunked, identity',
    'Transfer-Encoding: xchunked',
  ],
  ...[
    'Transfer-Encoding:\x0bchunked',
    'Transfer-Encoding: "chunked"',
    'Transfer-Encoding: identity',
  ],
  ...[
    'Connection: close',
    'Connection: keep-alive',
    'Connection: Content-Length',
    'Connection: upgrade',
  ],
  ...[
    'Connection: keep-alive, close',
    'Upgrade: websocket',
    'Upgrade: h2c',
    'Host: other',
    'Host:',
  ],
  ...['A: b\r\n c', ' A: b', 'A: b\rc', 'A: b\0', 'A:', ': b', 'A', 'A: b\nC: d', 'X: \x80\xff'],
  ...['Trailer: Content-Length', 'TE: trailers', 'Expect: 100-continue', 'Via: 1.1 mesh-svc-80'],
]

// These parsers face the internet, so they get more inputs than other fuzz targets.
const inputsFactor = 5

test('agrees with llhttp on where every request ends', (context) => {
  return fuzzTest(context, target('request', requests, lines), inputsFactor)
})

test('agrees with llhttp on where every response ends', (context) => {
  return fuzzTest(context, target('response', responses, lines), inputsFactor)
})
