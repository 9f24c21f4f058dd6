import type { CompressMiddleware } from '#model/edge/middleware.ts'
import { ascii } from '../http/message/char-classes.ts'
import type { EdgeResponse } from '../http/message/edge-response.ts'
import { FieldName } from '../http/message/editable-fields.ts'
import { BodyCompressor } from './body-compressor.ts'
import { addVary } from './headers.ts'
import type { MiddlewareStep } from './middleware-step.ts'

type Encoding = CompressMiddleware['encodings'][number]

const names = {
  acceptEncoding: new FieldName('Accept-Encoding'),
  acceptRanges: new FieldName('Accept-Ranges'),
  cacheControl: new FieldName('Cache-Control'),
  contentEncoding: new FieldName('Content-Encoding'),
  contentLength: new FieldName('Content-Length'),
  contentType: new FieldName('Content-Type'),
}

/**
 * Traefik's `compress`: compresses responses with a coding that the client accepts. A body of
 * unknown length is compressed whatever its size turns out to be.
 */
export function compress(config: CompressMiddleware): MiddlewareStep {
  return {
    onRequest: () => null,
    onResponse(response, request) {
      const { fields, framing } = response
      if (!isCompressible(response, config)) return
      addVary(fields, names.acceptEncoding.text)
      if (typeof framing === 'number' && framing < Math.max(1, config.minBytes)) return
      const accepted = request.fields.values(names.acceptEncoding)
      const isAny = accepted.length === 0 || accepted.join() === '*'
      const encoding =
        (isAny && config.defaultEncoding) || chooseEncoding(accepted.join(), config.encodings)
      if (encoding === null || !BodyCompressor.hasCapacity) return
      fields.remove(names.contentLength)
      fields.remove(names.acceptRanges)
      fields.add(names.contentEncoding, ascii(encoding))
      response.framing = 'chunked'
      response.encoding = encoding
    },
  }
}

function isCompressible(
  { fields, framing, status }: EdgeResponse,
  { includedTypes, excludedTypes }: CompressMiddleware,
): boolean {
  if (framing === 'none' || status === 206) return false
  if (fields.has(names.contentEncoding)) return false
  if (/no-transform/i.test(fields.values(names.cacheControl).join(','))) return false
  const type = (fields.get(names.contentType).split(';')[0] ?? '').trim().toLowerCase()
  // gRPC has its own compression, and an event stream would hold an encoder for hours.
  if (type.startsWith('application/grpc') || type === 'text/event-stream') return false
  const isListed = (types: readonly string[]): boolean =>
    types.some((each) => each.toLowerCase() === type)
  return includedTypes.length > 0 ? isListed(includedTypes) : !isListed(excludedTypes)
}

/** Returns the coding with the highest weight (RFC 9110 §12.5.3), or null for none. */
function chooseEncoding(accepted: string, supported: readonly Encoding[]): Encoding | null {
  const weights = new Map<string, number>()
  for (const element of accepted.toLowerCase().split(',')) {
    const [coding = '', parameter = 'q=1'] = element.split(';').map((part) => part.trim())
    weights.set(coding, Number(parameter.slice('q='.length)) || 0)
  }
  const weightOf = (coding: string): number => weights.get(coding) ?? weights.get('*') ?? 0
  const [best] = supported.toSorted((left, right) => weightOf(right) - weightOf(left))
  if (best === undefined || weightOf(best) <= 0) return null
  return weightOf(best) >= (weights.get('identity') ?? 0) ? best : null
}
