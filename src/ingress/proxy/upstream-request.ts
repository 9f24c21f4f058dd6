import { assert } from '#mesh/base/assert.ts'
import type { ByteStream, DialHandler } from '#platform/io/byte-stream.ts'
import type { Slab } from '#platform/io/loop.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import {
  plainBody,
  type BodyFormat,
  type BufferSlice,
  type ResponseHead,
} from '../http/message/message.ts'
import type { ResponseHandler, UpstreamStream } from '../http/message/streams.ts'
import type { CancelDial, DialRequest } from '../upstream/local-dialer.ts'
import type { ConnectionPool } from './connection-pool.ts'
import type { HttpDial } from './host-dialer.ts'
import type { HttpContext } from './http-context.ts'
import type { UpstreamHost } from './http-upstream.ts'
import type { OutgoingRequest } from './outgoing-request.ts'

/** Waits for the head of the response to an attempt that no exchange follows. */
export interface HeadWaiter {
  readonly timeoutMs: number
  /**
   * Takes the response by giving the stream another handler, and returns that handler's format.
   * Returns null to drop the response.
   */
  onHead?(head: ResponseHead): BodyFormat | null
  /** The attempt has ended without a response that was taken. */
  onMissed(): void
}

/**
 * One attempt to get a response from one task, like Envoy's `UpstreamRequest`. It owns the host, the
 * pool and the stream, and the host counts it as in flight from `begin` until `release`. It can then
 * be used again, so that a request does not allocate.
 *
 * The response goes straight to the handler of `send`. Only an attempt with a `HeadWaiter` is the
 * handler of its own stream.
 */
export class UpstreamRequest implements ResponseHandler {
  /** The task that is being dialled or has the request. Both are null outside an attempt. */
  endpoint: Endpoint | null = null
  host: UpstreamHost | null = null
  /** Null until the request is sent, and once the task's part has ended. */
  stream: UpstreamStream | null = null
  readonly #request: OutgoingRequest
  readonly #context: HttpContext
  #pool: ConnectionPool | null = null
  #waiter: HeadWaiter | null = null
  /** Set by `sendAlone`. Without it, a stale connection is not replaced. */
  #dialRequest: DialRequest | null = null
  #cancelDial: CancelDial | null = null
  #cancelTimeout: (() => void) | null = null

  constructor(request: OutgoingRequest, context: HttpContext) {
    this.#request = request
    this.#context = context
  }

  /** Whether the task has the request, and has sent no byte of a response. */
  get isUnanswered(): boolean {
    return this.stream?.hasResponseBegun === false
  }

  /** Whether the end of the stream may only mean that the task has closed an idle connection. */
  get isStale(): boolean {
    return this.isUnanswered && this.stream?.isReused === true
  }

  requireHost(): UpstreamHost {
    assert(this.host !== null, 'an attempt begins before its host is dialled or used')
    return this.host
  }

