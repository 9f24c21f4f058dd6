import { RE2JS } from 're2js'
import type { ForwardAuthMiddleware } from '#model/edge/middleware.ts'
import { ascii } from '../http/message/char-classes.ts'
import { forwardedNames, type EdgeRequest } from '../http/message/edge-request.ts'
import { setCookieName, type EdgeResponse } from '../http/message/edge-response.ts'
import { FieldName, type EditableFields } from '../http/message/editable-fields.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import type { TextFields } from '../http/message/message.ts'
import { loginUpstreamKey } from '../upstream/login-servers.ts'
import type {
  MiddlewareStep,
  PendingStep,
  Subrequest,
  SubrequestResponse,
  SubrequestSender,
} from './middleware-step.ts'

/**
 * Limit on the total size of the authentication server's cookies that are added to one response.
 */
const maxCookieBytes = 16 * 1024
const responseTooLarge = {
  status: 401,
  reason: 'the authentication server sent too large a response',
}
const methodName = new FieldName('X-Forwarded-Method')
const uriName = new FieldName('X-Forwarded-Uri')
const forwardedPrefix = ascii('x-forwarded-')
const schemes = { http: ascii('http'), https: ascii('https') }
const listSeparator = ascii(', ')

/**
 * Traefik's `forwardauth`. It sends the request's header fields to another server. A 2xx response
 * lets the request pass, and the client gets any other response. If there is none, it gets a 500.
 */
export class ForwardAuth implements MiddlewareStep, Subrequest {
  readonly upstream: string
  readonly purpose: string
  readonly onResponse?: (response: EdgeResponse, request: EdgeRequest) => void
  readonly #config: ForwardAuthMiddleware
  readonly #send: SubrequestSender
  readonly #url: URL
  /** The names of the request fields that the server gets, in lower case. If empty, it gets all. */
  readonly #requestNames: readonly Uint8Array[]
  readonly #responseNames: readonly Uint8Array[]
  readonly #responsePattern: RE2JS | null

  constructor(config: ForwardAuthMiddleware, send: SubrequestSender) {
    const { requestHeaders, responseHeaders, responseHeaderPattern: pattern } = config
    const upstream = loginUpstreamKey(config)
    if (upstream === undefined) throw new Error('the address of forwardauth is no HTTP URL')

    this.upstream = upstream
    this.#config = config
    this.#send = send
    this.#url = new URL(config.url)
    this.purpose = `forwardauth to ${this.#url.host}`
    this.#requestNames = requestHeaders.map((name) => ascii(name.toLowerCase()))
    this.#responseNames = responseHeaders.map((name) => ascii(fold(name)))
    this.#responsePattern = pattern ? RE2JS.compile(pattern, RE2JS.CASE_INSENSITIVE) : null
    if (config.responseCookies.length > 0) this.onResponse = addCookies
  }

  onRequest(request: EdgeRequest): PendingStep {
    request.hasLogin = true
    return this.#send(this, request)
  }

