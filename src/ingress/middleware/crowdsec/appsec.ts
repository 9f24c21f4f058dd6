// The step that shows each request to AppSec, in the protocol that CrowdSec documents for bouncers.
import { isPublicIp } from '#mesh/base/ip-address.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import type { AppSecMiddleware } from '#model/edge/middleware.ts'
import { ascii } from '../../http/message/char-classes.ts'
import type { BodyStart, EdgeRequest } from '../../http/message/edge-request.ts'
import { FieldName } from '../../http/message/editable-fields.ts'
import type { DirectResponse } from '../../http/message/local-reply.ts'
import { loginUpstreamKey } from '../../upstream/login-servers.ts'
import type {
  MiddlewareStep,
  PendingStep,
  Subrequest,
  SubrequestResponse,
} from '../middleware-step.ts'
import { compileClients, refusalOf, type BouncerRefusal } from './bouncer-client.ts'
import type { BouncerState, ServerCounters } from './bouncer-state.ts'
import { describeStatus, isEnforced, userAgent } from './local-api.ts'

const prefix = 'X-Crowdsec-Appsec-'
const foldedPrefix = ascii(prefix.toLowerCase())
const names = {
  apiKey: new FieldName(`${prefix}Api-Key`),
  ip: new FieldName(`${prefix}Ip`),
  verb: new FieldName(`${prefix}Verb`),
  host: new FieldName(`${prefix}Host`),
  uri: new FieldName(`${prefix}Uri`),
  userAgent: new FieldName(`${prefix}User-Agent`),
  httpVersion: new FieldName(`${prefix}Http-Version`),
}
const versions = { http10: ascii('10'), http11: ascii('11'), http2: ascii('20') }
const contentTypeName = new FieldName('Content-Type')
const streamingType = /^application\/(?:grpc(?:$|[+;])|connect\+)/i
/** Matches a path that an application may read as another one. */
const ambiguousPath = /[%;\\]|\/\/|\/\.\.?(?:\/|$)/
/** The statuses of a proxy in front of AppSec. */
const unreachableStatuses = [502, 503, 504]

/** Lets a request pass if AppSec allows it. AppSec gets its head, and the start of its body. */
export class AppSec implements MiddlewareStep, Subrequest {
  readonly upstream: string
  readonly purpose = 'the question to AppSec'
  readonly timeoutMs: number
  readonly mayWait: boolean
  readonly #config: AppSecMiddleware
  readonly #state: BouncerState
  readonly #url: URL
  readonly #apiKey: Uint8Array
  readonly #clientsOf: (request: EdgeRequest) => readonly string[]
  readonly #counters: ServerCounters

  constructor(config: AppSecMiddleware, state: BouncerState) {
    this.upstream = loginUpstreamKey(config) ?? ''
    this.timeoutMs = config.timeoutMs
    this.mayWait = config.refusesIfUnreachable
    this.#config = config
    this.#state = state
    this.#url = new URL(config.url)
    this.#apiKey = ascii(config.apiKey)
    this.#clientsOf = compileClients(config)
    this.#counters = state.countersOf(config)
  }

