import { isInRanges, parseIpRange, type IpRange } from '#mesh/base/ip-address.ts'
import type { IpAllowListMiddleware, IpStrategy } from '#model/edge/middleware.ts'
import { forwardedNames, type EdgeRequest } from '../http/message/edge-request.ts'
import { forwardedAddressOf } from '../http/message/forwarding.ts'
import type { MiddlewareStep } from './middleware-step.ts'

/** Traefik's `ipallowlist`: rejects a request whose client is outside the listed ranges. */
export function ipAllowList(config: IpAllowListMiddleware): MiddlewareStep {
  const ranges = parseRanges(config.ranges)
  const addressOf = compileIpStrategy(config.ipStrategy)
  const rejection = { status: config.rejectStatus, reason: 'this address is not allowed' }
  return { onRequest: (request) => (isInRanges(addressOf(request), ranges) ? null : rejection) }
}

/**
 * Returns the function that finds a request's client address, which is empty if X-Forwarded-For has
 * no such entry. Only a trusted proxy's X-Forwarded-For reaches a middleware.
 */
export function compileIpStrategy(strategy?: IpStrategy): (request: EdgeRequest) => string {
  const { depth = 0, excludedRanges = [] } = strategy ?? {}
  const excluded = parseRanges(excludedRanges)
  if (depth === 0 && excluded.length === 0) return ({ peerAddress }) => peerAddress
  return ({ fields }) => {
    const entries = fields.values(forwardedNames.for).join(',').split(',')
    const hops = entries.map(forwardedAddressOf)
    return (depth > 0 ? hops.at(-depth) : hops.findLast((hop) => !isInRanges(hop, excluded))) ?? ''
  }
}

/**
 * Parses IP addresses and CIDR networks.
 *
 * @throws Error if an entry is neither an address nor a network.
 */
export function parseRanges(texts: readonly string[]): IpRange[] {
  return texts.map((text) => {
    const range = parseIpRange(text)
    if (range === null) throw new Error(`${JSON.stringify(text)} is not an address range`)
    return range
  })
}