  /**
   * Begins an attempt at a task.
   *
   * @param isClientShown - The connection carries the client's address, so no other client may use it.
   */
  begin(endpoint: Endpoint, isClientShown: boolean): void {
    const { upstream, affinity, isBound } = this.#request
    if (isBound) affinity.bind(upstream.key, endpoint.task)
    this.endpoint = endpoint
    this.host = upstream.hostOf(endpoint)
    this.#pool = this.host.beginAttempt(isBound || isClientShown ? affinity : null)

    // Only a sweep takes a request from a silent node, and closes the pool of a client that has left.
    const isRemote = endpoint.node !== this.#context.deps.routes.table?.self
    if (isRemote || this.#pool.isPrivate) this.#context.sweeps.wake()
  }

  /** Returns a stream on an open connection, or null if the attempt must dial. */
  acquireStream(): UpstreamStream | null {
    const { needsNewConnection, scheme, isIdempotent } = this.#request
    if (needsNewConnection) return null
    return this.#requirePool().acquireStream(scheme, this.#context.nowMs(), isIdempotent)
  }

  dial(request: DialRequest, handler: DialHandler<UpstreamStream>): CancelDial {
    const { endpoint } = this
    assert(endpoint !== null, 'an attempt begins before it dials')
    const host = this.requireHost()
    const { upstream, scheme, needsNewConnection } = this.#request
    const dial: HttpDial = {
      endpoint,
      request,
      scheme,
      // A retry is the first stream of its connection, which no limit on streams can refuse.
      mayShare: !needsNewConnection && this.#waiter === null,
      onOpen: (stream) => handler.onOpen(stream),
      onFailed: (failure) => {
        upstream.recordDialFailure(host, failure)
        handler.onFailed(failure)
      },
    }
    return this.#requirePool().dialer.dial(dial, this.#context)
  }

  /** Starts the request on `stream`. The caller flushes and resumes the stream. */
  send(stream: UpstreamStream, handler: ResponseHandler): void {
    const head = this.#request.requireHead()
    this.stream = stream
    this.requireHost().counters.requests += 1
    const authority = this.endpoint?.server?.authority
    if (authority !== undefined) head.setHost(authority)
    stream.sendHead(head, this.#request.listener.options.maxHeadBytes, handler)
  }

  /**
   * Pools the connection after a complete response, or closes it. A private one is kept only for a login.
   *
   * @param isSent - The whole request body has gone to the task.
   */
  releaseStream(isSent: boolean): void {
    const { stream } = this
    if (stream === null) return

    const pool = this.#requirePool()
    const { isBound, route } = this.#request
    const isDraining = this.#context.isDraining || this.requireHost().isDraining
    if (stream.isReusable && isSent && !isDraining && (isBound || !pool.isPrivate)) {
      pool.release(stream, this.#context.nowMs(), route.upstream.options.connections)
    } else pool.close(stream, this.#context.nowMs())
    this.stream = null
  }

  /** Ends the attempt. Its stream must have been released, reset or handed on. */
  release(): void {
    if (this.host !== null) this.host.counters.inFlight -= 1
    this.endpoint = null
    this.host = null
    this.#pool = null
    this.stream = null
  }

  /** Aborts the attempt, which then says nothing about its task. */
  cancel(): void {
    this.#stopWaiting()
    this.#cancelDial?.()
    this.stream?.reset()
    this.host?.outlierDetector.recordCancel()
    this.release()
  }

  /** Sends a request without a body. Unlike a `Connector`, it tries no other task and waits for none. */
  sendAlone(request: DialRequest, waiter: HeadWaiter): void {
    this.#wait(waiter)
    this.#dialRequest = request
    const pooled = this.acquireStream()
    if (pooled === null) this.#dialAlone(request)
    else this.#sendHeadOnly(pooled)
  }

  /** Ends the attempt for its host, but leaves the request with the task until that answers. */
  abandon(waiter: HeadWaiter): void {
    const { stream } = this
    this.release()
    this.stream = stream
    stream?.setHandler(this)
    this.#wait(waiter)
  }

  // Called by the upstream codec, while there is a waiter.

  onResponseHead(head: ResponseHead): BodyFormat {
    const waiter = this.#stopWaiting()
    const format = waiter?.onHead?.(head) ?? null
    if (format !== null) return format
    this.#miss(waiter)
    return plainBody
  }

  onUpstreamReset(): void {
    const redial = this.isStale ? this.#dialRequest : null
    this.stream = null
    if (redial === null) this.#miss(this.#waiter)
    else this.#dialAlone(redial)
  }

  onUpgrade(_head: ResponseHead, connection: ByteStream, rest: BufferSlice | null): void {
    if (rest !== null) this.#context.deps.loop.release(rest.slab)
    connection.reset()
    this.#miss(this.#waiter)
  }

  // At the head of the response, the stream is reset or gets another handler.

  onResponseData(slab: Slab): void {
    this.#context.deps.loop.release(slab)
  }

  onResponseEnd(): void {}

  onInterim(): void {}

  onUpstreamDrained(): void {}

  #dialAlone(request: DialRequest): void {
    this.#cancelDial = this.dial(request, {
      onOpen: (stream) => this.#sendHeadOnly(stream),
      onFailed: () => this.#miss(this.#waiter),
    })
  }

  #sendHeadOnly(stream: UpstreamStream): void {
    this.send(stream, this)
    stream.flush()
    if (this.stream === stream) stream.resume()
  }

  #wait(waiter: HeadWaiter): void {
    this.#waiter = waiter
    this.#cancelTimeout = this.#context.deps.clock.after(waiter.timeoutMs, () => this.#miss(waiter))
  }

  /** Returns the waiter, which gets no further event. */
  #stopWaiting(): HeadWaiter | null {
    const waiter = this.#waiter
    this.#waiter = null
    this.#cancelTimeout?.()
    return waiter
  }

  #miss(waiter: HeadWaiter | null): void {
    this.cancel()
    waiter?.onMissed()
  }

  #requirePool(): ConnectionPool {
    assert(this.#pool !== null, 'a pool is chosen together with the host')
    return this.#pool
  }
}
