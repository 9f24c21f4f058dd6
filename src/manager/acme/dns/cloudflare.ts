import * as z from 'zod'
import { callHttp, orderError } from '../http-call.ts'
import {
  enclosingNames,
  recordTtlSeconds,
  type DnsCallContext,
  type DnsProvider,
} from './dns-provider.ts'

const publicEndpoint = 'https://api.cloudflare.com/client/v4'

const envelope = z.object({
  success: z.boolean(),
  errors: z.array(z.object({ code: z.number(), message: z.string() })).nullish(),
  result: z.unknown().optional(),
})
const listing = z.array(z.object({ id: z.string(), content: z.string().optional() }))

/**
 * Creates a DNS provider that writes TXT records through Cloudflare's API v4.
 *
 * @param token - An API token with the permissions Zone:Read and DNS:Edit.
 */
export function cloudflareProvider(
  endpoint: string | undefined,
  token: string,
  { clock, signal }: DnsCallContext,
): DnsProvider {
  const call = async (method: string, path: string, json?: object): Promise<unknown> => {
    const url = `${(endpoint ?? publicEndpoint).replace(/\/$/, '')}${path}`
    const headers = { authorization: `Bearer ${token}` }
    const { status, data } = await callHttp({ method, url, headers, json, clock, signal })
    const body = envelope.safeParse(data).data
    if (body?.success === true) return body.result

    const errors = (body?.errors ?? [])
      .map(({ code, message }) => `: ${message} (${code})`)
      .join('')
    const message = `Cloudflare responded with status ${status}${errors.replaceAll(token, '…')}`
    throw orderError(status >= 500 || status === 429 ? 'unavailable' : 'rejected', message)
  }

  const list = async (path: string, query: Record<string, string>) =>
    listing.safeParse(await call('GET', `${path}?${new URLSearchParams(query).toString()}`)).data ??
    []

  // The record is in the most specific zone that the token can see.
  const findRecords = async (fqdn: string, value: string) => {
    for (const name of enclosingNames(fqdn).slice(0, -1)) {
      const [zone] = await list('/zones', { name })
      if (zone === undefined) continue
      const path = `/zones/${encodeURIComponent(zone.id)}/dns_records`
      const records = await list(path, { type: 'TXT', name: fqdn, per_page: '100' })
      return {
        path,
        records: records.filter(({ content }) => content?.replaceAll('"', '') === value),
      }
    }
    throw orderError('rejected', `the Cloudflare token has access to no zone that holds ${fqdn}`)
  }

  return {
    async present(fqdn, value) {
      const { path, records } = await findRecords(fqdn, value)
      if (records.length > 0) return
      await call('POST', path, {
        type: 'TXT',
        name: fqdn,
        content: `"${value}"`,
        ttl: recordTtlSeconds,
      })
    },
    async cleanUp(fqdn, value) {
      const { path, records } = await findRecords(fqdn, value)
      for (const { id } of records) await call('DELETE', `${path}/${encodeURIComponent(id)}`)
    },
  }
}
