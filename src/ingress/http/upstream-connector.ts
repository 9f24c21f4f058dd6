import type { Endpoint, ListenerConfig } from '../../routing/route-table.ts'
import type { CancelDial } from '../upstream/local-dialer.ts'
import type { DialFailure, DialHandler, ByteStream } from '../../io/byte-stream.ts'
import type { DownstreamSocket } from '../../io/socket-stream.ts'
import { ConnectRetry, type RetryHandler } from '../upstream/connect-retry.ts'
import type { UpstreamHost } from './upstream-host.ts'
import type { HttpPort } from './http-port.ts'
import { UpstreamConnection } from './h1/upstream-connection.ts'

/**
 * `exhausted`: this node has nothing left to dial with. `lost`: the request was sent, its connection
 * is gone, and nobody else could take it.
 */
export type NoUpstreamReason = 'no-service' | 'no-task' | 'connect' | 'exhausted' | 'lost'

export interface ConnectorHandler {
  /** A connection that is ready for one question; the backend counts it as in flight. */
  onFound(upstream: UpstreamConnection, backend: UpstreamHost): void
  onNothing(because: NoUpstreamReason): void
}

/** Finds a request its connection: an idle one, or a new one to a task that was not tried yet. */
export class UpstreamConnector implements DialHandler, RetryHandler {
  /** The last failed dial of this request, for the log; null if there was none. */
  lastFailure: { readonly task: string; readonly cause: string } | null = null
  readonly #client: DownstreamSocket
  readonly #port: HttpPort
  readonly #finder: ConnectorHandler
  readonly #search: ConnectRetry
  #isRepeatable = false
  /** Whoever balancing by source is about. */
  #asker = ''
  /** After an idle connection was lost: what one of a task's does, the others may do as well. */
  #needsNew = false
  #dialled: UpstreamHost | null = null
  #isSeeking = false
  #cancelDial: CancelDial | null = null

  constructor(client: DownstreamSocket, port: HttpPort, finder: ConnectorHandler) {
    this.#client = client
    this.#port = port
    this.#finder = finder
    this.#search = new ConnectRetry(port.deps, this)
  }

  begin(isRepeatable: boolean, asker: string): void {
    this.#asker = asker
    this.lastFailure = null
    this.#search.begin()
    this.#needsNew = false
    this.#isRepeatable = isRepeatable
    this.#seek()
  }

  /** Once more: the last connection was lost. `isBackendFine`: it only closed what was idle. */
  again(backend: UpstreamHost, isBackendFine: boolean): void {
    this.#needsNew = true
    if (isBackendFine) this.#search.forgive(backend.task)
    this.#seek()
  }

  /** Nobody is interested any more. */
  cancel(): void {
    this.#isSeeking = false
    this.#cancelDial?.()
    this.#cancelDial = null
    this.#dialled?.ejection.recordCancel()
    this.#letGo()
    this.#search.end()
  }

  onOpen(end: ByteStream): void {
    const backend = this.#dialled
    this.#cancelDial = null
    this.#dialled = null
    if (!this.#isSeeking || backend === null) {
      end.reset()
      return
    }
    const { deps, heads } = this.#port
    const upstream = new UpstreamConnection(end, { loop: deps.loop, heads }, (lost) =>
      backend.lost(lost),
    )
    this.#found(upstream, backend)
  }

  onFailed(failure: DialFailure): void {
    const backend = this.#dialled
    this.#cancelDial = null
    this.#letGo()
    if (backend === null || !this.#isSeeking) return
    const cause = failure.kind === 'failed' ? failure.cause : failure.kind
    this.lastFailure = { task: backend.task, cause }
    if (failure.kind === 'failed') this.#countFailure(backend)
    else backend.ejection.recordCancel()
    if (this.#search.failed(backend.task, failure)) this.#seek()
    else this.#nothing('connect')
  }

  onAgain(): void {
    if (this.#isSeeking && this.#dialled === null) this.#seek()
  }

  onWaited(): void {
    if (this.#isSeeking && this.#dialled === null) this.#nothing(this.#because)
  }

  #countFailure(backend: UpstreamHost): void {
    backend.counters.failed('connect')
    const nowMs = this.#port.nowMs()
    if (!backend.ejection.recordFailure(nowMs, 'refusal')) return
    backend.counters.ejections += 1
    this.#port.counters.ejections += 1
  }

  #seek(): void {
    this.#isSeeking = true
    const { listener } = this.#port
    if (listener === undefined) {
      this.#nothing('no-service')
      return
    }
    const endpoint = this.#port.pick(listener, this.#search.tried, this.#asker)
    if (endpoint === null) this.#wait()
    else this.#ask(endpoint, listener)
  }

  #ask(endpoint: Endpoint, listener: ListenerConfig): void {
    const backend = this.#port.backendOf(endpoint)
    this.#search.offer(endpoint.task)
    backend.counters.inFlight += 1
    backend.ejection.recordAttempt()
    // A PROXY header is true for one client's connection only: there is nothing to share.
    const { proxyProtocol = listener.options.proxyProtocol } = endpoint
    const isShared = proxyProtocol === 'none'
    backend.isShared = isShared
    const nowMs = this.#port.nowMs()
    const idle = isShared && !this.#needsNew ? backend.take(nowMs, this.#isRepeatable) : null
    if (idle !== null) {
      this.#found(idle, backend)
      return
    }
    this.#dialled = backend
    const request = {
      task: endpoint.task,
      generation: endpoint.generation,
      targetPort: endpoint.targetPort,
      proxyProtocol,
      connectTimeoutMs: listener.options.connectTimeoutMs,
      client: this.#client.remoteAddress,
      destination: this.#client.localAddress,
    }
    // A dial may be answered before the call returns: then there is nothing left to cancel.
    const cancel = this.#port.deps.dialer.dial(endpoint, request, this)
    if (this.#dialled === backend) this.#cancelDial = cancel
  }

  #found(upstream: UpstreamConnection, backend: UpstreamHost): void {
    this.#isSeeking = false
    this.#search.end()
    this.#finder.onFound(upstream, backend)
  }

  #nothing(because: NoUpstreamReason): void {
    this.#isSeeking = false
    this.#search.end()
    this.#finder.onNothing(because)
  }

  #wait(): void {
    // Who took the request and went away without an answer would do so again.
    const isLost = this.#needsNew && this.#search.obstacle === null
    if (isLost || !this.#search.wait()) this.#nothing(this.#because)
  }

  get #because(): NoUpstreamReason {
    const { obstacle } = this.#search
    if (obstacle === 'exhausted') return obstacle
    if (this.#needsNew) return 'lost'
    return obstacle === null ? 'no-task' : 'connect'
  }

  #letGo(): void {
    if (this.#dialled !== null) this.#dialled.counters.inFlight -= 1
    this.#dialled = null
  }
}
