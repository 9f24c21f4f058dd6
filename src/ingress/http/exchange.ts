import { isServerError, type HostFailure } from '../../routing/outlier-detector.ts'
import type { ByteStream } from '../../io/byte-stream.ts'
import type { ByteBuffer } from '../../io/byte-buffer.ts'
import type { Slab } from '../../io/loop.ts'
import type { DownstreamSocket } from '../../io/socket-stream.ts'
import type { UpstreamHost } from './upstream-host.ts'
import { BodyReader, type BodyForm } from './h1/body-reader.ts'
import type { FailureKind } from '../../wire/ingress-counts.ts'
import type { HttpPort } from './http-port.ts'
import type { SavedHead } from './h1/saved-head.ts'
import type { MessageWriter } from './h1/message-writer.ts'
import type { LocalReply } from './local-reply.ts'
import { RetryBuffer } from './retry-buffer.ts'
import type { RequestHead } from './h1/request-parser.ts'
import type { ResponseHead } from './h1/response-parser.ts'
import { rewriteInterim, rewriteResponse, type ClientSide } from './h1/response-encoder.ts'
import {
  UpstreamConnector,
  type ConnectorHandler,
  type NoUpstreamReason,
} from './upstream-connector.ts'
import type {
  ResponseHandler,
  LossCause,
  BufferSlice,
  UpstreamConnection,
} from './h1/upstream-connection.ts'
import type { WaitingFor } from './timeouts.ts'

/** Why a request got no answer from a task. */
export interface Refusal extends LocalReply {
  readonly kind: FailureKind
}

/** The client's connection, as one exchange sees it. */
export interface ExchangeHost {
  readonly client: DownstreamSocket
  readonly out: MessageWriter
  /** Whose request it is, as far as proxies are believed. */
  readonly asker: string
  /** Its FIN has come. */
  readonly isClientEnded: boolean
  /** What the head of this answer has to say about the client's connection. */
  clientSide(head: ResponseHead): ClientSide
  /** The request's body may come, or come on. */
  onReady(): void
  /** Something was passed on. */
  onProgress(): void
  /** No answer has begun. */
  onRefused(refusal: Refusal): void
  /** The answer has begun, and will not be whole: the client gets what there is of it, then a reset. */
  cutShort(): void
  /** The answer is whole; the request perhaps not. */
  onDone(): void
  /** The two connections are one from here on. */
  onJoined(upstream: ByteStream, rest: BufferSlice | null): void
}

const attemptsMax = 3

/**
 * One request and its answer: passes both bodies on as they come, and asks another task when that is
 * safe. Reused from request to request of a client's connection.
 */
export class Exchange implements ResponseHandler, ConnectorHandler {
  readonly body = new BodyReader()
  isRunning = false
  /** The final answer's head is on its way to the client. */
  isAnswered = false
  isClientFull = false
  isUpstreamFull = false
  /** Looks since the last sign of life, or since one found that bytes had been taken. */
  quietLooks = 0
  /** Of the answer's body, so far. */
  answerBytes = 0
  /** Whom it was last sent to; stays when it is over. */
  backend: UpstreamHost | null = null
  readonly #host: ExchangeHost
  readonly #port: HttpPort
  readonly #seeker: UpstreamConnector
  #upstream: UpstreamConnection | null = null
  #backend: UpstreamHost | null = null
  /** As the task gets it. */
  #head: SavedHead | null = null
  readonly #question = { isHead: false, wantsUpgrade: false, maxHeadBytes: 0 }
  readonly #form = { keepsChunks: true, keepsTrailers: false }
  #knowsInterim = false
  /** The client holds its body back until the task has said something. */
  #awaitsContinue = false
  readonly #replay = new RetryBuffer()
  #attempts = 0
  #startedAtMs = 0
  #takenBytes = 0
  /** How the last upstream connection was lost, for the log. */
  #lossDetail = ''

  constructor(host: ExchangeHost, port: HttpPort) {
    this.#host = host
    this.#port = port
    this.#seeker = new UpstreamConnector(host.client, port, this)
  }

  begin(head: RequestHead, rewritten: ByteBuffer, maxHeadBytes: number): void {
    this.isRunning = true
    this.isAnswered = false
    this.isUpstreamFull = false
    this.answerBytes = 0
    this.backend = null
    this.body.begin(head.framing)
    this.#head = this.#port.heads.keep(rewritten)
    this.#question.isHead = head.isHead
    this.#question.wantsUpgrade = head.wantsUpgrade
    this.#question.maxHeadBytes = maxHeadBytes
    this.#form.keepsTrailers = head.acceptsTrailers
    this.#knowsInterim = head.minor === 1
    this.#replay.begin(head.isIdempotent)
    this.#awaitsContinue = head.expectsContinue
    this.#attempts = 1
    this.#startedAtMs = this.#port.nowMs()
    this.#port.counters.requests += 1
    this.#port.counters.inFlight += 1
    this.#port.budget.recordRequest()
    this.#seeker.begin(head.isIdempotent, this.#host.asker)
  }

