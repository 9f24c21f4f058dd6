import type { CompressMiddleware } from '#model/edge/middleware.ts'
import { BodyCompressor } from '../compression/body-compressor.ts'
import { maxCachedBytes, minCachedBytes } from '../compression/output-cache.ts'
import { ascii } from '../http/message/char-classes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import {
  setCookieName,
  type Compression,
  type EdgeResponse,
} from '../http/message/edge-response.ts'
import { FieldName } from '../http/message/editable-fields.ts'
import { addVary } from './headers.ts'
import type { MiddlewareStep } from './middleware-step.ts'

type Encoding = CompressMiddleware['encodings'][number]

const names = {
  acceptEncoding: new FieldName('Accept-Encoding'),
  acceptRanges: new FieldName('Accept-Ranges'),
  authorization: new FieldName('Authorization'),
  cacheControl: new FieldName('Cache-Control'),
  contentEncoding: new FieldName('Content-Encoding'),
  contentLength: new FieldName('Content-Length'),
  contentType: new FieldName('Content-Type'),
  etag: new FieldName('ETag'),
  lastModified: new FieldName('Last-Modified'),
  vary: new FieldName('Vary'),
}

/** Media types whose formats are compressed already. SVG, BMP, icons and TTF do shrink. */
const compressedTypes = [
  /^image\/(?:jpe?g|a?png|gif|webp|avif|hei[cf]|jxl|jp2)$/,
  // A playlist is text.
  /^(?:video|audio)\/(?!.*mpegurl)/,
  /^(?:font\/|application\/(?:x-)?font-)woff2?$/,
  /^application\/(?:x-|vnd\.)?(?:g?zip|zstd|bzip2|xz|7z|rar|ogg|java-archive)(?:-compressed)?$/,
  /^application\/vnd\.(?:openxmlformats-officedocument|oasis\.opendocument)\./,
  /\+(?:g?zip|zstd)$/,
]
/** The longest value of a field that is kept as the key of a cache. */
const maxKeyLength = 256
const maxCachedValues = 16

/**
 * Traefik's `compress`: compresses responses with a coding that the client accepts. A body of
 * unknown length is compressed whatever its size turns out to be.
 */
export function compress(config: CompressMiddleware, route: string): MiddlewareStep {
  const isTypeIncluded = cacheByValue((contentType) => includesType(config, contentType))
  const encodingFor = cacheByValue((accepted) => chooseEncoding(accepted, config.encodings))

  return {
    onRequest: () => null,
    onResponse(response, request) {
      const { fields, framing } = response
      if (!mayTransform(response)) return

      // A 304 needs the Vary of its 200 (RFC 9110 §15.4.5), but seldom tells the type.
      const type = fields.get(names.contentType)
      const isTypeUnknown = response.status === 304 && type === ''
      if (!isTypeUnknown && !isTypeIncluded(type)) return
      addVary(fields, names.acceptEncoding.text)
      if (framing === 'none') return
      if (typeof framing === 'number' && framing < Math.max(1, config.minBytes)) return

      const lines = request.fields.values(names.acceptEncoding)
      const accepted = lines.join()
      const isAny = lines.length === 0 || accepted === '*'
      const encoding = (isAny && config.defaultEncoding) || encodingFor(accepted)
      if (encoding === null || !BodyCompressor.hasCapacity) return

      response.compression = { encoding, file: staticFileOf(response, request, route) }
      fields.remove(names.contentLength)
      fields.remove(names.acceptRanges)
      fields.add(names.contentEncoding, ascii(encoding))
      response.framing = 'chunked'
    },
  }
}

/** Remembers what `decide` says of a field's values, of which a site and its clients use few. */
function cacheByValue<Result>(decide: (value: string) => Result): (value: string) => Result {
  const results = new Map<string, Result>()
  return (value) => {
    const known = results.get(value)
    if (known !== undefined) return known

    const result = decide(value)
    if (results.size === maxCachedValues) results.clear()
    if (value.length <= maxKeyLength) results.set(value, result)
    return result
  }
}

/** Whether a response's content may be compressed. A 304 stands for the content that a cache has. */
function mayTransform({ fields, framing, status }: EdgeResponse): boolean {
  const hasContent = framing !== 'none' || status === 304
  if (!hasContent || status === 206 || fields.has(names.contentEncoding)) return false
  return !/no-transform/i.test(fields.values(names.cacheControl).join())
}

function includesType(
  { includedTypes, excludedTypes }: CompressMiddleware,
  contentType: string,
): boolean {
  const type = (contentType.split(';')[0] ?? '').trim().toLowerCase()
  // gRPC has its own compression, and an event stream would hold an encoder for hours.
  if (type.startsWith('application/grpc') || type === 'text/event-stream') return false
  const isListed = (types: readonly string[]): boolean =>
    types.some((each) => each.toLowerCase() === type)
  if (includedTypes.length > 0) return isListed(includedTypes)
  return !isListed(excludedTypes) && !compressedTypes.some((pattern) => pattern.test(type))
}

/**
 * Names a response whose output may be cached, or returns null. The name has the validator in place
 * of the URL, so that a client cannot fill the cache by varying a query.
 */
function staticFileOf(
  response: EdgeResponse,
  request: EdgeRequest,
  route: string,
): Compression['file'] {
  const { fields, framing: length, status } = response
  const isWorthCaching =
    typeof length === 'number' && length >= minCachedBytes && length <= maxCachedBytes
  if (status !== 200 || !isWorthCaching || isPrivate(response, request)) return null

  const validator = fields.get(names.etag) || fields.get(names.lastModified)
  if (validator === '' || validator.length > maxKeyLength) return null
  return { name: `${route}\n${validator}`, length }
}

/** Whether a response may be meant for one user alone (RFC 9111 §3 and §3.5). */
function isPrivate({ fields }: EdgeResponse, request: EdgeRequest): boolean {
  if (request.method !== 'GET' || fields.has(setCookieName)) return true
  if (/cookie|authorization|\*/i.test(fields.values(names.vary).join())) return true

  const directives = fields.values(names.cacheControl).join()
  if (/private|no-store/i.test(directives)) return true
  const hasLoggedIn = request.hasLogin || request.fields.has(names.authorization)
  return hasLoggedIn && !/\bpublic\b/i.test(directives)
}

/** Returns the coding with the highest weight (RFC 9110 §12.5.3), or null for none. */
function chooseEncoding(accepted: string, supported: readonly Encoding[]): Encoding | null {
  const weights = new Map<string, number>()
  for (const element of accepted.toLowerCase().split(',')) {
    const [coding = '', parameter = 'q=1'] = element.split(';').map((part) => part.trim())
    weights.set(coding, Number(parameter.slice('q='.length)) || 0)
  }

  // A client that sends `*` may be older than Brotli and Zstandard, so gzip goes first.
  const wildcard = weights.get('*') ?? 0
  const isGzipPossible = supported.includes('gzip') && weights.get('gzip') !== 0
  const weightOf = (coding: Encoding): number =>
    weights.get(coding) ?? (coding === 'gzip' || !isGzipPossible ? wildcard : 0)

  const [best] = supported.toSorted((left, right) => weightOf(right) - weightOf(left))
  if (best === undefined || weightOf(best) <= 0) return null
  return weightOf(best) >= (weights.get('identity') ?? 0) ? best : null
}
