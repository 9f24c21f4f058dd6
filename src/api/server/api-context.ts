import type { EndpointName } from '#model/responses/endpoints/endpoints.ts'
import { SerialQueue } from '#mesh/base/fifo.ts'
import { generateId } from '#mesh/base/ids.ts'
import { backoffMs, jitterMs } from '#mesh/base/backoff.ts'
import { sleep } from '#mesh/base/clock.ts'
import { isFault } from '#mesh/base/mesh-error.ts'
import type { Change, TransactionRefusal } from '#mesh/catalog/types.ts'
import { RejectionLog } from '#mesh/transport/rejection-log.ts'
import { repositoryKind } from '#model/backup/repository.ts'
import { getBody, typedBody } from '#model/catalog-object.ts'
import { describePortHolder } from '#model/cluster/edge.ts'
import { hasSeenSpec, type SpecVersioned } from '#model/cluster/spec-version.ts'
import { stackDeployKind } from '#model/cluster/stack-ticket.ts'
import type { ClusterView } from '#model/observed.ts'
import { releaseKind } from '#model/releases/release.ts'
import { dataNameKind } from '#model/secrets/data-object.ts'
import { serviceById } from '#model/service.ts'
import { managersOf } from '#model/node.ts'
import { LocalEngine } from './local-engine.ts'
import { ApiError, conflict, notFound, notManagerError } from './api-error.ts'
import type { ApiDeps } from './deps.ts'
import type { FanOut } from './fan-out.ts'
import { forwardedHeader, Gateway } from './gateway.ts'
import type { Stored } from './lookup.ts'
import { PolledDocuments } from './polled-documents.ts'
import { apiAddress } from './render.ts'
import { queryFlag, type EndpointRequest, type RequestContext } from './request-context.ts'
import { StreamLimiter } from './streaming.ts'
import { engineError, portInUseError, rpcError, type SwarmError } from './swarm-errors.ts'

/** The state that all API handlers share, and their access to the catalog for reads and writes. */
export class ApiContext {
  readonly deps: ApiDeps
  readonly streams = new StreamLimiter()
  /** Taps have a lower limit, because each polls all nodes. */
  readonly taps = new StreamLimiter(16, 'taps')
  /** The client of this node's Docker engine. Null with the `process` runtime. */
  readonly engine: LocalEngine | null
  /** Logs the requests that users may not send, at a limited rate. */
  readonly denials: RejectionLog
  readonly fanOut: FanOut
  readonly polled: PolledDocuments
  /** See `writeInTurn`. */
  readonly serviceWrites = new SerialQueue()
  readonly #gateway = new Gateway()

  constructor(deps: ApiDeps) {
    this.deps = deps
    this.denials = new RejectionLog('API request denied', deps)
    this.fanOut = deps.fanOut
    this.polled = new PolledDocuments(deps.random)
    const { socketPath, relay } = deps.engine
    this.engine = socketPath === null ? null : new LocalEngine(socketPath, deps.clock, relay)
  }

  get isManager(): boolean {
    return this.deps.node.role === 'manager'
  }

  /** Returns this node's view of the cluster, which may be stale. It needs no leader. */
  localView(): ClusterView {
    return this.deps.view()
  }

  /**
   * Returns a view that includes every write acknowledged before this call.
   *
   * @throws ApiError 503 on a worker.
   * @throws MeshError `raft/no-leader` without a quorum.
   */
  async linearizableView(): Promise<ClusterView> {
    this.requireManager()
    await this.#awaitConsensus(this.deps.node.barrier())
    return this.deps.view()
  }

  /**
   * Returns `linearizableView`, or with `?stale=1` this manager's own view, which needs no quorum.
   *
   * @throws As `linearizableView`.
   */
  async requestedView({ query }: RequestContext): Promise<ClusterView> {
    this.requireManager()
    return queryFlag(query, 'stale') ? this.localView() : this.linearizableView()
  }

  /**
   * Commits `changes` as one transaction, and resolves with its log index once it is applied.
   *
   * @param isEssential - It may use the reserve of a full disk.
   * @throws ApiError with Docker's status if the catalog rejects the transaction, or 503 on a
   *   worker.
   * @throws MeshError `raft/outcome-unknown` after a timeout, or another fault of the proposal.
   */
  async write(changes: readonly Change[], { isEssential = false } = {}): Promise<number> {
    this.requireManager()
    const { catalog } = this.localView()
    const request = generateId(this.deps.random)
    const proposed = this.deps.node.propose(changes, { request, isEssential })
    const result = await this.#awaitConsensus(proposed)
    if (result.kind === 'refused') throw this.#toApiError(result.refusal, changes)
    this.deps.audit.noteChanges(changes, catalog)
    return result.index
  }