  /** A task waits for more of the body. */
  get takesBody(): boolean {
    return this.#upstream !== null && !this.body.isDone && !this.isUpstreamFull
  }

  /** What the request waits for, for whoever looks at the clock. */
  get waitsFor(): WaitingFor {
    if (this.#upstream === null) return 'task'
    if (this.isClientFull) return 'client'
    if (this.isUpstreamFull) return 'room'
    if (!this.body.isDone && !this.#isBodyHeldBack()) return 'body'
    if (!this.body.isDone && !this.isAnswered) return 'continue'
    if (!this.isAnswered) return this.#host.isClientEnded ? 'answer-in-doubt' : 'answer'
    return this.#host.isClientEnded ? 'answer-body-in-doubt' : 'answer-body'
  }

  /** Whoever takes what waits for it is there, however slowly it does. */
  countIdleTicks(): number {
    const before = this.#takenBytes
    this.#takenBytes = this.#host.client.ackedBytes + (this.#upstream?.takenBytes ?? 0)
    const hasMoved = this.quietLooks > 0 && this.#takenBytes !== before
    this.quietLooks = hasMoved ? 1 : this.quietLooks + 1
    return this.quietLooks
  }

  /** Sends on what comes of the request's body; what does not belong to it comes back. */
  feed({ slab, offset, length }: BufferSlice): BufferSlice | 'malformed' | null {
    const { loop } = this.#port.deps
    const memory = loop.bytesOf(slab)
    const end = this.body.read(memory, offset, offset + length)
    if (end === null) {
      loop.release(slab)
      return 'malformed'
    }
    this.#replay.keep(memory, this.body)
    const restLength = offset + length - end
    // A copy: the slab goes with the body.
    const rest = restLength === 0 ? null : loop.wrap(memory.slice(end, offset + length))
    const hasRoom = this.#upstream?.out.forward(slab, this.body) ?? true
    if (!hasRoom) this.isUpstreamFull = true
    return rest === null ? null : { slab: rest, offset: 0, length: restLength }
  }

  /** Nothing more will come of it. */
  abort(kind: FailureKind): void {
    if (!this.isRunning) return
    this.#seeker.cancel()
    this.#upstream?.reset()
    this.#backend?.ejection.recordCancel()
    if (kind === 'answer-timeout') this.#blame('loss')
    this.#port.counters.failed(kind)
    this.#backend?.counters.failed(kind)
    this.#end()
  }

  /** The client has taken what it was sent. */
  clientDrained(): void {
    if (!this.isClientFull) return
    this.isClientFull = false
    this.#upstream?.resume()
  }

  onFound(upstream: UpstreamConnection, backend: UpstreamHost): void {
    this.#upstream = upstream
    this.#backend = backend
    this.backend = backend
    backend.counters.requests += 1
    upstream.ask(this.#question, this)
    if (this.#head !== null) upstream.out.head(this.#head)
    for (const piece of this.#replay.pieces) upstream.out.bytes(piece)
    this.#host.onReady()
    // Whatever of the body was there already went along with the head.
    if (this.#upstream === upstream && !upstream.out.flush()) this.isUpstreamFull = true
    if (this.#upstream === upstream) upstream.resume()
  }

  onNothing(because: NoUpstreamReason): void {
    const failure = this.#seeker.lastFailure
    if (failure !== null) this.report(refusals[because], `connect: ${failure.cause}`, failure.task)
    else this.report(refusals[because], because === 'lost' ? this.#lossDetail : 'no reachable task')
    this.#refuse(refusals[because])
  }

  onInterim(head: ResponseHead): void {
    if (head.status === 100 && this.#awaitsContinue) {
      this.#awaitsContinue = false
      this.#host.onProgress()
    }
    if (!this.#knowsInterim) return
    this.#host.out.head(rewriteInterim(head, this.#port.writer))
    this.#host.out.flush()
  }

  onAnswer(head: ResponseHead): BodyForm {
    this.#count(head.status)
    this.isAnswered = true
    const side = this.#host.clientSide(head)
    this.#host.out.head(rewriteResponse(head, side, this.#port.writer))
    this.#host.onProgress()
    this.#form.keepsChunks = side.knowsChunks
    return this.#form
  }

  onAnswerBody(slab: Slab, body: BodyReader): void {
    this.answerBytes = body.dataBytes
    if (!this.#host.out.forward(slab, body)) {
      this.isClientFull = true
      this.#upstream?.pause()
    }
    this.#host.onProgress()
  }

  onAnswered(): void {
    this.#host.out.flush()
    const upstream = this.#upstream
    const backend = this.#backend
    if (upstream !== null && backend !== null) this.#giveBack(upstream, backend)
    this.#end()
    this.#host.onDone()
  }

  onUpgraded(head: ResponseHead, end: ByteStream, rest: BufferSlice | null): void {
    this.#count(101)
    this.isAnswered = true
    this.#host.out.head(rewriteResponse(head, this.#host.clientSide(head), this.#port.writer))
    this.#host.out.flush()
    // Counts as in flight for as long as the two are joined.
    this.#upstream = null
    this.#host.onJoined(end, rest)
  }

  /** After `onJoined`, once both ends are closed. */
  left(): void {
    this.#end()
  }

  onRoom(): void {
    if (!this.isUpstreamFull) return
    this.isUpstreamFull = false
    this.#host.onReady()
  }

  onLost(cause: LossCause): void {
    const upstream = this.#upstream
    const backend = this.#backend
    if (upstream === null || backend === null) return
    // To close what was idle is a server's good right, and no sign that it does badly.
    const isFine = upstream.isReused && !upstream.hasAnswerBegun && cause !== 'malformed'
    if (!isFine) this.#blame('loss')
    const isUnanswered = !upstream.hasAnswerBegun && cause !== 'malformed'
    this.#lossDetail = cause === 'malformed' ? upstream.problem : lossDetails[cause]
    if (isUnanswered && this.#mayRepeat()) {
      this.#repeat(backend, isFine)
      return
    }
    if (this.isAnswered) {
      this.abort('broken-answer')
      this.#host.cutShort()
      return
    }
    const refusal = cause === 'malformed' ? refusals.malformed : refusals.lost
    this.report(refusal, this.#lossDetail)
    this.#refuse(refusal)
  }

  /** Reports a response of the ingress's own to the log, which throttles it. */
  report({ status, because }: LocalReply, detail: string, task = this.backend?.task): void {
    const { listener, deps } = this.#port
    if (listener !== undefined)
      deps.onGatewayError(listener, { status, reason: because, detail, task })
  }

  #isBodyHeldBack(): boolean {
    return this.#awaitsContinue && this.body.dataBytes === 0
  }

  #count(status: number): void {
    const nowMs = this.#port.nowMs()
    const latencyMs = nowMs - this.#startedAtMs
    this.#port.counters.answered(status, latencyMs)
    this.#backend?.counters.answered(status, latencyMs)
    if (isServerError(status)) {
      this.#backend?.latency.observeError(latencyMs, nowMs)
      this.#blame('error')
    } else {
      this.#backend?.latency.observe(latencyMs, nowMs)
      this.#backend?.ejection.recordSuccess()
    }
  }

  #mayRepeat(): boolean {
    if (!this.#replay.isPossible || this.#attempts >= attemptsMax) return false
    return this.#port.budget.tryRetry(this.#port.nowMs())
  }

  #repeat(backend: UpstreamHost, isBackendFine: boolean): void {
    this.#attempts += 1
    this.#port.counters.retries += 1
    backend.counters.retries += 1
    this.#letGo()
    this.isUpstreamFull = false
    this.#seeker.again(backend, isBackendFine)
  }

  #blame(failure: HostFailure): void {
    const backend = this.#backend
    if (!backend?.ejection.recordFailure(this.#port.nowMs(), failure)) return
    backend.counters.ejections += 1
    this.#port.counters.ejections += 1
  }

  #giveBack(upstream: UpstreamConnection, backend: UpstreamHost): void {
    const nowMs = this.#port.nowMs()
    const isKept = upstream.isReusable && this.body.isDone && this.#port.isWanted(backend)
    if (isKept && backend.isShared) backend.give(upstream, nowMs)
    else backend.close(upstream, nowMs)
  }

  #refuse(refusal: Refusal): void {
    this.#port.counters.failed(refusal.kind)
    this.#backend?.counters.failed(refusal.kind)
    this.#end()
    this.#host.onRefused(refusal)
  }

  #end(): void {
    if (!this.isRunning) return
    this.isRunning = false
    this.isUpstreamFull = false
    this.#port.counters.inFlight -= 1
    this.#letGo()
    this.#replay.forget()
    if (this.#head !== null) this.#port.heads.giveKept(this.#head)
    this.#head = null
  }

  #letGo(): void {
    if (this.#backend !== null) this.#backend.counters.inFlight -= 1
    this.#backend = null
    this.#upstream = null
  }
}

const lossDetails = {
  closed: 'the task closed the connection before the response head was complete',
  reset: 'the connection to the task was reset or lost',
} as const

const refusals = {
  'no-service': { status: 404, because: 'no service here any more', kind: 'no-task' },
  'no-task': { status: 503, because: 'no task of this service is ready', kind: 'no-task' },
  connect: { status: 502, because: 'no task accepts a connection', kind: 'connect' },
  exhausted: {
    status: 503,
    because: 'this node is out of descriptors, local ports or memory',
    kind: 'exhausted',
  },
  lost: { status: 502, because: 'the task went away unanswered', kind: 'broken-answer' },
  malformed: { status: 502, because: 'the task sent no valid answer', kind: 'broken-answer' },
} as const satisfies Record<string, Refusal>
