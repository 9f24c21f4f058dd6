// What follows from the URL of a receiver.
import { isIP } from 'node:net'
import { orNull } from '#mesh/base/mesh-error.ts'
import { isLoopbackHost, isMailUrl, parseMailUrl } from '#model/notify/mail-url.ts'
import type { MessageFormat } from '#model/notify/receiver.ts'
import { badRequest } from '../server/api-error.ts'

/**
 * Parses and validates the URL of a notification receiver.
 *
 * @throws ApiError 400, which does not quote the text, unless it is a URL of HTTP or of SMTP.
 */
export function parseReceiverUrl(text: string): URL {
  const url = URL.parse(text)
  if (url === null || !/^(?:http|smtp)s?:$/.test(url.protocol)) {
    const why = 'it must start with https://, http://, smtp:// or smtps://, and name a host'
    const hint = text.includes('://')
      ? 'in a password, write / ? and # as %2F %3F and %23'
      : "begin a webhook with https://; e-mail needs your mail server, as in 'smtp://USER:PASSWORD@mail.example.com?to=ops@example.com'"
    throw badRequest('invalid URL', why, hint)
  }
  if (orNull(() => decodeURIComponent(`${url.username}:${url.password}`)) === null) {
    throw badRequest('invalid URL', 'its user or password has a bare %', 'write that as %25')
  }
  const target = isMailUrl(url) ? parseMailUrl(url) : null
  if (target !== null && 'why' in target) throw badRequest('invalid URL', target.why, target.hint)
  return url
}

/** Patterns for a URL without its scheme, user and port. The first that matches gives the format. */
const knownServices: readonly (readonly [RegExp, MessageFormat])[] = [
  [/^hooks\.slack(?:-gov)?\.com\//, 'slack'],
  [/^(?:\w+\.)?discord(?:app)?\.com\/[^?]*\/slack(?:\?|$)/, 'slack'],
  [/^(?:\w+\.)?discord(?:app)?\.com\//, 'discord'],
  [
    /^[^/]+\.(?:webhook\.office\.com|logic\.azure\.(?:com|us|cn)|api\.powerplatform\.com)\//,
    'teams',
  ],
  [/^chat\.googleapis\.com\//, 'slack'],
  [/^ntfy[./]/, 'ntfy'],
  [/^gotify[./]|\/message\?(?:.*&)?token=/, 'gotify'],
  // The incoming webhook of Mattermost.
  [/\/hooks\/[a-z\d]{26}$/, 'slack'],
  // That of Rocket.Chat: the id of the integration, and a token.
  [/\/hooks\/(?:[a-zA-Z\d]{17}|[a-f\d]{24})\/[a-zA-Z\d]{48}$/, 'slack'],
]

/**
 * Returns the format of a receiver: the requested one, or that of a known service, or `json`.
 *
 * @throws ApiError 400 if the requested one cannot be sent with the URL's scheme.
 */
export function formatOf(url: URL, requested: MessageFormat | undefined): MessageFormat {
  if (requested !== undefined && (requested === 'email') !== isMailUrl(url)) {
    const why = 'the type email needs smtp:// or smtps://, and all others need HTTP'
    throw badRequest(`the type ${requested} does not fit the URL`, why, 'leave out --type')
  }
  const text = url.hostname + url.pathname + url.search
  const known = knownServices.find(([pattern]) => pattern.test(text))?.[1]
  return isMailUrl(url) ? 'email' : (requested ?? known ?? 'json')
}

/**
 * Returns the part of a receiver's URL that is safe to show. It omits the user, the path, the query
 * and the subdomains, each of which can be the secret.
 */
export function publicAddressOf({ protocol, hostname, port }: URL): string {
  const labels = hostname.split('.')
  const isShort = labels.length <= 2 || isIP(hostname) !== 0
  const host = isShort ? hostname : `*.${labels.slice(-2).join('.')}`
  return `${protocol}//${host}${port && `:${port}`}`
}

/** Lists what an operator may not expect of this URL. */
export function warningsOf({ protocol, hostname, port, username }: URL, hasCa: boolean): string[] {
  if (protocol === 'smtp:' && port === '465') {
    return ['port 465 usually begins with TLS, which needs smtps://']
  }
  if (protocol === 'smtps:' && (port === '25' || port === '587')) {
    return [`port ${port} usually offers STARTTLS, which needs smtp://`]
  }
  if (isLoopbackHost(hostname)) {
    return ['any manager may send, so the receiver must listen at this address on each of them']
  }
  if (protocol === 'smtp:' && username === '' && !hasCa) {
    return ['without a login, the server is not verified, and TLS is used only if it offers it']
  }
  return protocol === 'http:' ? ['with http://, the URL and the messages are not encrypted'] : []
}
