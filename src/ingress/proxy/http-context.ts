import { tmpdir } from 'node:os'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { Loop } from '#platform/io/loop.ts'
import type { IngressErrorEvent } from '#wire/ingress-errors.ts'
import type { NodeLoad } from '../limits/node-load.ts'
import type { EdgeRouter, EdgeRouterDeps } from '../router/edge-router.ts'
import { Taps } from '../tap/taps.ts'
import type { Dialer } from '../upstream/dialer.ts'
import type { Upstream } from '../upstream/route-index.ts'
import { Spool, type SpoolOptions } from '../http/buffering/spool.ts'
import { ascii, latin1 } from '../http/message/char-classes.ts'
import type { UpstreamCodec } from '../http/message/streams.ts'
import type { AccessLog } from './access-log.ts'
import { HttpUpstream } from './http-upstream.ts'
import type { SweepTimer } from './sweep-timer.ts'

/** What the HTTP proxy needs from its worker. */
export interface HttpDeps extends EdgeRouterDeps {
  readonly loop: Loop
  readonly dialer: Pick<Dialer, 'dial' | 'isReachable'>
  readonly random: Random
  readonly accessLog: AccessLog
  /** Takes one line of the edge's access log file, with its line break. Default: it is dropped. */
  readonly writeAccessLine?: (line: string) => void
  /** Takes one record of the node's history of failed and slow requests. Default: none is made. */
  readonly writeHistory?: (text: string) => void
  readonly load: NodeLoad
  /** Default: the system's folder for temporary files. */
  readonly spool?: SpoolOptions | undefined
  /** Whether the tunnels to a node have stopped responding. Without it, no node is silent. */
  readonly isSilent?: (node: NodeId) => boolean
  /** Called for every 502, 503 and 504 that the ingress itself sends. */
  onGatewayError(error: GatewayError): void
  /** Called for every error response of the ingress itself, and for a task's 404 and 5xx. */
  readonly onErrorResponse?: (error: IngressErrorEvent) => void
}

/** The log fields of a 502, 503 or 504. They contain no bytes of the request or response. */
export interface GatewayError {
  readonly service: string
  readonly port: number
  readonly status: number
  /** The reason, as shown to the client. */
  readonly reason: string
  /** More about the cause, for the operator only. */
  readonly detail: string
  /** The id of the task that was tried last, if any. */
  readonly task?: string
}

/** The state that all HTTP requests of one worker share: upstreams, request ids and the time. */
export class HttpContext {
  readonly deps: HttpDeps
  readonly upstreamCodec: UpstreamCodec
  readonly edge: EdgeRouter
  readonly sweeps: SweepTimer
  readonly spool: Spool
  readonly taps: Taps
  /** The HTTP state of each upstream, by its key. */
  readonly upstreams = new Map<string, HttpUpstream>()
  /**
   * The start of this worker's request ids. It is random, so that ids differ between workers and
   * nodes.
   */
  readonly requestIdPrefix: Uint8Array
  /** The worker is shutting down, so no connection is kept after its response. */
  isDraining = false
  /** While draining, idle connections keep their usual timeout. */
  keepsIdle = false
  #lastRequestNumber = 0
  /** The cached monotonic time. Null until it is first read in this loop iteration. */
  #nowMs: number | null = null
  readonly #clearNow = (): void => {
    this.#nowMs = null
  }

  constructor(deps: HttpDeps, upstreamCodec: UpstreamCodec, edge: EdgeRouter, sweeps: SweepTimer) {
    this.deps = deps
    this.upstreamCodec = upstreamCodec
    this.edge = edge
    this.sweeps = sweeps
    this.taps = new Taps(this, deps.writeHistory && { clock: deps.clock, write: deps.writeHistory })
    this.spool = new Spool(deps.spool ?? { directory: tmpdir() }, deps.load.counts, deps.clock)
    const digits = Array.from({ length: 16 }, () => deps.random.below(16).toString(16))
    this.requestIdPrefix = ascii(`${digits.join('')}-`)
  }

  /** Returns the monotonic time. It is cached for one loop iteration, as each request reads it often. */
  readonly nowMs = (): number => {
    if (this.#nowMs !== null) return this.#nowMs
    this.deps.loop.defer(this.#clearNow)
    this.#nowMs = this.deps.clock.monotonicMs()
    return this.#nowMs
  }

  /** Returns the HTTP state of an upstream, and creates it on first use. */
  upstreamOf(upstream: Upstream): HttpUpstream {
    const known = this.upstreams.get(upstream.key)
    if (known !== undefined) return known
    const created = new HttpUpstream(upstream, this.deps, this.nowMs)
    this.upstreams.set(upstream.key, created)
    return created
  }

  nextRequestNumber(): number {
    this.#lastRequestNumber += 1
    return this.#lastRequestNumber
  }

  /** Returns the value of a request's X-Request-Id. */
  formatRequestId(requestNumber: number): string {
    return `${latin1(this.requestIdPrefix)}${requestNumber.toString(16)}`
  }
}
