// Handlers for `/services`.
import { retryWhile } from '#mesh/base/backoff.ts'
import { generateId } from '#mesh/base/ids.ts'
import { deleteChange, toJson, updateChange } from '#model/catalog-object.ts'
import type { Service, ServiceSpec } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { ClusterView } from '#model/observed.ts'
import { serviceById } from '#model/service.ts'
import { modeView } from '#model/service-mode.ts'
import { explainPending } from '#manager/orchestrator/dry-run/dry-run.ts'
import { noteChangeByHand } from '#model/releases/by-hand.ts'
import { withRenewedRollbackAuth } from '#model/rollback.ts'
import { neededRollbackSpecOf } from '#model/traffic/stable-version.ts'
import { renderWarnings, type ResponseWarnings } from '#model/warnings.ts'
import { valueFilterFor } from '../auth/readers.ts'
import { releaserScopeOf, visibleTo } from '../server/releaser-scope.ts'
import { attachService, resolveServiceNetworks } from './service-networks.ts'
import { checkReferences } from './references.ts'
import {
  retryOnContention,
  updateFromVersion,
  type ApiContext,
  type ApiHandler,
} from '../server/api-context.ts'
import { ApiError, badRequest } from '../server/api-error.ts'
import { decodeLeniently } from '../server/decode.ts'
import { matchesFilter, matchesLabelFilter, parseFilters, type Filters } from '../server/filters.ts'
import { findRequestedService, listObjects, type Stored } from '../server/lookup.ts'
import { countServiceTasks } from '../server/render.ts'
import { readJson } from '../server/request-body.ts'
import { queryFlag, requiredVersion, sendJson } from '../server/request-context.ts'
import { sendList } from '../server/streaming.ts'
import { checkReleaserDraft } from './releaser-update.ts'
import { renderService } from './render-service.ts'
import {
  authHeaderOf,
  clearedAuthWarning,
  registryAuthOf,
  withAuthOfUpdate,
  withRegistryAuth,
} from './registry-auth.ts'
import {
  draftRestart,
  draftRollback,
  draftService,
  draftUpdate,
  viewOfDraft,
  withDefaults,
  type ServiceDraft,
} from './service-draft.ts'
import { serviceSpecSchema } from './service-schema.ts'
import { specOfUpdate } from './update-spec.ts'
import { writeWarnings } from './write-warnings.ts'
import { writeInTurn } from './write-turns.ts'
import { beginForService } from './begin-restore-point.ts'

const filterKeys = ['id', 'name', 'label', 'mode', 'runtime']

/** `GET /services`. With `status`, each service includes its task counts. One-offs are left out, or a deploy would prune them. */
export const listServices: ApiHandler<'GET /services'> = async (context, request) => {
  const filters = parseFilters(request.query, filterKeys)
  const view = await context.linearizableView()
  const hasCounts = queryFlag(request.query, 'status')
  const services = listObjects(view.catalog, 'service')
    .filter(({ body }) => body.OneOff === undefined)
    .filter(visibleTo(view.catalog, request.caller))
    .filter((service) => matchesFilters(service, filters))
  const nowMs = context.deps.clock.nowMs()
  const show = valueFilterFor(view.catalog, request)
  await sendList(request, services, (service) =>
    show(renderService(service, hasCounts ? countServiceTasks(service, view) : null, view, nowMs)),
  )
}

function matchesFilters({ id, body }: Stored<Service>, filters: Filters): boolean {
  return (
    matchesFilter(filters, 'id', (prefix) => id.startsWith(prefix)) &&
    matchesFilter(filters, 'name', (prefix) => body.Spec.Name.startsWith(prefix)) &&
    matchesFilter(filters, 'mode', (value) => value === modeView(body.Spec.Mode).kind) &&
    matchesFilter(filters, 'runtime', (runtime) => runtime === 'container') &&
    matchesLabelFilter(filters, 'label', body.Spec.Labels ?? {})
  )
}

export const inspectService: ApiHandler<'GET /services/{}'> = async (context, request) => {
  const view = await context.linearizableView()
  const service = findRequestedService(view, request)
  const spec = queryFlag(request.query, 'insertDefaults')
    ? withDefaults(service.body.Spec)
    : service.body.Spec
  const withSpec = { ...service, body: { ...service.body, Spec: spec } }
  const counts = countServiceTasks(service, view)
  const rendered = renderService(withSpec, counts, view, context.deps.clock.nowMs())
  sendJson(request, 200, valueFilterFor(view.catalog, request)(rendered))
}