  /**
   * Proxies the request to the leader.
   *
   * @param url - Replaces the request's target. The leader does not learn the caller, and could resolve
   *   a name to an object that the caller may not read, so name the object by its id.
   * @returns False if this node must respond itself: it is the leader, it knows no leader, or the
   *   request was already forwarded once.
   */
  forwardToLeader({ req, res }: RequestContext, url: string | undefined = req.url): boolean {
    const { leader, isSelf } = this.deps.node.leader()
    if (leader === null || isSelf || req.headers[forwardedHeader] !== undefined) return false
    req.url = url
    this.#gateway.toNode(req, res, this.deps.dialApi(leader), this.deps.node.self)
    return true
  }

  close(): void {
    this.engine?.close()
  }

  /**
   * Checks that this node is a manager.
   *
   * @param otherwise - Further advice for the hint.
   * @throws ApiError 503 `api/not-a-manager` on a worker. The hint lists the managers.
   */
  requireManager(otherwise?: string): void {
    if (this.isManager) return
    const managers = managersOf(this.localView().catalog).map(({ body }) => apiAddress(body))
    throw new ApiError({
      ...notManagerError,
      code: 'api/not-a-manager',
      what: 'This node is not a swarm manager',
      why: 'a worker serves only its own state and its own engine',
      hint: `run the command on a manager. Managers: ${managers.join(', ') || 'none known'}${otherwise ? `; ${otherwise}` : ''}`,
    })
  }

  #toApiError(refusal: TransactionRefusal, changes: readonly Change[]): ApiError {
    switch (refusal.code) {
      case 'catalog/claim-taken':
        if (refusal.claim.startsWith('address/')) return lostRace(`${refusal.claim} was taken`)
        if (refusal.claim.startsWith('version/')) {
          return lostRace('the secret or config was rotated meanwhile')
        }
        return claimConflict(refusal.claim, refusal.holder.id, this.deps.view()).asInSwarm(
          claimError(refusal.claim, changes, this.deps.view()),
        )
      case 'catalog/version-conflict':
        return outOfSequence(refusal.expected, refusal.actual)
      case 'catalog/not-found':
        if (refusal.ref.kind === dataNameKind) return notFound('secret or config', refusal.ref.id)
        return notFound(refusal.ref.kind, refusal.ref.id)
      case 'catalog/exists':
        if (refusal.ref.kind === 'fence') return lostRace('another network was created')
        if (refusal.ref.kind === stackDeployKind || refusal.ref.kind === releaseKind) {
          return lostRace('another deploy has begun')
        }
        if (refusal.ref.kind === repositoryKind) {
          return lostRace('the leader has added a repository')
        }
        return conflict(`${refusal.ref.kind} ${refusal.ref.id} already exists`)
    }
  }

  /**
   * Awaits a Raft read or write, and reports a failure as "not a manager" if the node has been
   * demoted meanwhile. It adds no time limit, because only the mesh can tell a slow leader from a
   * lost one.
   */
  async #awaitConsensus<T>(work: Promise<T>): Promise<T> {
    try {
      return await work
    } catch (error) {
      // If the node has since been demoted, report that, unless the write may have been committed.
      if (!isFault(error, 'raft/outcome-unknown')) this.requireManager()
      throw error
    }
  }
}

const outOfSequence = (expected: number, actual: number): ApiError =>
  new ApiError({
    ...rpcError('Unknown', 'update out of sequence'),
    code: 'api/out-of-sequence',
    what: 'rpc error: code = Unknown desc = update out of sequence',
    why: `the request is based on version ${expected}, but the current version is ${actual}`,
    hint: 'read the object again and reapply the change',
  })

const lostRace = (why: string): ApiError =>
  new ApiError({
    status: 500,
    code: 'api/out-of-sequence',
    what: 'the request conflicted with another one',
    why,
    hint: 'try again',
  })

