type AllOptions = import('../../routing/route-table.ts').ListenerConfig['options']
import type { Clock } from '../../../mesh/base/clock.ts'
import type { Random } from '../../../mesh/base/random.ts'
import type { Loop } from '../../io/loop.ts'
import { RetryBudget } from '../../routing/retry-budget.ts'
import type { Endpoint, ListenerConfig } from '../../routing/route-table.ts'
import { listenerKey, listenerTaskKey, type KeyedHttpCount } from '../../wire/ingress-counts.ts'
import type { Dialer } from '../tcp/relay.ts'
import { LoadBalancer, type HostStats } from '../upstream/load-balancer.ts'
import type { RouteIndex } from '../upstream/route-index.ts'
import type { AccessLog } from './access-log.ts'
import { ascii } from './char-classes.ts'
import { HttpCounters } from './counters.ts'
import { HeadPool } from './h1/head-pool.ts'
import { HeadWriter } from './h1/head-writer.ts'
import { UpstreamHost } from './upstream-host.ts'

export interface HttpDeps {
  readonly loop: Loop
  readonly routes: RouteIndex
  readonly dialer: Dialer
  readonly clock: Clock
  readonly random: Random
  readonly accessLog: AccessLog
  /** Called for every 502, 503 and 504 that the ingress itself sends. */
  onGatewayError(listener: ListenerConfig, error: GatewayError): void
}

/** Why the ingress answered with 502, 503 or 504. It holds no bytes of the request or response. */
export interface GatewayError {
  readonly status: number
  /** As the client is told. */
  readonly reason: string
  /** For the operator only. */
  readonly detail: string
  /** The id of the task that was tried last, if any. */
  readonly task: string | undefined
}

/** What all requests of one published port share: the tasks behind it, and what was counted. */
export class HttpPort implements HostStats {
  readonly port: number
  readonly deps: HttpDeps
  readonly heads = new HeadPool()
  readonly writer = new HeadWriter()
  readonly budget = new RetryBudget()
  readonly counters = new HttpCounters()
  /** Followed by a request's number, in hexadecimal, it is that request's id. */
  readonly idPrefix: Uint8Array
  /** The number of the last one. */
  request = 0
  /** The ingress ends: answers say so, and connections are not kept. */
  isEnding = false
  readonly #backends = new Map<string, UpstreamHost>()
  readonly #picker: LoadBalancer
  #via = ascii('')
  #viaOf = ''
  #keepAlive = ascii('')
  #keepAliveOf = 0
  /** Null until somebody asks in this turn. */
  #nowMs: number | null = null
  readonly #forgetNow = (): void => {
    this.#nowMs = null
  }

  constructor(port: number, deps: HttpDeps) {
    this.port = port
    this.deps = deps
    this.#picker = new LoadBalancer(deps, this)
    const drawn = [0, 0].map(() =>
      deps.random
        .below(2 ** 32)
        .toString(16)
        .padStart(8, '0'),
    )
    this.idPrefix = ascii(`${drawn.join('')}-`)
  }

  get listener(): ListenerConfig | undefined {
    return this.deps.routes.listener(this.port)
  }

  get backends(): Iterable<UpstreamHost> {
    return this.#backends.values()
  }

  /** Null once the port is nobody's. */
  count(): KeyedHttpCount | null {
    const { listener } = this
    return listener === undefined ? null : { id: listenerKey(listener), ...this.counters.count() }
  }

  taskCounts(): KeyedHttpCount[] {
    const { listener } = this
    if (listener === undefined) return []
    return [...this.backends].map(({ task, counters }) => ({
      id: listenerTaskKey(listener, task),
      ...counters.count(),
    }))
  }

  /** This service's entry at this port: whoever passes it twice runs in a circle. */
  via(serviceId: string): Uint8Array {
    if (this.#viaOf !== serviceId) {
      this.#viaOf = serviceId
      const name = serviceId.toLowerCase().replaceAll(/[^a-z0-9]/g, '-')
      this.#via = ascii(`mesh-${name}-${this.port}`)
    }
    return this.#via
  }

  /** How an answer says that the connection stays, and for how long. */
  keepAlive({ keepAliveTimeoutMs }: AllOptions): Uint8Array {
    if (this.#keepAliveOf !== keepAliveTimeoutMs) {
      this.#keepAliveOf = keepAliveTimeoutMs
      const seconds = Math.max(1, Math.floor(keepAliveTimeoutMs / 1000))
      this.#keepAlive = ascii(`Connection: keep-alive\r\nKeep-Alive: timeout=${seconds}\r\n`)
    }
    return this.#keepAlive
  }

  /** The monotonic time of this turn of the loop: one request asks for it a dozen times. */
  nowMs(): number {
    if (this.#nowMs !== null) return this.#nowMs
    this.deps.loop.defer(this.#forgetNow)
    this.#nowMs = this.deps.clock.monotonicMs()
    return this.#nowMs
  }

  /** Its number. */
  nextRequest(): number {
    this.request += 1
    return this.request
  }

  /** As `X-Request-Id` says it. */
  requestIdOf(request: number): string {
    return `${Buffer.from(this.idPrefix).toString('latin1')}${request.toString(16)}`
  }

  backendOf(endpoint: Endpoint): UpstreamHost {
    const known = this.#backends.get(endpoint.task)
    if (known?.generation === endpoint.generation) return known
    known?.closeIdle(this.nowMs())
    const backend = new UpstreamHost(endpoint)
    this.#backends.set(endpoint.task, backend)
    return backend
  }

  /** Null when all were tried. */
  pick(listener: ListenerConfig, tried: ReadonlySet<string>, source: string): Endpoint | null {
    return this.#picker.pick(listener, tried, source)
  }

  isEjected(task: string): boolean {
    return this.#backends.get(task)?.ejection.isAvailable(this.nowMs()) === false
  }

  costOf(task: string, balance: AllOptions['balance']): number {
    const backend = this.#backends.get(task)
    if (balance === 'draws') return backend?.cost(this.nowMs()) ?? 0
    return backend?.counters.inFlight ?? 0
  }

  /** Connections to tasks that drain, are gone, or are another assignment now serve nobody. */
  closeStray(): void {
    const nowMs = this.nowMs()
    const endpoints = this.listener?.endpoints ?? []
    const wanted = new Map(endpoints.map((endpoint) => [endpoint.task, endpoint.generation]))
    for (const [task, backend] of this.#backends) {
      const isWanted = wanted.get(task) === backend.generation
      backend.isStray = !isWanted || this.deps.routes.isDraining(task)
      if (!backend.isStray) continue
      backend.closeIdle(nowMs)
      if (!isWanted && backend.isUnused) this.#backends.delete(task)
    }
  }

  isWanted(backend: UpstreamHost): boolean {
    const isKnown = this.#backends.get(backend.task) === backend
    return isKnown && !this.isEnding && !backend.isStray
  }

  /** True when there is nothing left to look after. */
  sweep(nowMs: number): boolean {
    let isIdle = true
    for (const backend of this.#backends.values()) {
      backend.sweep(nowMs)
      isIdle &&= backend.isUnused
    }
    return isIdle
  }

  resetAll(): void {
    for (const backend of this.#backends.values()) backend.resetAll()
  }
}
