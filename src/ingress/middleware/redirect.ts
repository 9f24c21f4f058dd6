import type { Middleware } from '#model/edge/middleware.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import { escapeRawBytes } from '../http/message/request-path.ts'
import type { MiddlewareStep } from './middleware-step.ts'
import { compileReplacement } from './replacement.ts'

type RedirectScheme = Omit<Extract<Middleware, { kind: 'redirect-scheme' }>, 'kind'>

const defaultPorts: Readonly<Record<string, number>> = { http: 80, https: 443 }
/**
 * The longest Location of a redirect. The codecs have room for this beside the fields of other
 * middlewares.
 */
const maxLocationLength = 64 * 1024
const locationTooLong = { status: 414, reason: 'the address of the redirect is too long' }

/**
 * Traefik's `redirectscheme`: redirects to another scheme and port. A request that already has both
 * passes.
 */
export function redirectScheme(config: RedirectScheme): MiddlewareStep {
  return {
    onRequest(request) {
      const scheme = request.isForwardedHttps ? 'https' : 'http'
      const port = Number(request.host.slice(request.hostname.length + 1)) || defaultPorts[scheme]
      const hasPort = port === (config.port ?? defaultPorts[scheme])
      const isThere = scheme === config.scheme && (hasPort || config.authority !== undefined)
      return isThere ? null : redirectToScheme(request, config)
    },
  }
}

/** Returns the redirect to the same target under another scheme and port, by default on the same host. */
export function redirectToScheme(
  request: EdgeRequest,
  { scheme, port, authority, isPermanent }: RedirectScheme,
): DirectResponse {
  const suffix = port === undefined || port === defaultPorts[scheme] ? '' : `:${port}`
  const host = authority ?? request.hostname + suffix
  const target = escapeRawBytes(request.target)
  return redirect(request, `${scheme}://${host}${target}`, isPermanent)
}

/**
 * Traefik's `redirectregex`: redirects to the URL that a pattern's replacement gives. The pattern
 * sees the whole URL, with its port and query. As in Traefik, its scheme is that of the connection.
 */
export function redirectRegex(
  config: Extract<Middleware, { kind: 'redirect-regex' }>,
): MiddlewareStep {
  const replace = compileReplacement(config.pattern, config.replacement)
  return {
    onRequest(request) {
      const url = `${request.isTls ? 'https' : 'http'}://${request.host}${escapeRawBytes(request.target)}`
      const location = replace(url)
      if (typeof location !== 'string') return location
      return location === url ? null : redirect(request, location, config.isPermanent)
    },
  }
}

/**
 * Returns the response that redirects to `url`. Only a GET gets 301 or 302, because clients may
 * change the method after those.
 */
function redirect({ method }: EdgeRequest, url: string, isPermanent: boolean): DirectResponse {
  const [forGet, forOthers] = isPermanent ? [301, 308] : [302, 307]
  const location = url.toWellFormed().replaceAll(/[^!-~]+/g, encodeURIComponent)
  if (location.length > maxLocationLength) return locationTooLong
  return {
    status: method === 'GET' ? forGet : forOthers,
    reason: 'see the Location header',
    fields: [['Location', location]],
  }
}
