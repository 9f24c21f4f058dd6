// The step that refuses banned clients, in the modes `stream` and `live`.
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { CrowdSecMiddleware } from '#model/edge/middleware.ts'
import type { BanListKey, BanVerdict } from '#wire/crowdsec.ts'
import type { EdgeRequest } from '../../http/message/edge-request.ts'
import type { DirectResponse } from '../../http/message/local-reply.ts'
import { loginUpstreamKey } from '../../upstream/login-servers.ts'
import type { MiddlewareStep, PendingStep, SubrequestResponse } from '../middleware-step.ts'
import { wordsOf } from './address-table.ts'
import { listKeyOf, verdictOf } from './ban-list.ts'
import { compileClients, refusalOf } from './bouncer-client.ts'
import type { BouncerState, ServerCounters } from './bouncer-state.ts'
import { DecisionReader, describeStatus, writeDecisionsRequest } from './local-api.ts'

/** Refuses the clients that CrowdSec has banned, and by default all clients while it does not answer. */
export class BanCheck implements MiddlewareStep {
  readonly #config: CrowdSecMiddleware
  readonly #state: BouncerState
  readonly #key: BanListKey
  readonly #clientsOf: (request: EdgeRequest) => readonly string[]
  readonly #counters: ServerCounters

  constructor(config: CrowdSecMiddleware, state: BouncerState) {
    this.#config = config
    this.#state = state
    this.#key = listKeyOf(config)
    this.#clientsOf = compileClients(config)
    this.#counters = state.countersOf(config)
  }

  onRequest(request: EdgeRequest): DirectResponse | PendingStep | null {
    const [client, named] = this.#clientsOf(request)
    const result = client === undefined ? null : this.#judge(client, request)
    if (named === undefined) return result
    if (result === null) return this.#judge(named, request)
    return 'status' in result ? result : followedBy(result, () => this.#judge(named, request))
  }

  #judge(client: string, request: EdgeRequest): DirectResponse | PendingStep | null {
    if (this.#config.mode === 'live') return this.#ask(client, request)

    const verdict = this.#lookUp(client)
    if (verdict !== null) return this.#enforce(verdict)
    return this.#config.awaitsList ? this.#awaitList(client) : null
  }

  #enforce(verdict: BanVerdict): DirectResponse | null {
    if (verdict === 'allowed') return null
    this.#counters[verdict] += 1
    return refusalOf(this.#config, verdict)
  }

  /** Judges a client by the node's list. Returns null while the first list is on its way. */
  #lookUp(client: string): BanVerdict | null {
    const list = this.#state.listOf(this.#key)
    if (list === undefined) return this.#state.isFetched(this.#key) ? null : 'unchecked'
    const address = wordsOf(client)
    return address === null ? 'unchecked' : verdictOf(list, address, this.#state.clock)
  }

  /** Waits for the first list, which follows within the timeout even if CrowdSec does not answer. */
  #awaitList(client: string): PendingStep {
    let stop: (() => void) | undefined
    return {
      wait: (onResult) => {
        stop = this.#state.watch(() => {
          const verdict = this.#lookUp(client)
          if (verdict === null) return
          stop?.()
          onResult(this.#enforce(verdict))
        })
      },
      cancel: () => stop?.(),
    }
  }

  /** Asks the local API about a client, unless its answer is still cached. */
  #ask(client: string, request: EdgeRequest): DirectResponse | PendingStep | null {
    const config = this.#config
    const { answers, send } = this.#state
    const cacheKey = `${this.#key.id} ${config.cacheMs} ${client}`
    const isBanned = answers.get(cacheKey)
    if (isBanned !== undefined) return this.#enforce(isBanned ? 'banned' : 'allowed')

    const decideFailure = (reason: string): DirectResponse | null => {
      this.#state.recordAnswer(this.#counters, reason)
      return this.#enforce(config.maxFailures === null ? 'allowed' : 'unchecked')
    }
    const decide = (response: SubrequestResponse): DirectResponse | null => {
      const bannedMs = readBannedMs(response, config)
      if (typeof bannedMs === 'string') return decideFailure(bannedMs)

      this.#state.recordAnswer(this.#counters, null)
      const maxAge = Math.min(config.cacheMs, bannedMs || Infinity)
      if (maxAge > 0) answers.set(cacheKey, bannedMs > 0, { maxAge })
      return this.#enforce(bannedMs > 0 ? 'banned' : 'allowed')
    }

    const ip = client.replace(/%.*/, '')
    return send(
      {
        upstream: loginUpstreamKey(config) ?? '',
        purpose: 'the question to CrowdSec',
        timeoutMs: config.timeoutMs,
        mayWait: config.maxFailures !== null,
        writeHead: (head) => writeDecisionsRequest(head, config, { ip }),
        decide,
        decideFailure,
      },
      request,
    )
  }
}

/** Returns a step that goes on with `next` if the request passes `first`. */
function followedBy(
  first: PendingStep,
  next: () => DirectResponse | PendingStep | null,
): PendingStep {
  let current = first
  return {
    wait: (onResult, onFailed) =>
      first.wait((refusal) => {
        const result = refusal ?? next()
        if (result === null || 'status' in result) return onResult(result)
        current = result
        result.wait(onResult, onFailed)
      }, onFailed),
    cancel: () => current.cancel(),
  }
}

/** Returns how long a client stays banned, which is 0 without a ban, or why the response does not say. */
function readBannedMs(
  { status, body }: SubrequestResponse,
  config: CrowdSecMiddleware,
): number | string {
  if (status !== 200) return describeStatus(status)
  let bannedMs = 0
  const reader = new DecisionReader(config, ({ remainingMs }) => {
    bannedMs = Math.max(bannedMs, remainingMs)
  })
  try {
    reader.write(body)
    reader.end()
    return bannedMs
  } catch (cause) {
    return errorMessage(cause)
  }
}
