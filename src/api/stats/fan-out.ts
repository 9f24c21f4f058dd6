import QuickLRU from 'quick-lru'
import type * as z from 'zod'
import type { NodeId } from '#mesh/base/ids.ts'
import { nodesOf } from '#model/node.ts'
import { presenceOf } from '#model/observed.ts'
import type { MissingNode } from '#model/stats/stats-api.ts'
import { fetchFromNode } from '../server/api-dialer.ts'
import type { ApiDeps } from '../server/deps.ts'

/** A result is shared by all requests that arrive within this time after it. */
const freshMs = 1000
/** For this long after a node has failed, no response waits for it. */
const failureMemoryMs = 15_000
const maxSharedResults = 16

/** The request to every node. */
interface ReportRequest<Report> {
  readonly path: string
  readonly schema: z.ZodType<Report>
  /** Gives this node's own report. */
  readonly local: () => Report | Promise<Report>
}

/** The reports of the nodes that responded, and the other nodes. */
export interface NodeReports<Report> {
  readonly reports: ReadonlyMap<NodeId, Report>
  readonly missing: readonly MissingNode[]
}

type Outcome<Report> = { readonly value: Report } | { readonly error: string }

/** Queries all nodes on behalf of any number of viewers, and waits for a silent node only once. */
export class FanOut {
  readonly #deps: ApiDeps
  readonly #shared = new QuickLRU<string, { result: Promise<unknown>; staleAtMs: number }>({
    maxSize: maxSharedResults,
  })
  readonly #failures = new Map<NodeId, { error: string; atMs: number; isRetrying: boolean }>()

  constructor(deps: ApiDeps) {
    this.#deps = deps
  }

  /** Returns the merged reports. Calls with the same path share one round and its result. */
  request<Report, Result>(
    request: ReportRequest<Report>,
    merge: (reports: NodeReports<Report>) => Result,
  ): Promise<Result> {
    const { clock } = this.#deps
    const shared = this.#shared.get(request.path)
    if (shared !== undefined && clock.monotonicMs() < shared.staleAtMs) {
      return shared.result as Promise<Result>
    }
    const result = this.#collect(request)
      .then(merge)
      .finally(() => (entry.staleAtMs = clock.monotonicMs() + freshMs))
    const entry = { result, staleAtMs: Infinity }
    this.#shared.set(request.path, entry)
    return result
  }

  async #collect<Report>(request: ReportRequest<Report>): Promise<NodeReports<Report>> {
    const nowMs = this.#deps.clock.monotonicMs()
    for (const [id, { atMs }] of this.#failures) {
      if (nowMs - atMs > failureMemoryMs) this.#failures.delete(id)
    }
    const outcomes = nodesOf(this.#deps.view().catalog).map(async (node) => ({
      node,
      outcome: await this.#requestNode(node.id, request),
    }))
    const reports = new Map<NodeId, Report>()
    const missing: MissingNode[] = []
    for (const { node, outcome } of await Promise.all(outcomes)) {
      if ('value' in outcome) reports.set(node.id, outcome.value)
      else missing.push({ NodeID: node.id, Name: node.name, Error: outcome.error })
    }
    return { reports, missing }
  }

  async #requestNode<Report>(id: NodeId, request: ReportRequest<Report>): Promise<Outcome<Report>> {
    if (id === this.#deps.node.self) return { value: await request.local() }
    const presence = presenceOf(this.#deps.view().observed, id)
    if (presence === 'dead' || presence === 'left') return { error: 'is down' }
    const failure = this.#failures.get(id)
    if (failure === undefined) return this.#fetch(id, request)
    if (!failure.isRetrying) {
      failure.isRetrying = true
      void this.#fetch(id, request)
    }
    return { error: failure.error }
  }

  async #fetch<Report>(
    id: NodeId,
    { path, schema }: ReportRequest<Report>,
  ): Promise<Outcome<Report>> {
    const { clock } = this.#deps
    // No viewer may cancel the request, because others share it. It has its own deadline.
    const options = { path, clock, signal: AbortSignal.any([]) }
    const outcome = await fetchFromNode(this.#deps.dialApi(id), schema, options)
    if ('value' in outcome) {
      this.#failures.delete(id)
      return outcome
    }
    const { error } = outcome
    this.#failures.set(id, { error, atMs: clock.monotonicMs(), isRetrying: false })
    return { error }
  }
}
