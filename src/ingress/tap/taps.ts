import QuickLRU from 'quick-lru'
import { ObjectPool } from '#platform/io/object-pool.ts'
import {
  emptyTapReport,
  selectEarlier,
  type NotableKind,
  type TapLine,
  type TapPoll,
  type TapReport,
} from '#wire/tap.ts'
import { maxEarlierPerKind } from '#wire/tap-limits.ts'
import type { DownstreamPeer } from '../http/message/forwarding.ts'
import type { Upstream } from '../upstream/route-index.ts'
import { HistoryFeed, type HistoryFeedDeps } from './history-feed.ts'
import { RequestTrace } from './request-trace.ts'
import { toTapLine } from './tap-line.ts'
import { compileTapFilter, type TracePredicate } from './trace-filter.ts'

/** The part of the worker's `HttpContext` that taps use. */
interface TapContext {
  readonly nowMs: () => number
  formatRequestId(requestNumber: number): string
}

interface OpenTap {
  readonly id: string
  readonly matches: TracePredicate
  readonly maxLines: number
  readonly expiresAtMs: number
  readonly collected: { readonly line: TapLine; readonly endedAtMs: number }[]
  dropped: number
}

const maxTaps = 32
/** A tap that is not polled for this long closes. */
const leaseMs = 15_000
/** How many routes and services keep their notable requests, at least. */
const maxNotableRoutes = 64
const maxEarlierAgeMs = 3_600_000
const maxFreeTraces = 512
/**
 * For this long after a slow request, traces copy the user agent although no tap is open. On a flooded
 * site, the requests that end during a tap have begun before it. A healthy node is spared the work.
 */
const userAgentsAfterSlowMs = 60_000

/** One worker's open taps, and the notable requests that a new tap starts with. */
export class Taps {
  readonly history: HistoryFeed | undefined
  readonly #context: TapContext
  readonly #traces: ObjectPool<RequestTrace>
  /** Kept by route and by kind, so that a scanner's 404s displace no other site's failures. */
  readonly #notable = new QuickLRU<string, Record<NotableKind, RequestTrace[]>>({
    maxSize: maxNotableRoutes,
  })
  #open: OpenTap[] = []
  #copiesUserAgentsUntilMs = -Infinity

  /** @param history - Gets the failed and the slow requests. Without it, they are only in memory. */
  constructor(context: TapContext, history?: Omit<HistoryFeedDeps, 'describe'>) {
    this.history =
      history && new HistoryFeed({ ...history, describe: (trace) => this.#describe(trace, 0) })
    this.#context = context
    this.#traces = new ObjectPool(() => new RequestTrace(context.nowMs), maxFreeTraces)
  }

  /** Starts the trace of a request. */
  begin(requestNumber: number, client: string, peer: Pick<DownstreamPeer, 'call'>): RequestTrace {
    const trace = this.#traces.acquire()
    trace.begin(requestNumber, client, peer.call?.callerName ?? null)
    trace.hasUserAgent = this.#open.length > 0 || trace.changedAtMs < this.#copiesUserAgentsUntilMs
    return trace
  }

  /** Gives a request that has ended to the taps that match it, and takes its trace back. */
  end(
    trace: RequestTrace,
    { serviceId, serviceName }: Pick<Upstream, 'serviceId' | 'serviceName'>,
    isComplete: boolean,
  ): void {
    // The upstream of an entry point belongs to no service.
    trace.end(serviceId === '' ? '' : serviceName, isComplete)
    if (this.#open.length > 0) this.#collect(trace)

    const { notable } = trace
    if (notable === null) this.#traces.release(trace)
    else this.#keep(trace, notable)
  }

  /** Opens, renews or closes a tap, and returns what it has collected since its last poll. */
  poll({ tap: id, filter, maxLines }: TapPoll): TapReport {
    const nowMs = this.#context.nowMs()
    const previous = this.#open.find((tap) => tap.id === id)
    this.#open = this.#open.filter((tap) => tap !== previous && tap.expiresAtMs > nowMs)
    if (maxLines === 0) return emptyTapReport()
    if (this.#open.length >= maxTaps) return emptyTapReport('too-many-taps')

    const matches = compileTapFilter(filter)
    const expiresAtMs = nowMs + leaseMs
    this.#open.push({ id, matches, maxLines, expiresAtMs, collected: [], dropped: 0 })
    if (previous === undefined) {
      return { ...emptyTapReport(), earlier: this.#earlier(matches, filter.requestId) }
    }

    const { collected, dropped } = previous
    const lines = collected.map(({ line, endedAtMs }) => ({ ...line, ageMs: nowMs - endedAtMs }))
    return { ...emptyTapReport(), lines, dropped }
  }

  #collect(trace: RequestTrace): void {
    const endedAtMs = trace.changedAtMs
    let line: TapLine | undefined
    for (const tap of this.#open) {
      if (endedAtMs >= tap.expiresAtMs) this.#close(tap)
      else if (!tap.matches(trace)) continue
      else if (tap.collected.length >= tap.maxLines) tap.dropped += 1
      else {
        line ??= this.#describe(trace, 0)
        tap.collected.push({ line, endedAtMs })
      }
    }
  }

  #close(closed: OpenTap): void {
    this.#open = this.#open.filter((tap) => tap !== closed)
  }

  #keep(trace: RequestTrace, kind: NotableKind): void {
    if (trace.isSlow) this.#copiesUserAgentsUntilMs = trace.changedAtMs + userAgentsAfterSlowMs

    const key = trace.route?.name ?? trace.service
    let kept = this.#notable.get(key)
    if (kept === undefined) {
      kept = { failed: [], refused: [], slow: [] }
      this.#notable.set(key, kept)
    }

    const traces = kept[kind]
    const oldest = traces.length < maxEarlierPerKind ? undefined : traces.shift()
    if (oldest !== undefined) this.#traces.release(oldest)
    traces.push(trace)
    if (kind !== 'refused') this.history?.add(trace, traces)
  }

  #earlier(matches: TracePredicate, requestId: string | undefined): TapLine[] {
    const nowMs = this.#context.nowMs()
    const hasId = ({ requestNumber }: RequestTrace): boolean =>
      requestId === undefined || this.#context.formatRequestId(requestNumber) === requestId
    const candidates = [...this.#notable.values()]
      .flatMap((kept) => Object.values(kept).flat())
      .map((trace) => ({
        trace,
        notable: trace.notable,
        route: trace.route?.name ?? '',
        service: trace.service,
        ageMs: nowMs - trace.changedAtMs,
      }))
      .filter(({ trace, ageMs }) => ageMs <= maxEarlierAgeMs && matches(trace) && hasId(trace))
    return selectEarlier(candidates).map(({ trace, ageMs }) => this.#describe(trace, ageMs))
  }

  #describe(trace: RequestTrace, ageMs: number): TapLine {
    return toTapLine(trace, this.#context.formatRequestId(trace.requestNumber), ageMs)
  }
}
