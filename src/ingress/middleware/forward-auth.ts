import { RE2JS } from 're2js'
import type { Clock } from '#mesh/base/clock.ts'
import type { ForwardAuthMiddleware } from '#model/edge/middleware.ts'
import { ascii } from '../http/message/char-classes.ts'
import type { EdgeRequest } from '../http/message/edge-request.ts'
import { setCookieName, type EdgeResponse } from '../http/message/edge-response.ts'
import { FieldName } from '../http/message/editable-fields.ts'
import type { DirectResponse } from '../http/message/local-reply.ts'
import type { TextFields } from '../http/message/message.ts'
import { startSubrequest, type SubrequestResponse, type SubrequestSender } from './auth-client.ts'
import type { MiddlewareStep, PendingStep } from './middleware-step.ts'

/**
 * Limit on the total size of the authentication server's cookies that are added to one response.
 */
const maxCookieBytes = 16 * 1024
const responseTooLarge = {
  status: 401,
  reason: 'the authentication server sent too large a response',
}
/** Whether a name from `fold` is X-Real-Ip or an X-Forwarded field. */
const isForwardHeader = (name: string): boolean => /^x-(?:forwarded-|real-ip$)/.test(name)

/**
 * Traefik's `forwardauth`. It sends the request's header fields to another server. A 2xx response
 * lets the request pass, and the client gets any other response. If there is none, it gets a 500.
 */
export class ForwardAuth implements MiddlewareStep {
  readonly onResponse?: (response: EdgeResponse, request: EdgeRequest) => void
  readonly #config: ForwardAuthMiddleware
  readonly #send: SubrequestSender
  readonly #clock: Clock
  readonly #url: URL
  /** The names of the request fields that the server gets, in lower case. If empty, it gets all. */
  readonly #requestNames: ReadonlySet<string>
  readonly #responseNames: ReadonlySet<string>
  readonly #responsePattern: RE2JS | null

  constructor(config: ForwardAuthMiddleware, send: SubrequestSender, clock: Clock) {
    const { requestHeaders, responseHeaders, responseHeaderPattern: pattern } = config
    this.#config = config
    this.#send = send
    this.#clock = clock
    this.#url = new URL(config.url)
    this.#requestNames = new Set(requestHeaders.map((name) => name.toLowerCase()))
    this.#responseNames = new Set(responseHeaders.map(fold))
    this.#responsePattern = pattern ? RE2JS.compile(pattern, RE2JS.CASE_INSENSITIVE) : null
    if (config.responseCookies.length > 0) this.onResponse = addCookies
  }

  onRequest(request: EdgeRequest): PendingStep {
    const url = this.#url
    const fields = this.#fieldsOf(request)
    const purpose = `forwardauth to ${url.host}`
    const subrequest = { url, fields, affinity: request.affinity, purpose }
    const { response, cancel } = startSubrequest(this.#send, subrequest, this.#clock)
    return { result: response.then((reply) => this.#decide(request, reply)), cancel }
  }

  #fieldsOf(request: EdgeRequest): TextFields {
    const { trustsForwardHeaders, dropsForwardHeaders } = this.#config
    const received = request.fields.toList()
    const trusted = (name: string): string[] =>
      trustsForwardHeaders
        ? received.filter(([each]) => fold(each) === fold(name)).map(([, value]) => value)
        : []
    const orTrusted = (name: string, value: string) => [name, trusted(name)[0] ?? value] as const
    const forwarded: TextFields = [
      ['X-Forwarded-For', [...trusted('X-Forwarded-For'), request.peerAddress].join(', ')],
      orTrusted('X-Forwarded-Method', request.method),
      orTrusted('X-Forwarded-Proto', request.isTls ? 'https' : 'http'),
      orTrusted('X-Forwarded-Host', request.host),
      orTrusted('X-Forwarded-Uri', request.target),
      ...(dropsForwardHeaders ? [['X-Forwarded-Port', portOf(request)] as const] : []),
    ]

    const replaced = new Set(forwarded.map(([name]) => fold(name)))
    const hasForwardPolicy = trustsForwardHeaders || dropsForwardHeaders
    const isSent = (name: string): boolean => {
      if (hasForwardPolicy && isForwardHeader(fold(name))) return trustsForwardHeaders
      return this.#requestNames.size === 0 || this.#requestNames.has(name.toLowerCase())
    }
    return [...received.filter(([name]) => isSent(name) && !replaced.has(fold(name))), ...forwarded]
  }

  #decide(request: EdgeRequest, response: SubrequestResponse): DirectResponse | null {
    const { status, body } = response
    const fields = response.fields.filter(([name]) => !new FieldName(name).isReserved)
    if (status < 200 || status > 599) throw new Error(`forwardauth got the status ${status}`)
    const { maxResponseBytes = Infinity, signInUrl, userHeader } = this.#config
    const user = fields.find(([name]) => name.toLowerCase() === userHeader?.toLowerCase())?.[1]
    if (user) request.userName = Buffer.from(user, 'latin1').toString()

    if (body.length > maxResponseBytes) return responseTooLarge
    if (status === 401 && signInUrl !== undefined) {
      return { status: 302, reason: 'see the Location header', fields: [['Location', signInUrl]] }
    }
    if (status >= 300) return { status, reason: '', fields: this.#resolveLocation(fields), body }

    // The client's own values go even if the server sends none, or it could claim to be anyone.
    for (let index = 0; index < request.fields.fieldCount; index++) {
      if (this.#isCopied(request.fields.nameAt(index))) request.fields.removeAt(index)
    }
    for (const [name, value] of fields) {
      if (this.#isCopied(name)) request.fields.add(new FieldName(name), ascii(value))
      const isListedCookie =
        fold(name) === 'set-cookie' && this.#config.responseCookies.includes(cookieNameOf(value))
      if (isListedCookie) request.authCookies = [...request.authCookies, value]
    }

    if (request.authCookies.join('').length <= maxCookieBytes) return null
    throw new Error(`forwardauth got more than ${maxCookieBytes} bytes of cookies`)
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

  #isCopied(name: string): boolean {
    if (this.#responseNames.has(fold(name))) return true
    const pattern = this.#responsePattern
    return pattern !== null && (pattern.test(name) || pattern.test(fold(name)))
  }
}

/**
 * Adds the authentication server's cookies to a response, in place of the task's cookies of the
 * same names.
 */
function addCookies({ fields }: EdgeResponse, { authCookies }: EdgeRequest): void {
  if (authCookies.length === 0) return
  const names = new Set(authCookies.map(cookieNameOf))
  const kept = fields.values(setCookieName).filter((cookie) => !names.has(cookieNameOf(cookie)))
  fields.remove(setCookieName)
  for (const cookie of [...kept, ...authCookies]) fields.add(setCookieName, ascii(cookie))
}

const portOf = ({ host, hostname, isForwardedHttps, isTls }: EdgeRequest): string =>
  host.slice(hostname.length + 1) || (isTls || isForwardedHttps ? '443' : '80')

const cookieNameOf = (cookie: string): string => (cookie.split('=')[0] ?? '').trim()

/**
 * Returns a field name in lower case and with `-` for all punctuation, which is how some servers
 * read it.
 */
const fold = (name: string): string => name.toLowerCase().replaceAll(/[^a-z\d]/g, '-')