  onRequest(request: EdgeRequest): DirectResponse | PendingStep | null {
    if (this.#clientsOf(request).length === 0 || this.#isExcluded(request)) return null
    const { framing, isHttp2, fields } = request
    const { maxBodyBytes, refusesStreams } = this.#config

    // The body of a gRPC call may last until its response has ended.
    const isStream =
      isHttp2 && framing === 'chunked' && streamingType.test(fields.get(contentTypeName))
    if (isStream && refusesStreams) return this.#refuse('unchecked')
    const hasBody = framing !== 'none' && framing !== 0 && !isStream && maxBodyBytes > 0
    return hasBody ? this.#askWithBody(request) : this.#state.send(this, request)
  }

  writeHead(head: EdgeRequest, request: EdgeRequest): void {
    head.loadGet(this.#url)
    this.#writeFields(head, request)
  }

  readonly decide = ({ status, body }: SubrequestResponse): DirectResponse | null => {
    if (status !== 200 && status !== 403) {
      const { refusesIfUnreachable, refusesOnError } = this.#config
      const refuses = unreachableStatuses.includes(status) ? refusesIfUnreachable : refusesOnError
      return this.#onFailure(describeStatus(status), refuses)
    }
    this.#state.recordAnswer(this.#counters, null)
    if (status === 200) return null

    // A challenge cannot be shown, and must not be passed over.
    const { action, http_status: wanted } = parseJsonObject(body) ?? {}
    if (action === 'challenge') this.#counters.challengedAtMs = this.#counters.askedAtMs
    const isKnown = typeof action === 'string' && action !== 'challenge'
    if (isKnown && !isEnforced(action, this.#config)) return null
    const refusal = this.#refuse('blocked')
    const isError = typeof wanted === 'number' && /^[45]\d\d$/.test(String(wanted))
    return isError ? { ...refusal, status: wanted } : refusal
  }

  readonly decideFailure = (reason: string): DirectResponse | null =>
    this.#onFailure(reason, this.#config.refusesIfUnreachable)

  #onFailure(reason: string, refuses: boolean): DirectResponse | null {
    this.#state.recordAnswer(this.#counters, reason)
    return refuses ? this.#refuse('unchecked') : null
  }

  #refuse(refusal: BouncerRefusal): DirectResponse {
    this.#counters[refusal] += 1
    return refusalOf(this.#config, refusal)
  }

  /** Returns the address that AppSec blames. A peer on the internet cannot have another address banned. */
  #reportedClientOf(request: EdgeRequest): string {
    const [client = '', named = client] = this.#clientsOf(request)
    return named === client || isPublicIp(client) ? client : named
  }

  #isExcluded(request: EdgeRequest): boolean {
    const { excluded } = this.#config
    if (excluded.length === 0) return false
    const { path } = request
    const hosts = ['', request.host.toLowerCase(), request.hostname.toLowerCase()]
    const isBelow = (folder: string): boolean =>
      `${path}/`.startsWith(folder.replace(/\/?$/, '/')) && !ambiguousPath.test(path)
    return excluded.some((it) => hosts.includes(it.host) && (it.path === '/' || isBelow(it.path)))
  }

  #askWithBody(request: EdgeRequest): PendingStep {
    let question: PendingStep | undefined
    return {
      wait: (onResult, onFailed) =>
        request.collector?.collectBody(request, this.#config.maxBodyBytes, (body) => {
          question = this.#state.send(body.length === 0 ? this : this.#withBody(body), request)
          question.wait(onResult, onFailed)
        }),
      cancel: () => question?.cancel(),
    }
  }

  #withBody(body: BodyStart): Subrequest {
    const { upstream, purpose, timeoutMs, mayWait, decide, decideFailure } = this
    const writeHead = (head: EdgeRequest, request: EdgeRequest): void => {
      head.loadPost(this.#url, body.length)
      this.#writeFields(head, request)
    }
    return { upstream, purpose, timeoutMs, mayWait, decide, decideFailure, body, writeHead }
  }

  #writeFields({ fields }: EdgeRequest, request: EdgeRequest): void {
    const received = request.fields
    fields.copyFrom(received)
    for (let index = 0; index < received.fieldCount; index++) {
      const isSent = received.isPlain(index) && !received.hasPrefix(index, foldedPrefix)
      if (!isSent) fields.removeAt(index)
    }

    const add = (name: FieldName, from: number, to: number): void => {
      fields.beginField(name)
      fields.write(received.bytes, from, to)
      fields.endField()
    }
    add(names.verb, request.methodFrom, request.methodTo)
    add(names.host, request.hostFrom, request.hostTo)
    add(names.uri, request.targetFrom, request.targetTo)
    const agent = received.indexOf(userAgent.name)
    if (agent >= 0) add(names.userAgent, received.valueFrom(agent), received.valueTo(agent))

    const http1 = request.minorVersion === 0 ? versions.http10 : versions.http11
    fields.add(names.httpVersion, request.isHttp2 ? versions.http2 : http1)
    fields.add(names.ip, ascii(this.#reportedClientOf(request)))
    fields.add(names.apiKey, this.#apiKey)
    fields.set(userAgent.name, userAgent.value)
  }
}
