import type { Clock } from '#mesh/base/clock.ts'
import { hash32 } from '#mesh/base/hash.ts'
import { sourceKeyOf } from '#mesh/base/ip-address.ts'
import type {
  InFlightMiddleware,
  RateLimitMiddleware,
  SourceCriterion,
} from '#model/edge/middleware.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { FieldName } from '../http/message/editable-fields.ts'
import type { BucketTable } from './bucket-table.ts'
import { compileIpStrategy } from './ip-allow-list.ts'
import type { MiddlewareStep } from './middleware-step.ts'

/**
 * Traefik's `ratelimit`: answers 429 to a source that exceeds its rate on this node. As in Traefik,
 * each route has its own buckets. A rate of 0 is no limit.
 */
export function rateLimit(
  config: RateLimitMiddleware,
  route: string,
  { buckets, clock }: { readonly buckets: BucketTable; readonly clock: Clock },
): MiddlewareStep {
  if (config.requestsPerSecond <= 0) return { onRequest: () => null }
  const sourceOf = compileSource(config.source)
  // Other numbers get other buckets, so that a raised limit applies at once.
  const prefix = `${route} ${config.id} ${config.requestsPerSecond} ${config.burst}\n`
  return {
    onRequest(request) {
      const waitMs = buckets.take(prefix + sourceOf(request), config, clock.monotonicMs())
      if (waitMs === 0) return null
      const seconds = String(Math.ceil(waitMs / 1000))
      return {
        status: 429,
        reason: 'the rate limit is exceeded',
        fields: [['Retry-After', seconds]],
      }
    },
  }
}

const tooManyInFlight = { status: 429, reason: 'too many requests are in progress' }

/**
 * Traefik's `inflightreq`: answers 429 to a source with too many requests in progress on this node
 * and route. A request counts until its response has ended.
 */
export function inFlightLimit(config: InFlightMiddleware, route: string): MiddlewareStep {
  const sourceOf = compileSource(config.source)
  const scope = hash32(`${route} ${config.id}`) | 0
  return {
    onRequest(request) {
      const refusal = request.permit?.takeFixed(
        sourceOf(request),
        scope,
        config.amount,
        'inflightreq',
      )
      return refusal ? tooManyInFlight : null
    },
  }
}

/**
 * Returns the function that finds the key under which a request is limited. All spellings of a
 * host, and all addresses of an IPv6 /64, are one source.
 */
function compileSource(source: SourceCriterion): (request: EdgeRequest) => string {
  if (source.kind === 'host') {
    return ({ fields, hostFrom, domainTo }) => fields.text(hostFrom, domainTo).toLowerCase()
  }
  if (source.kind === 'header') {
    const name = new FieldName(source.name)
    return ({ fields }) => fields.get(name)
  }
  const addressOf = compileIpStrategy(source.ipStrategy)
  return (request) => sourceKeyOf(addressOf(request))
}
