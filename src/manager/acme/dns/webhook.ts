import { callHttp, orderError } from '../http-call.ts'
import type { DnsCallContext, DnsProvider } from './dns-provider.ts'

/**
 * Posts `{fqdn, value}` to `URL/present` and `URL/cleanup`, like Traefik's provider `httpreq`.
 *
 * @param credentials - `USER:PASSWORD` for Basic authentication, a bearer token, or empty.
 */
export function webhookProvider(
  endpoint: string,
  credentials: string,
  { clock, signal }: DnsCallContext,
): DnsProvider {
  const authorization = credentials.includes(':')
    ? `Basic ${Buffer.from(credentials).toString('base64')}`
    : `Bearer ${credentials}`
  const headers = credentials === '' ? {} : { authorization }
  const post = async (action: string, fqdn: string, value: string): Promise<void> => {
    const url = `${endpoint.replace(/\/$/, '')}/${action}`
    const json = { fqdn: `${fqdn}.`, value }
    const { status } = await callHttp({ method: 'POST', url, headers, json, clock, signal })
    if (status >= 200 && status < 300) return
    // The body is not quoted, because it may repeat the credentials.
    const message = `the DNS webhook responded to ${action} with status ${status}`
    throw orderError(status >= 500 || status === 429 ? 'unavailable' : 'rejected', message)
  }
  return { present: post.bind(null, 'present'), cleanUp: post.bind(null, 'cleanup') }
}