/** `POST /services/create`. It responds once the service is stored, before any task runs. */
export const createService: ApiHandler<'POST /services/create'> = async (context, request) => {
  context.requireManager()
  const body = await readJson(request.req)
  const { value: submitted, warnings: ignored } = decodeLeniently(
    serviceSpecSchema,
    body,
    'service spec',
  )
  const flags = writeFlagsOf(request.query)
  const id = generateId(context.deps.random)
  const named = { ...submitted, Name: submitted.Name || `service-${id.slice(0, 8)}` }
  const { spec, warnings: authWarnings } = withRegistryAuth(
    named,
    registryAuthOf(authHeaderOf(request.req)),
  )
  const warnings = [...ignored, ...authWarnings]
  const create = async (view: ClusterView): Promise<ResponseWarnings> => {
    const resolved = await resolveServiceNetworks(context, view, spec)
    const draft = draftService(resolved, { view, deps: context.deps })
    return writeService(context, view, { id, draft, ifVersion: null, warnings, ...flags })
  }

  const write = () => retryOnPortConflict(spec, () => retryOnContention(context, create))
  const written = await writeInTurn(context, { spec }, write)
  sendJson(request, 201, { ID: id, ...written })
}

interface ServiceWrite {
  readonly id: string
  readonly draft: ServiceDraft
  /** The version that an update is based on. Null creates the service. */
  readonly ifVersion: number | null
  /** What the request contained that has no effect. */
  readonly warnings?: readonly string[]
  /** The parameter `imported`, an extension: the service comes from a Swarm. */
  readonly isImported?: boolean
  /** The parameter `previewed`, an extension: the client has the warnings about its whole stack's access. */
  readonly isPreviewed?: boolean
}

const writeFlagsOf = (
  query: URLSearchParams,
): Pick<ServiceWrite, 'isImported' | 'isPreviewed'> => ({
  isImported: queryFlag(query, 'imported'),
  isPreviewed: queryFlag(query, 'previewed'),
})

/**
 * Stores a service, in one transaction with the networks, secrets and configs that it needs.
 */
export async function writeService(
  context: ApiContext,
  view: ClusterView,
  { id, draft, ifVersion, warnings: ignored = [], isImported = false, isPreviewed }: ServiceWrite,
): Promise<ResponseWarnings> {
  const drafted = viewOfDraft(id, draft)
  const IsImported = isImported || serviceById(view.catalog, id)?.body.IsImported
  const service = IsImported
    ? viewOfDraft(id, { ...draft, body: toJson({ ...drafted.body, IsImported }) })
    : drafted
  const attached = attachService(service, view)
  const object = { kind: 'service', id, ...attached.draft }

  const ofSpec = writeWarnings(context, view, service, { isPreviewed })
  const warnings = [...ignored, ...ofSpec, ...attached.warnings]

  const { clock, random } = context.deps
  const restorePoint = beginForService({ view, nowMs: clock.nowMs(), random }, service)
  await context.write([
    ...restorePoint,
    ifVersion === null ? { kind: 'create', object } : { kind: 'update', object, ifVersion },
    ...noteChangeByHand(view.catalog, serviceById(view.catalog, id), service.body),
    ...attached.changes,
    ...checkReferences(object, view),
  ])
  return renderWarnings(warnings)
}

const maxPortAttempts = 3

const isConflict = (error: unknown): boolean =>
  error instanceof ApiError && error.body.code === 'api/conflict'

/**
 * Repeats `write` after a conflict, if the spec has a dynamically assigned port. Concurrent
 * requests can pick the same dynamic port, and only the commit detects that.
 */
function retryOnPortConflict<T>(spec: ServiceSpec, write: () => Promise<T>): Promise<T> {
  const hasDynamicPort = (spec.EndpointSpec?.Ports ?? []).some((port) => !port.PublishedPort)
  return retryWhile((error) => hasDynamicPort && isConflict(error), maxPortAttempts, write)
}

/**
 * `POST /services/{id}/update`: stores a new spec, or the previous one with `rollback=previous`.
 * With the extension `restart=true`, it replaces the tasks and keeps the previous spec.
 */
