import type { Clock } from '../../../mesh/base/clock.ts'
import type { Endpoint, ListenerConfig } from '../../routing/route-table.ts'
import type { ClientKey } from '../listener/connection-limiter.ts'
import type { CancelDial, DialRequest } from '../upstream/local-dialer.ts'
import type { DialFailure, DialHandler, ByteStream, StreamHandler } from '../../io/byte-stream.ts'
import type { IdleTracked } from '../../io/idle-timeout.ts'
import { BidirectionalCopy, type CopyObserver } from '../../io/bidirectional-copy.ts'
import type { ActiveConnections } from '../upstream/active-connections.ts'
import type { Address, CloseCause, Loop, Slab } from '../../io/loop.ts'
import type { RouteIndex } from '../upstream/route-index.ts'
import type { DownstreamSocket } from '../../io/socket-stream.ts'
import type { LoadBalancer } from '../upstream/load-balancer.ts'
import { ConnectRetry, type RetryHandler } from '../upstream/connect-retry.ts'

/** Reaches endpoints wherever they run. */
export interface Dialer {
  dial(endpoint: Endpoint, request: DialRequest, handler: DialHandler): CancelDial
  /** False while there is no way to its node. */
  isReachable(endpoint: Endpoint): boolean
}

export interface RelayDeps {
  readonly loop: Loop
  readonly routes: RouteIndex
  readonly dialer: Dialer
  readonly picker: LoadBalancer
  readonly load: ActiveConnections
  readonly clock: Clock
}

/**
 * One client's connection: finds it a task, then joins the two. Nothing of the client's is read
 * before a task has accepted, so that trying another one loses no byte.
 */
export class Relay implements StreamHandler, DialHandler, RetryHandler, CopyObserver, IdleTracked {
  setIndex = 0
  readonly visitor: ClientKey
  readonly #client: DownstreamSocket
  readonly #deps: RelayDeps
  readonly #onFinished: (relay: Relay) => void
  readonly #search: ConnectRetry
  #dialled: Endpoint | null = null
  #junction: BidirectionalCopy | null = null
  #isFinished = false
  #cancelDial: CancelDial = nothing

  constructor(
    of: { readonly client: DownstreamSocket; readonly visitor: ClientKey },
    deps: RelayDeps,
    onFinished: (relay: Relay) => void,
  ) {
    this.#client = of.client
    this.visitor = of.visitor
    this.#deps = deps
    this.#onFinished = onFinished
    this.#search = new ConnectRetry(deps, this)
    this.#client.setHandler(this)
  }

  start(): void {
    this.#tryNext()
  }

  /** How many calls in a row, this one included, found that nothing had passed since the last. */
  countIdleTicks(): number {
    return this.#junction?.countIdleTicks() ?? 0
  }

  reset(): void {
    this.#cancelDial()
    if (this.#junction === null) this.#client.reset()
    else this.#junction.reset('reset')
    this.#finish()
  }

  onOpen(task: ByteStream): void {
    this.#cancelDial = nothing
    this.#search.end()
    this.#junction = new BidirectionalCopy({ left: this.#client, right: task }, this)
    this.#junction.start()
  }

  onFailed(failure: DialFailure): void {
    this.#cancelDial = nothing
    const task = this.#dialled?.task
    this.#letGo()
    if (task === undefined || this.#search.failed(task, failure)) this.#tryNext()
    else this.#fail()
  }

  onFinished(): void {
    this.#finish()
  }

  onAgain(): void {
    if (this.#dialled === null) this.#tryNext()
  }

  onWaited(): void {
    if (this.#dialled === null) this.#fail()
  }

  /** The client's end is paused until a task has accepted: only its loss can be heard before. */
  onReceive(_end: ByteStream, slab: Slab): void {
    this.#deps.loop.release(slab)
  }

  onEnd(): void {}

  onDrained(): void {}

  onClosed(_end: ByteStream, _cause: CloseCause): void {
    this.#cancelDial()
    this.#finish()
  }

  #tryNext(): void {
    if (this.#isFinished) return
    const listener = this.#deps.routes.listener(this.visitor.port)
    if (listener === undefined) {
      this.#fail()
      return
    }
    const source = this.#client.remoteAddress.host
    const endpoint = this.#deps.picker.pick(listener, this.#search.tried, source)
    if (endpoint === null) {
      if (!this.#search.wait()) this.#fail()
      return
    }
    this.#dialled = endpoint
    this.#search.offer(endpoint.task)
    this.#deps.load.add(endpoint.task)
    const request = this.#requestFor(endpoint, listener)
    // A dial may be answered before the call returns: then there is nothing left to cancel.
    const cancel = this.#deps.dialer.dial(endpoint, request, this)
    if (this.#dialled === endpoint && this.#junction === null) this.#cancelDial = cancel
  }

  #requestFor(endpoint: Endpoint, listener: ListenerConfig): DialRequest {
    const { proxyProtocol = listener.options.proxyProtocol } = endpoint
    const isHere = endpoint.node === this.#deps.routes.table?.self
    return {
      task: endpoint.task,
      generation: endpoint.generation,
      targetPort: endpoint.targetPort,
      proxyProtocol,
      connectTimeoutMs: listener.options.connectTimeoutMs,
      client: this.#client.remoteAddress,
      // Costs a call into the kernel, and nobody here would be told.
      destination: isHere && proxyProtocol === 'none' ? untold : this.#client.localAddress,
    }
  }

  #fail(): void {
    if (this.#isFinished) return
    this.#client.traffic.failed += 1
    this.#client.reset()
    this.#finish()
  }

  #finish(): void {
    if (this.#isFinished) return
    this.#isFinished = true
    this.#letGo()
    this.#search.end()
    this.#onFinished(this)
  }

  #letGo(): void {
    if (this.#dialled !== null) this.#deps.load.remove(this.#dialled.task)
    this.#dialled = null
  }
}

const nothing: CancelDial = () => {}
const untold: Address = { host: '0.0.0.0', port: 0 }
