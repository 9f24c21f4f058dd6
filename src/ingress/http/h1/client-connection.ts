type AllOptions = import('../../../routing/route-table.ts').ListenerConfig['options']
import type { CloseCause, Slab } from '../../../io/loop.ts'
import type { ByteStream, StreamHandler } from '../../../io/byte-stream.ts'
import { BidirectionalCopy } from '../../../io/bidirectional-copy.ts'
import type { Indexed } from '../../../io/indexed-set.ts'
import type { DownstreamSocket } from '../../../io/socket-stream.ts'
import type { ListenerConfig } from '../../../routing/route-table.ts'
import type { FailureKind } from '../../../wire/ingress-counts.ts'
import { AccessLogEntry } from '../access-log-entry.ts'
import { askerOf } from '../client-address.ts'
import { dropBody } from './drop-body.ts'
import { Exchange, type ExchangeHost, type Refusal } from '../exchange.ts'
import { PipelineBuffer } from './pipeline-buffer.ts'
import type { HttpPort } from '../http-port.ts'
import { MessageWriter } from './message-writer.ts'
import {
  closeField,
  encodeOwnAnswer,
  headProblems,
  verdicts,
  type LocalReply,
} from '../local-reply.ts'
import { Persistence } from './keep-alive.ts'
import type { RequestHead } from './request-parser.ts'
import { RequestReader } from './request-reader.ts'
import type { ResponseHead } from './response-parser.ts'
import { refusalOf } from './request-rules.ts'
import { rewriteRequest, type Hop } from './request-encoder.ts'
import type { ClientSide } from './response-encoder.ts'
import type { BufferSlice } from './upstream-connection.ts'
import { exchangeWaitMs, idleWaitMs, joinedWaitMs, lingerDeadlineMs, looks } from '../timeouts.ts'

/**
 * `idle`: between requests. `discarding`: the answer is complete, the request's body not yet.
 * `lingering`: we have said our last, and wait for the client to have read it.
 */
type Phase = 'idle' | 'head' | 'exchange' | 'discarding' | 'lingering' | 'joined' | 'over'

const discardedBytesMax = 1024 * 1024

/** A client's connection: one request after the other, answered in their order. */
export class ClientConnection implements StreamHandler, ExchangeHost, Indexed {
  setIndex = 0
  readonly client: DownstreamSocket
  readonly out: MessageWriter
  asker = ''
  isClientEnded = false
  /** When something is to happen if nothing else does. */
  deadlineMs = Number.POSITIVE_INFINITY
  readonly #port: HttpPort
  readonly #onFinished: (connection: ClientConnection) => void
  readonly #hop: Hop
  readonly #exchange: Exchange
  readonly #intake: RequestReader
  readonly #note: AccessLogEntry
  readonly #held: PipelineBuffer
  readonly #persistence = new Persistence()
  #junction: BidirectionalCopy | null = null
  #listener: ListenerConfig
  #phase: Phase = 'idle'
  /** The number of the last one at this port. */
  #request = 0
  #isHeadRequest = false
  #requests = 0
  #discardedBytes = 0
  #isReading = false
  #isPumping = false
  /** When its head began, or its lingering. */
  #startedMs = 0

  constructor(
    given: {
      readonly client: DownstreamSocket
      readonly listener: ListenerConfig
      readonly hop: Hop
    },
    port: HttpPort,
    onFinished: (connection: ClientConnection) => void,
  ) {
    this.client = given.client
    this.#listener = given.listener
    this.#hop = given.hop
    this.#port = port
    this.#onFinished = onFinished
    this.out = new MessageWriter(given.client, port.deps.loop)
    this.#held = new PipelineBuffer(port.deps.loop)
    this.#exchange = new Exchange(this, port)
    this.#intake = new RequestReader(port.deps.loop, port.heads)
    this.#note = new AccessLogEntry(port, this.#exchange, this)
    given.client.setHandler(this)
  }

  start(): void {
    this.#settle()
  }

