// What follows from the URL of a receiver.
import { isIP } from 'node:net'
import type { MessageFormat } from '#model/notify/receiver.ts'
import { badRequest } from '../server/api-error.ts'

/** @throws ApiError 400, which does not quote the text, unless it is an HTTP or HTTPS URL. */
export function parseReceiverUrl(text: string): URL {
  const url = URL.parse(text)
  if (url?.protocol !== 'https:' && url?.protocol !== 'http:') {
    throw badRequest('invalid URL', 'it must start with https:// or http://, and name a host')
  }
  try {
    decodeURIComponent(`${url.username}:${url.password}`)
  } catch {
    throw badRequest('invalid URL', 'its user or password has a bare %', 'write that as %25')
  }
  return url
}

/** Recognises Slack, Discord's endpoint for Slack's format, and a host that is named ntfy. */
export function guessFormat({ hostname, pathname }: URL): MessageFormat {
  const isDiscord = /(?:^|\.)discord(?:app)?\.com$/.test(hostname) && pathname.endsWith('/slack')
  if (hostname === 'hooks.slack.com' || isDiscord) return 'slack'
  return hostname.split('.')[0] === 'ntfy' ? 'ntfy' : 'json'
}

/** Omits the user, the path, the query and the subdomains, each of which can be the secret. */
export function publicAddressOf({ protocol, hostname, port }: URL): string {
  const labels = hostname.split('.')
  const isShort = labels.length <= 2 || isIP(hostname) !== 0
  const host = isShort ? hostname : `*.${labels.slice(-2).join('.')}`
  return `${protocol}//${host}${port && `:${port}`}`
}

/** Lists what an operator may not expect of this URL. */
export function warningsOf({ protocol, hostname }: URL): string[] {
  if (/^(?:localhost|127\.[\d.]+|\[::1\])$/.test(hostname)) {
    return ['any manager may send, so the receiver must listen at this address on each of them']
  }
  return protocol === 'http:' ? ['with http://, the URL and the messages are not encrypted'] : []
}
