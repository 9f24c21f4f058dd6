import { RE2JS } from 're2js'
import type { CorsPolicy, HeaderEdit, HeadersMiddleware } from '#model/edge/middleware.ts'
import { isAuthority } from '../http/message/authority.ts'
import { ascii, latin1 } from '../http/message/char-classes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { FieldName, fieldValue, type EditableFields } from '../http/message/editable-fields.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import type { TextFields } from '../http/message/message.ts'
import type { MiddlewareStep } from './middleware-step.ts'

interface CompiledEdit {
  readonly name: FieldName
  /** The field's new value. Empty if the field is removed. */
  readonly value: Uint8Array
}

const originName = new FieldName('Origin')
const requestMethodName = new FieldName('Access-Control-Request-Method')
const requestHeadersName = new FieldName('Access-Control-Request-Headers')
const allowOriginName = new FieldName('Access-Control-Allow-Origin')
const varyName = new FieldName('Vary')
/** The longest list of a preflight that is repeated. Bounded, because it must fit a response head. */
const maxRequestedLength = 8 * 1024
/** The response to a request for a host outside `allowedHosts`. The status is Traefik's. */
const hostNotAllowed = { status: 500, reason: 'this host is not in allowedHosts' }

/**
 * Traefik's `headers`: sets and removes fields of requests and responses, and handles CORS. Edits
 * of fields that describe the framing or the connection are ignored, because each hop writes those
 * itself. Edits alone do not allocate.
 */
export function editHeaders(config: HeadersMiddleware): MiddlewareStep {
  const requestEdits = compileEdits(config.request)
  const responseEdits = compileEdits(config.response)
  const tlsEdits = compileEdits(config.tlsResponse)
  const host = hostOf(config.request)
  const cors = config.cors && new Cors(config.cors)
  const hidesPeer = config.request.some(
    ([name, value]) => /^x-forwarded-for$/i.test(name) && !value,
  )
  const isAllowed = config.allowedHosts && compileHostCheck(config.allowedHosts)
  const isMarked = compileTlsMarkers(config.tlsMarkers ?? [])

  const onRequest = (request: EdgeRequest): DirectResponse | null => {
    // The preflight comes first, because an edit may hide Origin from the task.
    const preflight = cors?.respondToPreflight(request)
    if (preflight) return preflight

    applyEdits(requestEdits, request.fields)
    if (host !== null) request.setHost(host)
    if (hidesPeer) request.hidesPeer = true
    return isAllowed?.(request) === false ? hostNotAllowed : null
  }

  if (responseEdits.length + tlsEdits.length === 0 && cors === undefined) return { onRequest }
  return {
    onRequest,
    onResponse({ fields }, request) {
      applyEdits(responseEdits, fields)
      if (request.isTls || isMarked(request)) applyEdits(tlsEdits, fields)
      cors?.addFields(fields, request)
    },
  }
}

/** Adds a field name to `Vary`, unless it is listed. */
export function addVary(fields: EditableFields, name: string): void {
  const listed = fields.values(varyName).join(',').toLowerCase().split(',')
  if (!listed.some((each) => each.trim() === name.toLowerCase())) fields.add(varyName, ascii(name))
}

function compileEdits(edits: readonly HeaderEdit[]): CompiledEdit[] {
  return edits
    .map(([name, value]) => ({ name: new FieldName(name), value: fieldValue(value) }))
    .filter(({ name }) => !name.isReserved)
}

function applyEdits(edits: readonly CompiledEdit[], fields: EditableFields): void {
  for (const { name, value } of edits) {
    if (value.length === 0) fields.remove(name)
    else fields.set(name, value)
  }
}

/**
 * Compiles `sslProxyHeaders`: a request with one of these fields counts as HTTPS. The usual marker
 * `X-Forwarded-Proto: https` includes `wss`.
 */
function compileTlsMarkers(markers: readonly HeaderEdit[]): (request: EdgeRequest) => boolean {
  const readsProto = markers.some(
    ([name, value]) => /^x-forwarded-proto$/i.test(name) && value === 'https',
  )
  const compiled = markers.map(([name, value]) => ({ name: new FieldName(name), value }))
  return (request) => {
    for (const { name, value } of compiled) if (request.fields.get(name) === value) return true
    return readsProto && request.isForwardedHttps
  }
}