export const updateService: ApiHandler<'POST /services/{}/update'> = async (context, request) => {
  context.requireManager()
  const version = requiredVersion(request.query)
  const isRollback = isRollbackRequest(request.query)
  const body = await readJson(request.req)
  const { value: submitted, warnings } = isRollback
    ? { value: null, warnings: [] }
    : decodeLeniently(serviceSpecSchema, body, 'service spec')

  const draftRequest = async (old: Stored<Service>, view: ClusterView) => {
    const draftContext = { view, deps: context.deps }
    if (queryFlag(request.query, 'restart')) {
      return { draft: draftRestart(old, draftContext), warnings }
    }
    if (submitted === null) return { draft: draftRollback(old, draftContext) }

    const wanted = await specOfUpdate(context, view, { caller: request.caller, old, submitted })
    const from = request.query.get('registryAuthFrom')
    const next = withAuthOfUpdate(wanted.spec, authHeaderOf(request.req), from, old.body)
    return {
      draft: draftUpdate(old, next.spec, draftContext),
      warnings: [...warnings, ...wanted.warnings, ...next.warnings],
    }
  }

  const update = async (old: Stored<Service>, view: ClusterView): Promise<ResponseWarnings> => {
    if (old.body.OneOff) {
      throw badRequest(`${old.body.Spec.Name} is a one-off container, which cannot be changed`)
    }
    const drafted = await draftRequest(old, view)
    const write = { id: old.id, ifVersion: old.version, ...writeFlagsOf(request.query), ...drafted }
    const scope = releaserScopeOf(view.catalog, request.caller)
    if (scope === null) return writeService(context, view, write)

    checkReleaserDraft(old, drafted.draft)
    // Even a write that changes no field would run a job again, or resume a paused update.
    if (!scope.mayRelease(old.body.Spec)) return renderWarnings([])
    return writeService(context, view, { ...write, isImported: false })
  }

  const find = (view: ClusterView) => findRequestedService(view, request)
  const store = () => updateFromVersion(context, { version, find }, update)
  const stored = find(await context.linearizableView()).body.Spec
  const written = await writeInTurn(context, { spec: submitted, stored }, store)
  sendJson(request, 200, written)
}

/**
 * `POST /services/{id}/registry-auth`, an extension: replaces the registry credentials with those of
 * the request. It is no update, so the rollback target stays and a job does not run again.
 */
export const renewRegistryAuth: ApiHandler<'POST /services/{}/registry-auth'> = async (
  context,
  request,
) => {
  context.requireManager()
  const auth = registryAuthOf(authHeaderOf(request.req))
  const view = await context.linearizableView()
  const service = findRequestedService(view, request)
  const { id, claims, body } = service
  // A deploy sends this for each unchanged service, so it must pass for a service without free fields.
  const scope = releaserScopeOf(view.catalog, request.caller)
  if (scope !== null && !scope.mayRelease(body.Spec)) {
    return sendJson(request, 200, { Warnings: null })
  }

  const current = { ...body, Spec: withRegistryAuth(body.Spec, auth).spec }
  const target = neededRollbackSpecOf(viewOfDraft(id, { claims, body: toJson(body) }))
  const renewed = target === undefined ? current : withRenewedRollbackAuth(current)
  if (!jsonEqual(renewed, body)) await context.write([updateChange(service, renewed)])
  const isCleared = auth === null && !jsonEqual(renewed, body)
  sendJson(request, 200, { Warnings: isCleared ? [clearedAuthWarning(body.Spec)] : null })
}

/**
 * Whether the query has `rollback=previous`. The body of a rollback request is ignored, since
 * clients send the current spec in it. The docker CLI 29 marks an update with `rollback=none`.
 */
function isRollbackRequest(query: URLSearchParams): boolean {
  const value = query.get('rollback') || 'none'
  if (value === 'none' || value === 'previous') return value === 'previous'
  throw badRequest(`unrecognized Rollback option ${value}`, undefined, 'use rollback=previous')
}

/** `DELETE /services/{id}`. The leader then stops the tasks. */
export const removeService: ApiHandler<'DELETE /services/{}'> = async (context, request) => {
  await retryOnContention(context, (view) => {
    const { id } = findRequestedService(view, request)
    const inRelease = noteChangeByHand(view.catalog, serviceById(view.catalog, id), null)
    return context.write([deleteChange('service', id, null), ...inRelease])
  })
  request.res.writeHead(200, { 'content-length': 0 }).end()
}

/**
 * `GET /services/{id}/explanation`, an extension: why tasks are pending, one line per scheduling
 * filter. It is forwarded to the leader, whose view decides placement, if there is one.
 */
export const explainService: ApiHandler<'GET /services/{}/explanation'> = async (
  context,
  request,
) => {
  const view = await context.linearizableView()
  const { id } = findRequestedService(view, request)
  if (context.forwardToLeader(request, `/services/${id}/explanation`)) return
  const service = serviceById(view.catalog, id)
  const explanation = service === undefined ? null : explainPending(view, service)
  sendJson(request, 200, {
    Lines: explanation?.lines.map((line) => line.text) ?? [],
    Hint: explanation?.hint ?? '',
  })
}
