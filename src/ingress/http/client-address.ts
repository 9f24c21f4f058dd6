import { isIP } from 'node:net'
import type { TrustedProxies } from '../listener/trusted-proxies.ts'
import { field } from './known-headers.ts'
import type { HeadParser } from './h1/head-parser.ts'

/** Whose connection a request came over, and whose word for other addresses is taken. */
export interface DownstreamPeer {
  readonly host: string
  readonly trust: TrustedProxies
  /** Its own word counts. */
  readonly isTrusted: boolean
}

/**
 * The client that asks: for a trusted proxy whoever it names, and so on through all that are trusted.
 * `X-Forwarded-For` lists them in the order of their hops, the nearest one last.
 */
export function askerOf(fields: HeadParser, { host, trust, isTrusted }: DownstreamPeer): string {
  if (!isTrusted) return host
  let asker = host
  for (let index = fields.fieldCount - 1; index >= 0; index--) {
    if (fields.code(index) !== field.xForwardedFor) continue
    const value = fields.bytes.subarray(fields.valueFrom(index), fields.valueTo(index))
    for (const said of Buffer.from(value).toString('latin1').split(',').toReversed()) {
      const named = said.trim()
      if (isIP(named) === 0 || !trust.has(asker)) return asker
      asker = named
    }
  }
  return asker
}