  writeHead(head: EdgeRequest, request: EdgeRequest): void {
    const { fields } = head
    const received = request.fields
    head.loadGet(this.#url)
    fields.copyFrom(received)
    for (let index = 0; index < received.fieldCount; index++) {
      if (!this.#isSent(received, index)) fields.removeAt(index)
    }

    const { bytes } = received
    this.#setForwardedFor(fields, request.peerAddress)
    this.#setForwarded(fields, methodName, bytes.subarray(request.methodFrom, request.methodTo))
    this.#setForwarded(fields, forwardedNames.proto, request.isTls ? schemes.https : schemes.http)
    this.#setForwarded(
      fields,
      forwardedNames.host,
      bytes.subarray(request.hostFrom, request.hostTo),
    )
    this.#setForwarded(fields, uriName, bytes.subarray(request.targetFrom, request.targetTo))
    if (this.#config.dropsForwardHeaders) fields.set(forwardedNames.port, ascii(portOf(request)))
  }

  decide(response: SubrequestResponse, request: EdgeRequest): DirectResponse | null {
    const { status, fields, body } = response
    if (status < 200 || status > 599) throw new Error(`forwardauth got the status ${status}`)
    const { maxResponseBytes = Infinity, signInUrl, userHeader, responseCookies } = this.#config
    const user = userHeader && valueOf(fields.toList(), userHeader)
    if (user) request.userName = Buffer.from(user, 'latin1').toString()

    if (body.length > maxResponseBytes) return responseTooLarge
    if (status === 401 && signInUrl !== undefined) {
      return { status: 302, reason: 'see the Location header', fields: [['Location', signInUrl]] }
    }
    if (status >= 300) {
      return { status, reason: '', fields: this.#resolveLocation(fields.toList()), body }
    }

    // The client's own values go even if the server sends none, or it could claim to be anyone.
    for (let index = 0; index < request.fields.fieldCount; index++) {
      if (this.#isCopied(request.fields, index)) request.fields.removeAt(index)
    }
    for (let index = 0; index < fields.fieldCount; index++) {
      if (fields.isRemoved(index)) continue
      if (this.#isCopied(fields, index)) request.fields.addFrom(fields, index)
    }
    if (responseCookies.length === 0) return null

    const isListed = (cookie: string): boolean => responseCookies.includes(cookieNameOf(cookie))
    request.authCookies = [...request.authCookies, ...fields.values(setCookieName).filter(isListed)]
    if (request.authCookies.join('').length <= maxCookieBytes) return null
    throw new Error(`forwardauth got more than ${maxCookieBytes} bytes of cookies`)
  }

  /** Whether the server gets this field of the client's request. */
  #isSent(fields: EditableFields, index: number): boolean {
    if (!fields.isPlain(index)) return false
    const { trustsForwardHeaders, dropsForwardHeaders } = this.#config
    const hasForwardPolicy = trustsForwardHeaders || dropsForwardHeaders
    if (hasForwardPolicy && isForwardHeader(fields, index)) return trustsForwardHeaders

    for (const name of this.#requestNames) {
      if (fields.equalsIgnoreCase(fields.nameFrom(index), fields.nameTo(index), name)) return true
    }
    return this.#requestNames.length === 0
  }

  /** Replaces all X-Forwarded-For fields by the list of their trusted values and the peer. */
  #setForwardedFor(fields: EditableFields, peerAddress: string): void {
    fields.beginField(forwardedNames.for)
    for (let index = 0; index < fields.fieldCount; index++) {
      if (!fields.isNamed(index, forwardedNames.for.bytes) || fields.isRemoved(index)) continue
      fields.removeAt(index)
      if (!this.#config.trustsForwardHeaders) continue
      fields.writeValueOf(fields, index)
      fields.write(listSeparator, 0, listSeparator.length)
    }
    fields.write(ascii(peerAddress), 0, peerAddress.length)
    fields.endField()
  }

  /** Replaces all fields of a name by the first trusted value, or else by `value`. */
  #setForwarded(fields: EditableFields, name: FieldName, value: Uint8Array): void {
    const trusted = this.#config.trustsForwardHeaders ? fields.indexOf(name) : -1
    fields.remove(name)
    if (trusted < 0) fields.add(name, value)
    else fields.addFrom(fields, trusted)
  }

  /**
   * Makes a relative Location absolute against the server's URL. A relative address means a page of
   * the server, but the client would look for it at the route's host.
   */
  #resolveLocation(fields: TextFields): TextFields {
    if (this.#config.keepsLocation) return fields
    return fields.map(([name, value]) => {
      const isRelative = fold(name) === 'location' && value !== '' && !URL.canParse(value)
      return [name, (isRelative && URL.parse(value, this.#config.url)?.href) || value]
    })
  }

  /** Whether fields of this name are copied from the server's response to the request. */
  #isCopied(fields: EditableFields, index: number): boolean {
    for (const name of this.#responseNames) if (fields.isNamed(index, name)) return true
    const pattern = this.#responsePattern
    if (pattern === null) return false
    const name = fields.nameAt(index)
    return pattern.test(name) || pattern.test(fold(name))
  }
}

/** Whether a field is X-Real-Ip or an X-Forwarded field. */
const isForwardHeader = (fields: EditableFields, index: number): boolean =>
  fields.hasPrefix(index, forwardedPrefix) || fields.isNamed(index, forwardedNames.realIp.bytes)

const valueOf = (fields: TextFields, wanted: string): string | undefined =>
  fields.find(([name]) => name.toLowerCase() === wanted.toLowerCase())?.[1]

/**
 * Adds the authentication server's cookies to a response, in place of the task's cookies of the
 * same names.
 */
function addCookies({ fields }: EdgeResponse, { authCookies }: EdgeRequest): void {
  if (authCookies.length === 0) return
  const names = new Set(authCookies.map(cookieNameOf))
  const retained = fields.values(setCookieName).filter((cookie) => !names.has(cookieNameOf(cookie)))
  fields.remove(setCookieName)
  for (const cookie of [...retained, ...authCookies]) fields.add(setCookieName, ascii(cookie))
}

const portOf = ({ host, hostname, isForwardedHttps, isTls }: EdgeRequest): string =>
  host.slice(hostname.length + 1) || (isTls || isForwardedHttps ? '443' : '80')

const cookieNameOf = (cookie: string): string => (cookie.split('=')[0] ?? '').trim()

/**
 * Returns a field name in lower case and with `-` for all punctuation, which is how some servers
 * read it.
 */
const fold = (name: string): string => name.toLowerCase().replaceAll(/[^a-z\d]/g, '-')