  /** The ingress ends: whoever is idle is let go soon. */
  finish(): void {
    this.#arm()
  }

  reset(): void {
    if (this.#phase === 'over') return
    this.#exchange.abort('client-gone')
    if (this.#junction === null) this.client.reset()
    else this.#junction.reset('reset')
    this.#finish()
  }

  cutShort(): void {
    this.out.flush()
    this.client.resetAfterFlush()
    this.#finish()
  }

  onReceive(_end: ByteStream, slab: Slab, offset: number, length: number): void {
    if (this.#phase === 'over' || this.#phase === 'lingering') {
      this.#port.deps.loop.release(slab)
      return this.#arm()
    }
    if (this.#held.push(slab, offset, length)) this.#settle()
    else this.reset()
  }

  onEnd(): void {
    this.isClientEnded = true
    this.#settle()
  }

  onDrained(): void {
    this.#exchange.clientDrained()
    this.#settle()
  }

  onClosed(_end: ByteStream, _cause: CloseCause): void {
    this.#exchange.abort('client-gone')
    this.#finish()
  }

  clientSide(head: ResponseHead): ClientSide {
    const side = this.#persistence
    side.answered(head, this.#exchange.body)
    side.staysOpen &&= !this.#port.isEnding
    side.keepAlive = this.#port.keepAlive(this.#listener.options)
    this.#note.answered(head.status)
    return side
  }

  onReady(): void {
    this.#settle()
  }

  onProgress(): void {
    this.#arm()
  }

  onRefused(refusal: Refusal): void {
    this.#answer(refusal, this.#exchange.body.isDone)
  }

  onDone(): void {
    this.#note.end(true)
    if (this.#persistence.staysOpen)
      this.#phase = this.#exchange.body.isDone ? 'idle' : 'discarding'
    else this.#linger()
    this.#settle()
  }

  onJoined(upstream: ByteStream, rest: BufferSlice | null): void {
    this.#phase = 'joined'
    const onFinished = (): void => {
      this.#exchange.left()
      this.#finish()
    }
    this.#junction = new BidirectionalCopy({ left: this.client, right: upstream }, { onFinished })
    if (rest !== null) this.client.send(rest.slab, rest.offset, rest.length)
    this.#held.sendTo(upstream)
    this.#junction.start()
    if (this.isClientEnded) upstream.shutdown()
    this.#arm()
  }

  /** `deadlineMs` has passed. */
  expire(): void {
    switch (this.#phase) {
      case 'idle':
      case 'discarding':
        return this.#linger()
      case 'head':
        return this.#refuseHead(verdicts.slowHead, 'client-timeout')
      case 'exchange':
        return this.#expireExchange()
      case 'joined':
        // The junction counts looks between which nothing has passed.
        if ((this.#junction?.countIdleTicks() ?? 0) > looks) this.reset()
        return this.#arm()
      case 'lingering':
        this.client.close()
        return this.#finish()
      case 'over':
    }
  }

  /** Reads what there is to read, then sees to it that more comes when it is wanted. */
  #settle(): void {
    if (this.#isPumping) return
    this.#isPumping = true
    while (this.#takesMore()) {
      const piece = this.#held.take()
      if (piece === null) break
      this.#read(piece)
    }
    this.#isPumping = false
    if (this.isClientEnded && this.#held.isEmpty) this.#afterClientEnd()
    if (this.#phase === 'over' || this.#phase === 'joined') return
    this.#regulate()
    this.#arm()
  }

  #takesMore(): boolean {
    if (this.#phase === 'exchange') return this.#exchange.takesBody
    if (this.#phase === 'discarding') return true
    // Whoever does not read its answers is asked for no further question.
    return (this.#phase === 'idle' || this.#phase === 'head') && !this.#exchange.isClientFull
  }

  #read(piece: BufferSlice): void {
    if (this.#phase === 'exchange') this.#readBody(piece)
    else if (this.#phase === 'discarding') this.#discard(piece)
    else this.#readHead(piece)
  }

  /** A client that goes away is noticed only while it is read from. */
  #regulate(): void {
    const wantsMore = this.#held.isEmpty && !this.#exchange.isUpstreamFull
    if (wantsMore === this.#isReading) return
    this.#isReading = wantsMore
    if (wantsMore) this.client.resume()
    else this.client.pause()
  }

  #readHead(piece: BufferSlice): void {
    if (this.#phase === 'idle') {
      this.#phase = 'head'
      this.#startedMs = this.#port.nowMs()
      this.#intake.begin(this.#listener.options.maxHeadBytes)
    }
    const progress = this.#intake.feed(piece)
    if (progress === 'whole') return this.#take(this.#intake.head, piece)
    this.#port.deps.loop.release(piece.slab)
    if (progress === 'more') return
    const status = this.#intake.head.problem || 400
    this.#refuseHead({ status, because: headProblems[status] }, 'bad-request')
  }

  /** It is not whole, or none at all. */
  #refuseHead(verdict: LocalReply, kind: FailureKind): void {
    this.#request = this.#port.nextRequest()
    this.asker = this.#hop.host
    this.#isHeadRequest = false
    this.#note.begin(this.#request, this.#listener, null)
    this.#port.counters.failed(kind)
    this.#answer(verdict, false)
  }

  /** A head is whole: all that is needed of it leaves it now, before its slab goes. */
  #take(head: RequestHead, piece: BufferSlice): void {
    this.#requests += 1
    this.#discardedBytes = 0
    this.#request = this.#port.nextRequest()
    this.#listener = this.#port.listener ?? this.#listener
    this.asker = askerOf(head.fields, this.#hop)
    this.#isHeadRequest = head.isHead
    this.#persistence.asked(head)
    const { options } = this.#listener
    const refusal = refusalOf(head, this.#hop.via, options)
    const rewritten = rewriteRequest(head, this.#hop, this.#port)
    this.#note.begin(this.#request, this.#listener, head)
    const rest = this.#intake.restOf(piece)
    if (rest !== null) this.#held.putBack(rest)
    if (refusal === null) {
      this.#phase = 'exchange'
      this.#note.passedOn()
      this.#exchange.begin(head, rewritten, options.maxHeadBytes)
    } else {
      this.#port.counters.failed('bad-request')
      this.#answer(refusal, !head.hasBody)
    }
    this.#intake.forget()
  }

  #readBody(piece: BufferSlice): void {
    const rest = this.#exchange.feed(piece)
    if (rest === 'malformed') return this.#giveUp(verdicts.badBody, 'bad-request')
    if (rest !== null) this.#held.putBack(rest)
    const { maxBodyBytes } = this.#listener.options
    if (maxBodyBytes !== null && this.#exchange.body.dataBytes > maxBodyBytes) {
      this.#giveUp(verdicts.tooLarge, 'bad-request')
    }
  }

  #discard(piece: BufferSlice): void {
    const { body } = this.#exchange
    const rest = dropBody(body, piece, this.#port.deps.loop)
    this.#discardedBytes += piece.length
    if (rest !== null && rest !== 'malformed') this.#held.putBack(rest)
    if (rest === 'malformed' || this.#discardedBytes > discardedBytesMax) this.#linger()
    else if (body.isDone) this.#phase = 'idle'
  }

  /** FIN came, and everything before it has been read. */
  #afterClientEnd(): void {
    this.#persistence.staysOpen = false
    switch (this.#phase) {
      case 'idle':
      case 'head':
      case 'discarding':
        return this.#linger()
      case 'exchange':
        if (this.#exchange.body.isDone) return
        return this.#giveUp(verdicts.shortBody, 'client-gone')
      case 'lingering':
      case 'joined':
      case 'over':
    }
  }

  #expireExchange(): void {
    if (this.#exchange.countIdleTicks() < looks) {
      this.deadlineMs += this.#waitMs(this.#listener.options)
      return
    }
    switch (this.#exchange.waitsFor) {
      case 'body':
        return this.#giveUp(verdicts.slowBody, 'client-timeout')
      case 'continue':
        if (this.#listener.options.answerTimeoutMs !== null) return this.#timeOutResponse()
        return this.#giveUp(verdicts.slowBody, 'client-timeout')
      case 'client':
      case 'answer-body-in-doubt':
        this.#exchange.abort('client-timeout')
        return this.reset()
      case 'room':
      case 'answer':
      case 'answer-in-doubt':
      case 'answer-body':
        return this.#timeOutResponse()
      case 'task':
    }
  }

  #timeOutResponse(): void {
    const { answerTimeoutMs } = this.#listener.options
    if (this.#exchange.isAnswered) return this.#giveUp(verdicts.slowTask, 'answer-timeout')
    // Without a timeout label only a client that has sent FIN gets here. The task is not at fault.
    const isLabelled = answerTimeoutMs !== null
    const detail = isLabelled
      ? `no response within response-timeout (${answerTimeoutMs} ms)`
      : 'no response yet, and the client has closed its side'
    this.#exchange.report(verdicts.slowTask, detail)
    this.#giveUp(verdicts.slowTask, isLabelled ? 'answer-timeout' : 'client-timeout')
  }

  /** What has begun to be answered cannot be answered otherwise: only a reset says so. */
  #giveUp(verdict: LocalReply, kind: FailureKind): void {
    const { isAnswered } = this.#exchange
    this.#exchange.abort(kind)
    if (isAnswered) this.reset()
    else this.#answer(verdict, this.#exchange.body.isDone)
  }

  #answer({ status, because }: LocalReply, mayStay: boolean): void {
    const isWanted = this.#persistence.staysOpen && !this.isClientEnded
    const stays = mayStay && isWanted && !this.#port.isEnding
    const connection = stays ? this.#port.keepAlive(this.#listener.options) : closeField
    const answer = { status, because, requestId: this.#port.requestIdOf(this.#request), connection }
    this.out.bytes(encodeOwnAnswer({ ...answer, isHead: this.#isHeadRequest }))
    this.#note.answered(status)
    this.#note.end(true)
    if (stays) {
      this.#phase = 'idle'
      // What costs no task's time could keep this thread busy for ever: one such answer a turn.
      this.#held.rest(() => this.#settle())
    } else this.#linger()
    this.#settle()
  }

  #linger(): void {
    if (this.#phase === 'over') return
    this.#phase = 'lingering'
    this.#held.drop()
    this.#startedMs = this.#port.nowMs()
    this.#arm()
    this.client.shutdown()
    this.client.resume()
  }

  /** The whole of a head has one time, everything else starts again with each sign of life. */
  #arm(): void {
    const { options } = this.#listener
    if (this.#phase === 'over') return
    this.#exchange.quietLooks = 0
    const nowMs = this.#port.nowMs()
    this.deadlineMs = nowMs + this.#waitMs(options)
    if (this.#phase === 'head') this.deadlineMs = this.#startedMs + options.headTimeoutMs
    if (this.#phase === 'lingering') this.deadlineMs = lingerDeadlineMs(this.#startedMs, nowMs)
  }

  #waitMs(options: AllOptions): number {
    if (this.#phase === 'discarding') return options.bodyTimeoutMs
    if (this.#phase === 'joined') return joinedWaitMs(options) / looks
    if (this.#phase === 'exchange') return exchangeWaitMs(options, this.#exchange.waitsFor) / looks
    return idleWaitMs(options, { isNew: this.#requests === 0, isEnding: this.#port.isEnding })
  }

  #finish(): void {
    if (this.#phase === 'over') return
    this.#note.end(this.#phase === 'joined')
    this.#phase = 'over'
    this.deadlineMs = Number.POSITIVE_INFINITY
    this.#held.drop()
    this.#intake.forget()
    this.#onFinished(this)
  }
}
