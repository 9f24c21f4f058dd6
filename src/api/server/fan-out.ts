import type { IncomingMessage } from 'node:http'
import QuickLRU from 'quick-lru'
import type * as z from 'zod'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { MeshNode } from '#mesh/node/mesh-node.ts'
import { nodesOf, type NodeView } from '#model/node.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import type { MissingNode } from '#model/stats/stats-api.ts'
import { responseTo } from '#platform/runtime/http-request.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { DeadlineError, withDeadline } from '#platform/runtime/deadline.ts'
import {
  readErrorMessage,
  requestFromNode,
  requestTo,
  type NodeEndpoint,
  type NodePath,
} from './api-dialer.ts'

const maxReportBytes = 8 * 1024 * 1024
/** A shared result serves all requests that arrive within this time after it. */
const freshMs = 1000
/** For this long after a node has failed, no shared query waits for it. */
const failureMemoryMs = 15_000
/** `collect` asks a node again that has failed faster than this. That costs little, and finds a daemon that has restarted. */
const maxQuickFailureMs = 500
const maxSharedResults = 16

interface FanOutDeps {
  readonly node: Pick<MeshNode, 'self' | 'role'>
  readonly view: () => ClusterView
  readonly dialApi: (node: NodeId) => NodeEndpoint
  readonly dialStream: (node: NodeId) => NodeEndpoint
  readonly clock: Clock
}

/** A request without a body that makes another node act. */
interface RemoteCall {
  readonly method: 'POST' | 'DELETE'
  readonly path: NodePath
  readonly timeoutMs: number
  /** The request may take long, so it uses the connections for streams. */
  readonly isSlow?: boolean
}

/** A request without a body for a JSON document from another node. */
interface RemoteQuery<Report> {
  /** The HTTP method. The default is GET. */
  readonly method?: 'POST'
  readonly path: NodePath
  readonly schema: z.ZodType<Report>
  readonly signal?: AbortSignal
  /** Time limit for one whole request, including the response body. The default is 4 s. */
  readonly timeoutMs?: number
  /** If set, a request that fails within this time is sent once more. */
  readonly retryWithinMs?: number
}

/**
 * A query for all nodes: the request to the other nodes, and `local`, which gives this node's own
 * report.
 */
type NodeQuery<Report> = RemoteQuery<Report> & {
  readonly local: () => Report | Promise<Report>
  /** The id of a node, if no other node is to be asked. */
  readonly only?: string
}

/**
 * A node's report, or why there is none. The times are this node's wall clock. An `error` completes
 * a sentence about the node. `isSlow` means that the node is alive, and the time ran out.
 */
type QueryOutcome<Report> =
  | { readonly value: Report; readonly sentAtMs: number; readonly receivedAtMs: number }
  | { readonly error: string; readonly isSlow?: true }

/** A node's last failed query. */
interface Failure {
  readonly error: string
  readonly atMs: number
  readonly isQuick: boolean
  isRetrying: boolean
}

/** The reports of the nodes that responded, and the other nodes. */
export interface NodeReports<Report> {
  readonly reports: ReadonlyMap<NodeId, Report>
  readonly missing: readonly MissingNode[]
}

