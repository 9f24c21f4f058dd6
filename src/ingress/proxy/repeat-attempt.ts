import type { ByteStream, DialFailure } from '#platform/io/byte-stream.ts'
import type { Slab } from '#platform/io/loop.ts'
import type { CancelDial } from '../upstream/local-dialer.ts'
import type { ClientAffinity } from '../http/message/client-affinity.ts'
import { EdgeResponse, setCookieName } from '../http/message/edge-response.ts'
import {
  plainBody,
  type BodyData,
  type BodyFormat,
  type ResponseHead,
} from '../http/message/message.ts'
import type {
  EncodedHead,
  ResponseHandler,
  StreamResetReason,
  UpstreamStream,
} from '../http/message/streams.ts'
import type { ConnectionPool } from './connection-pool.ts'
import type { HttpDial } from './host-dialer.ts'
import type { HttpContext } from './http-context.ts'
import type { HttpUpstream, UpstreamHost } from './http-upstream.ts'

/** Longest wait for the head of a repeat's response. The client gets its 404 after that. */
export const repeatTimeoutMs = 5000

/**
 * The request fields that would turn a 200 into a 206 or a 304. A browser sends them when it reloads a
 * page, and needs its script then too.
 */
const conditionalNames = ['if-none-match', 'if-modified-since', 'if-range', 'range']

/** The task on which a request is repeated, and how to reach it. */
export interface RepeatTarget extends Pick<HttpDial, 'endpoint' | 'request' | 'scheme'> {
  readonly upstream: HttpUpstream
  /** The client whose private pool is used, or null for the shared pool. */
  readonly owner: ClientAffinity | null
  readonly head: EncodedHead
  readonly maxHeadBytes: number
}

/** The stream of a repeat that got a 200. Its host counts the request as in flight. */
export interface FoundRepeat extends Pick<HttpDial, 'endpoint'> {
  readonly host: UpstreamHost
  readonly pool: ConnectionPool
  readonly stream: UpstreamStream
}

/** Takes over the stream of a repeat, and returns the receiver of its response. */
export type AdoptRepeat = (found: FoundRepeat) => ResponseHandler

/** Receives the outcome of a `RepeatAttempt`: one call, unless the attempt is cancelled. */
interface RepeatOutcomes {
  readonly onFound: AdoptRepeat
  /** The task has answered with another status than 200, or not in time. */
  onMissed(): void
}

/**
 * Sends a request once more, to one given task. Unlike a `Connector`, it tries no other task and never
 * waits for a task. It starts and fails in deferred actions, because a codec is on the stack at both times.
 */
export class RepeatAttempt implements ResponseHandler {
  readonly #target: RepeatTarget
  readonly #context: HttpContext
  readonly #outcomes: RepeatOutcomes
  readonly #host: UpstreamHost
  readonly #pool: ConnectionPool
  readonly #cancelTimeout: () => void
  #cancelDial: CancelDial | null = null
  #stream: UpstreamStream | null = null
  /** The receiver of the 200. */
  #receiver: ResponseHandler | null = null
  #isPending = true

  constructor(target: RepeatTarget, context: HttpContext, outcomes: RepeatOutcomes) {
    this.#target = target
    this.#context = context
    this.#outcomes = outcomes
    this.#host = target.upstream.hostOf(target.endpoint)
    this.#pool = this.#host.beginAttempt(target.owner)
    this.#cancelTimeout = context.deps.clock.after(repeatTimeoutMs, () => this.#miss())
    context.deps.loop.defer(() => this.#start())
  }

  /** Ends the attempt without an outcome. It does nothing once there is one. */
  cancel(): void {
    if (!this.#isPending) return
    this.#isPending = false
    this.#cancelTimeout()
    this.#cancelDial?.()
    this.#stream?.reset()
    this.#host.outlierDetector.recordCancel()
    this.#host.counters.inFlight -= 1
  }

  onResponseHead(head: ResponseHead): BodyFormat {
    const stream = this.#stream
    if (head.status !== 200 || stream === null) {
      this.#miss()
      return plainBody
    }

    this.#isPending = false
    this.#cancelTimeout()
    const { endpoint } = this.#target
    this.#receiver = this.#outcomes.onFound({
      endpoint,
      host: this.#host,
      pool: this.#pool,
      stream,
    })

    // A cookie of the other version could replace the visitor's session.
    const withoutCookies = new EdgeResponse()
    withoutCookies.load(head)
    withoutCookies.fields.remove(setCookieName)
    return this.#receiver.onResponseHead(withoutCookies)
  }

  onResponseData(slab: Slab, body: BodyData): void {
    if (this.#receiver === null) this.#context.deps.loop.release(slab)
    else this.#receiver.onResponseData(slab, body)
  }

  onResponseEnd(): void {
    this.#receiver?.onResponseEnd()
  }

  onUpstreamReset(reason: StreamResetReason): void {
    if (this.#receiver !== null) return this.#receiver.onUpstreamReset(reason)

    // The task may have closed an idle connection just before the request.
    const wasStale = this.#stream?.isReused === true && !this.#stream.hasResponseBegun
    this.#stream = null
    if (wasStale) this.#dial()
    else this.#miss()
  }

  // The request has no body and offers no upgrade, and the client needs no hint from this task.

  onUpgrade(_head: ResponseHead, connection: ByteStream): void {
    connection.reset()
  }

  onInterim(): void {}

  onUpstreamDrained(): void {}

  #start(): void {
    if (!this.#isPending) return
    const { head, scheme } = this.#target
    head.removeFields(conditionalNames)
    this.#context.sweeps.wake()
    const pooled = this.#pool.acquireStream(scheme, this.#context.nowMs(), true)
    if (pooled === null) this.#dial()
    else this.#send(pooled)
  }

  #dial(): void {
    const { endpoint, request, scheme, upstream } = this.#target
    const onFailed = (failure: DialFailure): void => {
      upstream.recordDialFailure(this.#host, failure)
      this.#miss()
    }
    const onOpen = (stream: UpstreamStream): void => this.#send(stream)
    const dial = { endpoint, request, scheme, mayShare: false, onOpen, onFailed }
    this.#cancelDial = this.#pool.dialer.dial(dial, this.#context)
  }

  #send(stream: UpstreamStream): void {
    this.#stream = stream
    this.#host.counters.requests += 1
    stream.sendHead(this.#target.head, this.#target.maxHeadBytes, this)
    stream.flush()
    if (this.#stream === stream) stream.resume()
  }

  #miss(): void {
    if (!this.#isPending) return
    this.cancel()
    this.#context.deps.loop.defer(() => this.#outcomes.onMissed())
  }
}