function claimConflict(claim: string, holderId: string, view: ClusterView): ApiError {
  const [claimKind, protocol, port] = claim.split('/')
  const holder = holderName(view, holderId)
  if (view.catalog.holder(claim)?.kind === 'edge') {
    return conflict(
      `port ${port}/${protocol} is taken`,
      `it belongs to ${describePortHolder(view.catalog, claim)}`,
      'use a route label instead of the port, choose another port, or run `meshctl edge disable`',
    )
  }
  if (claimKind === 'port') {
    return conflict(
      `port ${port}/${protocol} is taken`,
      `service ${holder} publishes it`,
      'choose another published port, or remove that service',
    )
  }
  return conflict(
    `the name ${claim.split('/').slice(2).join('/')} is taken`,
    `it belongs to ${holder}`,
    'choose another name, or remove the existing object',
  )
}

/** Swarm's error for a claim that another object holds. */
function claimError(
  claim: string,
  changes: readonly Change[],
  { catalog }: ClusterView,
): SwarmError | null {
  const [claimKind, kind = '', key = ''] = claim.split('/')
  const holder = serviceById(catalog, catalog.holder(claim)?.id ?? '')
  if (claimKind === 'port') return holder ? portInUseError(Number(key), holder, 'ingress') : null
  if (claimKind !== 'name') return null
  // A claim is in lower case, and the message has the name of the request.
  const created = changes.flatMap((change) => (change.kind === 'create' ? change.object : []))
  const service = created.find((object) => object.kind === 'service')
  const name = service === undefined ? key : typedBody('service', service).Spec.Name
  if (kind === 'network') return engineError(`network with name ${name} already exists`, 409)
  const prefix = kind === 'service' ? 'name conflicts with an existing object: ' : ''
  return rpcError('AlreadyExists', `${prefix}${kind} ${name} already exists`)
}

function holderName(view: ClusterView, id: string): string {
  const name = getBody(view.catalog, 'service', id)?.Spec.Name
  return name === undefined ? id : `${name} (${id.slice(0, 12)})`
}

/** A follower wins about one race in ten against a leader that writes the same object without a pause. */
const maxContentionAttempts = 160

/**
 * Repeats a read-validate-write sequence while it fails with a version conflict, which happens when
 * an object changes between the validation and the commit, such as a network while a stack is
 * deployed. It backs off for up to half a second, and reads a new view for each attempt.
 *
 * @param canRetry - Returns false if the conflict must be reported to the client.
 */
export async function retryOnContention<T>(
  context: ApiContext,
  validateAndWrite: (view: ClusterView) => Promise<T>,
  canRetry: () => boolean = () => true,
): Promise<T> {
  const { clock, random } = context.deps
  for (let attempt = 1; ; attempt++) {
    try {
      return await validateAndWrite(await context.linearizableView())
    } catch (error) {
      if (attempt === maxContentionAttempts || !isVersionConflict(error) || !canRetry()) throw error
    }
    await sleep(clock, jitterMs(backoffMs(attempt, 4, 500), random))
  }
}

/**
 * Runs a client's update of the object that `find` returns. `write` gets the current object, and must
 * make its change conditional on that version. It is repeated while only meshd's own writes interfere.
 *
 * @param version - The version that the client read.
 * @throws ApiError `api/out-of-sequence` if the spec has changed since that version.
 */
export function updateFromVersion<Body extends SpecVersioned, T>(
  context: ApiContext,
  {
    version,
    find,
  }: { readonly version: number; readonly find: (view: ClusterView) => Stored<Body> },
  write: (current: Stored<Body>, view: ClusterView) => Promise<T>,
): Promise<T> {
  let isStale = false
  const attempt = (view: ClusterView): Promise<T> => {
    const current = find(view)
    isStale = !hasSeenSpec(current, version)
    if (isStale) throw outOfSequence(version, current.version)
    return write(current, view)
  }
  return retryOnContention(context, attempt, () => !isStale)
}

const isVersionConflict = (error: unknown): boolean =>
  error instanceof ApiError && error.body.code === 'api/out-of-sequence'

/** Serves an endpoint, with the types that `Endpoints` declares for it. */
export type ApiHandler<Name extends EndpointName> = (
  context: ApiContext,
  request: EndpointRequest<Name>,
) => Promise<void> | void

/** Returns a handler whose code is loaded on first use. */
export const lazily =
  <Name extends EndpointName>(load: () => Promise<ApiHandler<Name>>): ApiHandler<Name> =>
  async (context, request) =>
    (await load())(context, request)