/** Queries the nodes of the cluster concurrently. It needs no leader. */
export class FanOut {
  readonly #deps: FanOutDeps
  readonly #shared = new QuickLRU<string, { result: Promise<unknown>; staleAtMs: number }>({
    maxSize: maxSharedResults,
  })
  readonly #failures = new Map<NodeId, Failure>()

  constructor(deps: FanOutDeps) {
    this.#deps = deps
  }

  /** Returns the outcome of every node, in order of creation. It also tries nodes that are down. */
  queryAll<Report>(query: NodeQuery<Report>): Promise<[NodeView, QueryOutcome<Report>][]> {
    return this.#round(query, (id) => this.queryRemote(id, query))
  }

  /**
   * Returns the merged reports, for clients that poll. Calls with the same path share one round and
   * its result, so none can cancel it. It waits for a silent node only once.
   */
  queryShared<Report, Result>(
    query: Omit<NodeQuery<Report>, 'signal' | 'only'>,
    merge: (reports: NodeReports<Report>) => Result,
  ): Promise<Result> {
    const { clock } = this.#deps
    const shared = this.#shared.get(query.path)
    if (shared !== undefined && clock.monotonicMs() < shared.staleAtMs) {
      return shared.result as Promise<Result>
    }
    const result = this.#collect(query)
      .then(merge)
      .finally(() => (entry.staleAtMs = clock.monotonicMs() + freshMs))
    const entry = { result, staleAtMs: Infinity }
    this.#shared.set(query.path, entry)
    return result
  }

  /** Queries one other node, which only a manager may do. */
  async queryRemote<Report>(id: NodeId, query: RemoteQuery<Report>): Promise<QueryOutcome<Report>> {
    const { node, clock, dialApi, view } = this.#deps
    if (node.role !== 'manager') return { error: 'can be read only through a manager' }
    const { method, path, schema, timeoutMs = 4000, retryWithinMs = -Infinity } = query
    for (let attempt = 1; ; attempt++) {
      const endpoint = dialApi(id)
      const sentAtMs = clock.nowMs()
      const isAlive = isPresent(presenceOf(view().observed, id))
      const result = await withDeadline(clock, timeoutMs, async (timeout) => {
        const signal = AbortSignal.any([timeout, query.signal ?? timeout])
        const request = { method, path, signal, clock, isAlive }
        return readReport(await requestFromNode(endpoint, request), schema)
      }).catch((error: Error) => ({
        error: `cannot be reached: ${error.message}`,
        ...(isAlive && error instanceof DeadlineError && { isSlow: true as const }),
      }))
      const receivedAtMs = clock.nowMs()
      if ('value' in result) return { ...result, sentAtMs, receivedAtMs }
      if (attempt === 2 || receivedAtMs - sentAtMs > retryWithinMs) return result
    }
  }

  /**
   * Sends one request to another node, and resolves with the status and the error message of its
   * response. A node that cannot be reached, or does not respond in time, gives the status 503.
   */
  async call(id: NodeId, call: RemoteCall): Promise<{ status: number; message: string }> {
    const { clock, dialApi, dialStream } = this.#deps
    const { method, path, timeoutMs, isSlow } = call
    return withDeadline(clock, timeoutMs, async (signal) => {
      const request = requestTo(isSlow ? dialStream(id) : dialApi(id), path, { method, signal })
      const response = await responseTo(request)
      return { status: response.statusCode ?? 500, message: await readErrorMessage(response) }
    }).catch((error: unknown) => ({ status: 503, message: describeFault(error) }))
  }

  #round<Report>(
    { local, only }: NodeQuery<Report>,
    remote: (id: NodeId) => Promise<QueryOutcome<Report>>,
  ): Promise<[NodeView, QueryOutcome<Report>][]> {
    const { node: mesh, view, clock } = this.#deps
    const sentAtMs = clock.nowMs()
    const nodes = nodesOf(view().catalog).filter(({ id }) => only === undefined || id === only)
    return Promise.all(
      nodes.map(async (node) =>
        node.id === mesh.self
          ? [node, { value: await local(), sentAtMs, receivedAtMs: clock.nowMs() }]
          : [node, await remote(node.id)],
      ),
    )
  }

  /**
   * Queries all nodes once, and returns their reports and the nodes that gave none. Like
   * `queryShared`, it waits for a silent node only once.
   */
  collect<Report>(query: NodeQuery<Report>): Promise<NodeReports<Report>> {
    for (const [id, { isQuick }] of this.#failures) if (isQuick) this.#failures.delete(id)
    return this.#collect(query)
  }

  async #collect<Report>(query: NodeQuery<Report>): Promise<NodeReports<Report>> {
    const nowMs = this.#deps.clock.monotonicMs()
    for (const [id, { atMs }] of this.#failures) {
      if (nowMs - atMs > failureMemoryMs) this.#failures.delete(id)
    }
    const reports = new Map<NodeId, Report>()
    const missing: MissingNode[] = []
    for (const [node, outcome] of await this.#round(query, (id) => this.#poll(id, query))) {
      if ('value' in outcome) reports.set(node.id, outcome.value)
      else missing.push({ NodeID: node.id, Name: node.name, Error: outcome.error })
    }
    return { reports, missing }
  }

  async #poll<Report>(id: NodeId, query: RemoteQuery<Report>): Promise<QueryOutcome<Report>> {
    const { view, clock } = this.#deps
    const presence = presenceOf(view().observed, id)
    if (presence === 'dead' || presence === 'left') return { error: 'is down' }
    const send = async (): Promise<QueryOutcome<Report>> => {
      const sentAtMs = clock.monotonicMs()
      const outcome = await this.queryRemote(id, query)
      const atMs = clock.monotonicMs()
      const isQuick = atMs - sentAtMs < maxQuickFailureMs
      if ('value' in outcome) this.#failures.delete(id)
      else this.#failures.set(id, { ...outcome, atMs, isQuick, isRetrying: false })
      return outcome
    }
    const failure = this.#failures.get(id)
    if (failure === undefined) return send()
    if (!failure.isRetrying) {
      failure.isRetrying = true
      void send()
    }
    return { error: failure.error }
  }
}

/**
 * Reads another node's JSON report, or the message of its error response.
 *
 * @throws Error if the body is too large, or does not match `schema`.
 */
async function readReport<Report>(
  response: IncomingMessage,
  schema: z.ZodType<Report>,
): Promise<{ readonly value: Report } | { readonly error: string }> {
  if (response.statusCode !== 200) {
    return { error: `rejected the request: ${await readErrorMessage(response)}` }
  }
  const body = await readAtMost(response, maxReportBytes)
  if (body === null) throw new Error('its response is too large')
  return { value: schema.parse(JSON.parse(body.toString())) }
}
