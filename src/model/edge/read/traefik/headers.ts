// Traefik's `headers` middleware: custom fields, security fields, CORS and v2's redirect.
import type { CorsPolicy, HeaderEdit, Middleware } from '../../middleware.ts'
import type { OptionReader } from './options.ts'

const fieldsByOption = {
  contentsecuritypolicy: 'Content-Security-Policy',
  contentsecuritypolicyreportonly: 'Content-Security-Policy-Report-Only',
  referrerpolicy: 'Referrer-Policy',
  permissionspolicy: 'Permissions-Policy',
  featurepolicy: 'Feature-Policy',
}

/** Reads the options of a `headers` middleware. */
export function readHeaders(options: OptionReader): Middleware[] {
  const isDevelopment = options.flag('isdevelopment')
  const redirect = readSslRedirect(options)
  const sts = readSts(options)
  const forcesSts = options.flag('forcestsheader')
  const publicKey = options.text('publickey')
  const cors = readCors(options)

  const tlsMarkers = options.fields('sslproxyheaders')
  if (redirect.length > 0 && tlsMarkers.some(([name]) => !/^x-forwarded-proto$/i.test(name))) {
    options.warn('sslproxyheaders', 'is ignored by sslredirect, which reads X-Forwarded-Proto')
  }
  const names = options.list('allowedhosts').map((name) => name.toLowerCase())
  const allowedHosts = { names, fields: options.tokens('hostsproxyheaders') }

  const custom = readCustomFields(options, 'customresponseheaders')
  // As in Traefik, a custom field overrides a security option.
  const overridden = new Set(custom.map(([name]) => name.toLowerCase()))
  const retained = (edits: readonly HeaderEdit[]): HeaderEdit[] =>
    nonEmpty(edits).filter(([name]) => !overridden.has(name.toLowerCase()))

  const headers: Middleware = {
    kind: 'headers',
    request: readCustomFields(options, 'customrequestheaders'),
    response: [
      ...custom,
      ...retained([...readSecurityFields(options), ...(forcesSts && !isDevelopment ? sts : [])]),
    ],
    tlsResponse: isDevelopment
      ? []
      : retained([...(forcesSts ? [] : sts), ['Public-Key-Pins', publicKey]]),
    ...(tlsMarkers.length > 0 && { tlsMarkers }),
    ...(names.length > 0 && !isDevelopment && { allowedHosts }),
    ...(cors && { cors }),
  }
  return isDevelopment ? [headers] : [...redirect, headers]
}

const nonEmpty = (edits: readonly HeaderEdit[]): HeaderEdit[] =>
  edits.filter(([, value]) => value !== '')

/** Matches the hop-by-hop and framing header fields, which the ingress writes itself. */
const hopFieldPattern =
  /^(?:connection|content-length|transfer-encoding|upgrade|expect|te|trailer|keep-alive|proxy-(?:connection|authenticate|authorization|authentication-info)|http2-settings)$/i

function readCustomFields(options: OptionReader, path: string): HeaderEdit[] {
  const edits = options.fields(path)
  for (const [name] of edits.filter(([each]) => hopFieldPattern.test(each))) {
    options.warn(`${path}.${name}`, 'is ignored: the edge writes the fields of a connection itself')
  }
  return edits
}

function readSecurityFields(options: OptionReader): HeaderEdit[] {
  const ifSet = (option: string, value: string): string => (options.flag(option) ? value : '')
  const frame = ifSet('framedeny', 'DENY')
  const xss = ifSet('browserxssfilter', '1; mode=block')
  const named = Object.entries(fieldsByOption).map(([path, name]): HeaderEdit => {
    const value = options.text(path)
    if (value.includes('$NONCE')) options.warn(path, 'has $NONCE, which is not replaced')
    return [name, value]
  })
  return [
    ['X-Frame-Options', options.text('customframeoptionsvalue') || frame],
    ['X-Content-Type-Options', ifSet('contenttypenosniff', 'nosniff')],
    ['X-XSS-Protection', options.text('custombrowserxssvalue') || xss],
    ...named,
  ]
}

function readSts(options: OptionReader): HeaderEdit[] {
  const seconds = options.integer('stsseconds')
  const subdomains = options.flag('stsincludesubdomains') ? '; includeSubDomains' : ''
  const preload = options.flag('stspreload') ? '; preload' : ''
  return seconds ? [['Strict-Transport-Security', `max-age=${seconds}${subdomains}${preload}`]] : []
}

/**
 * Reads the `sslRedirect` options of Traefik v2 into a redirect middleware. Traefik v3 ignores
 * them, but a stack that has them relies on the redirect.
 */
function readSslRedirect(options: OptionReader): Middleware[] {
  const isPermanent = !options.flag('ssltemporaryredirect')
  const isOn = options.flag('sslredirect') || !isPermanent
  const host = options.text('sslhost')
  if (options.flag('sslforcehost')) options.warn('sslforcehost', 'is not supported, and ignored')
  if (!isOn) return []
  return [
    {
      kind: 'redirect-scheme',
      scheme: 'https',
      ...(host !== '' && { authority: host }),
      isPermanent,
    },
  ]
}

function readCors(options: OptionReader): CorsPolicy | null {
  const patternsPath = 'accesscontrolalloworiginlistregex'
  const maxAgeSeconds = options.integer('accesscontrolmaxage', -1)
  const cors: CorsPolicy = {
    origins: [
      ...options.list('accesscontrolalloworiginlist'),
      ...options.list('accesscontrolalloworigin'),
    ],
    originPatterns: options
      .list(patternsPath)
      .map((one) => options.checkPattern(patternsPath, one)),
    methods: options.list('accesscontrolallowmethods'),
    headers: options.list('accesscontrolallowheaders'),
    exposedHeaders: options.list('accesscontrolexposeheaders'),
    allowsCredentials: options.flag('accesscontrolallowcredentials'),
    ...(maxAgeSeconds !== null && { maxAgeSeconds }),
    addsVary: options.flag('addvaryheader'),
  }

  if (cors.allowsCredentials && cors.origins.includes('*')) {
    options.warn(
      'accesscontrolallowcredentials',
      "has no effect for the origin *, because every site could then read a user's data; list the origins in accesscontrolalloworiginlist",
    )
  }
  if (cors.allowsCredentials && cors.exposedHeaders.includes('*')) {
    options.warn(
      'accesscontrolexposeheaders',
      'has *, which browsers ignore in a call with credentials; list the headers',
    )
  }
  return Object.values(cors).some(isSet) ? cors : null
}

const isSet = (value: unknown): boolean => (Array.isArray(value) ? value.length > 0 : !!value)
