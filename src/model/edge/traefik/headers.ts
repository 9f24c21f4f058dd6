// Traefik's `headers` middleware: custom fields, security fields, CORS and v2's redirect.
import type { CorsPolicy, HeaderEdit, Middleware } from '../middleware.ts'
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
  options.skip('hostsproxyheaders', 'sslproxyheaders')
  options.ignore('allowedhosts')
  const headers: Middleware = {
    kind: 'headers',
    request: options.fields('customrequestheaders'),
    response: [
      ...options.fields('customresponseheaders'),
      ...readSecurityFields(options),
      ...(forcesSts && !isDevelopment ? sts : []),
    ],
    tlsResponse: isDevelopment
      ? []
      : [...(forcesSts ? [] : sts), ...nonEmpty([['Public-Key-Pins', publicKey]])],
    ...(cors && { cors }),
  }
  return isDevelopment ? [headers] : [...redirect, headers]
}

const nonEmpty = (edits: readonly HeaderEdit[]): HeaderEdit[] =>
  edits.filter(([, value]) => value !== '')

function readSecurityFields(options: OptionReader): HeaderEdit[] {
  const ifSet = (option: string, value: string): string => (options.flag(option) ? value : '')
  const frame = ifSet('framedeny', 'DENY')
  const xss = ifSet('browserxssfilter', '1; mode=block')
  return nonEmpty([
    ['X-Frame-Options', options.text('customframeoptionsvalue') || frame],
    ['X-Content-Type-Options', ifSet('contenttypenosniff', 'nosniff')],
    ['X-XSS-Protection', options.text('custombrowserxssvalue') || xss],
    ...Object.entries(fieldsByOption).map(([path, name]): HeaderEdit => [name, options.text(path)]),
  ])
}

function readSts(options: OptionReader): HeaderEdit[] {
  const seconds = options.integer('stsseconds')
  const subdomains = options.flag('stsincludesubdomains') ? '; includeSubDomains' : ''
  const preload = options.flag('stspreload') ? '; preload' : ''
  return seconds ? [['Strict-Transport-Security', `max-age=${seconds}${subdomains}${preload}`]] : []
}

/** Traefik v3 ignores these options. A stack that has them relies on the redirect of v2. */
function readSslRedirect(options: OptionReader): Middleware[] {
  const isPermanent = !options.flag('ssltemporaryredirect')
  const isOn = options.flag('sslredirect') || !isPermanent
  const host = options.text('sslhost')
  if (options.flag('sslforcehost')) options.warn('sslforcehost', 'is not supported, and ignored')
  if (!isOn) return []
  if (host === '') return [{ kind: 'redirect-scheme', scheme: 'https', isPermanent }]
  const replacement = `https://${host}\${1}`
  return [{ kind: 'redirect-regex', pattern: '^http://[^/]+(.*)$', replacement, isPermanent }]
}

function readCors(options: OptionReader): CorsPolicy | null {
  const patternsPath = 'accesscontrolalloworiginlistregex'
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
    maxAgeSeconds: options.integer('accesscontrolmaxage', -1) ?? 0,
    addsVary: options.flag('addvaryheader'),
  }
  return Object.values(cors).some(isSet) ? cors : null
}

const isSet = (value: unknown): boolean => (Array.isArray(value) ? value.length > 0 : !!value)