function compileHostCheck({
  names,
  fields,
}: NonNullable<HeadersMiddleware['allowedHosts']>): (request: EdgeRequest) => boolean {
  const proxyNames = fields.map((name) => new FieldName(name))
  return (request) => {
    const stated = proxyNames.map((name) => request.fields.get(name)).find((value) => value !== '')
    return names.includes((stated ?? request.host).toLowerCase())
  }
}

function hostOf(edits: readonly HeaderEdit[]): Uint8Array | null {
  const text = edits.findLast(([name]) => name.toLowerCase() === 'host')?.[1]
  if (!text) return null
  const host = fieldValue(text)
  if (isAuthority(host, 0, host.length)) return host
  throw new Error(`${JSON.stringify(text)} is not a valid Host`)
}

/** Cross-origin resource sharing (Fetch Standard §3.3), with the fields that Traefik sends. */
class Cors {
  readonly #policy: CorsPolicy
  readonly #patterns: readonly RE2JS[]
  readonly #preflightFields: TextFields
  /**
   * The lists that have `*` beside credentials. A browser then reads `*` as a plain name, so a
   * preflight gets the names that it has asked for.
   */
  readonly #wildcardLists: readonly { readonly name: string; readonly requestName: FieldName }[]
  readonly #responseEdits: readonly CompiledEdit[]

  constructor(policy: CorsPolicy) {
    this.#policy = policy
    this.#patterns = policy.originPatterns.map((pattern) => RE2JS.compile(pattern))
    const compile = (...edits: HeaderEdit[]): CompiledEdit[] => {
      if (policy.allowsCredentials) edits.push(['Access-Control-Allow-Credentials', 'true'])
      return compileEdits(edits.filter(([, value]) => value !== ''))
    }
    this.#responseEdits = compile([
      'Access-Control-Expose-Headers',
      policy.exposedHeaders.join(','),
    ])

    const lists = [
      {
        name: 'Access-Control-Allow-Headers',
        requestName: requestHeadersName,
        allowed: policy.headers,
      },
      {
        name: 'Access-Control-Allow-Methods',
        requestName: requestMethodName,
        allowed: policy.methods,
      },
    ]
    this.#wildcardLists = lists.filter(
      ({ allowed }) => policy.allowsCredentials && allowed.includes('*'),
    )
    this.#preflightFields = compile(
      ...lists.map(({ name, allowed }): HeaderEdit => [name, allowed.join(',')]),
      ['Access-Control-Max-Age', String(policy.maxAgeSeconds ?? '')],
    ).map(({ name, value }) => [name.text, latin1(value)])
  }

  respondToPreflight(request: EdgeRequest): DirectResponse | null {
    const { fields } = request
    if (!fields.has(requestMethodName) || !fields.has(originName)) return null
    if (request.method !== 'OPTIONS') return null

    const answer = new Map(this.#preflightFields)
    const origin = this.#allowedOrigin(request)
    if (origin !== null) answer.set(allowOriginName.text, origin)
    for (const { name, requestName } of this.#wildcardLists) {
      const requested = fields.values(requestName).join(',')
      if (requested === '' || requested.length > maxRequestedLength) answer.delete(name)
      else answer.set(name, requested)
    }
    return { status: 200, reason: '', fields: [...answer], body: '' }
  }

  addFields(fields: EditableFields, request: EdgeRequest): void {
    const origin = this.#allowedOrigin(request)
    if (origin !== null) fields.set(allowOriginName, ascii(origin))
    applyEdits(this.#responseEdits, fields)
    if (this.#policy.addsVary) addVary(fields, 'Origin')
  }

  /**
   * Returns the value of Access-Control-Allow-Origin, or null. Unlike in Traefik 3.7.6, `*` never
   * becomes the request's origin: with credentials, every site could then read a user's data.
   */
  #allowedOrigin({ fields }: EdgeRequest): string | null {
    const { origins, allowsCredentials } = this.#policy
    const origin = fields.get(originName)
    const firstMatch = origins.find((each) => each === '*' || each === origin) ?? null
    if (origin === '' || (firstMatch !== null && !allowsCredentials)) return firstMatch

    // Browsers refuse `*` with credentials, so it must not hide an origin that is listed after it.
    const isListed =
      origins.includes(origin) || this.#patterns.some((pattern) => pattern.test(origin))
    return isListed ? origin : firstMatch
  }
}
