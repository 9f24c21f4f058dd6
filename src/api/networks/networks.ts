// Handlers that read networks. They merge the cluster's networks with those of this node's engine.
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Network } from '#model/docker.ts'
import { overlayLabel, predefinedNetworks } from '#model/network.ts'
import type { ClusterView } from '#model/observed.ts'
import { tasksOfNode, type TaskView } from '#model/task.ts'
import type { ApiNetwork } from '#model/responses/objects.ts'
import { isReader, textForReader, valueFilterFor } from '../auth/readers.ts'
import { releaserScopeOf, visibleTo } from '../server/releaser-scope.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { badRequest, notFound } from '../server/api-error.ts'
import {
  formatFilters,
  matchesFilter,
  matchesLabelFilter,
  parseFilters,
  type Filters,
} from '../server/filters.ts'
import { findObject, type Stored } from '../server/lookup.ts'
import type { JsonFields } from '../server/local-engine.ts'
import { queryFlag, writeJson, type RequestContext } from '../server/request-context.ts'
import { closingSignal, sendList } from '../server/streaming.ts'
import {
  clusterNetworksOf,
  findEngineNetwork,
  findNetwork,
  findNetworkByPrefix,
  listEngineNetworks,
} from './lookup.ts'
import { inUseError, isAttached } from './network-users.ts'
import { nullIfEmpty, renderNetwork, renderNetworkDetails } from './render-network.ts'

const filterKeys = ['dangling', 'driver', 'id', 'label', 'name', 'scope', 'type']

/**
 * `GET /networks`. A worker lists only the overlay networks that it can use. A manager whose engine
 * does not respond still lists those of the cluster.
 */
export const listNetworks: ApiHandler<'GET /networks'> = async (context, request) => {
  const filters = parseFilters(request.query, filterKeys)
  checkFilters(filters)
  const show = valueFilterFor(context.localView().catalog, request)
  const canMatchEngine =
    !isReleaser(context, request) &&
    matchesFilter(filters, 'scope', (scope) => scope !== 'swarm') &&
    matchesFilter(filters, 'driver', (driver) => driver !== 'overlay')
  const [view, local] = await Promise.all([
    readView(context),
    canMatchEngine ? listEngineNetworks(context, request.req.url) : [],
  ])
  if (local === null && !context.isManager) return forwardRead(context, request)

  const ownTasks = tasksOfNode(view.catalog, context.deps.node.self)
  const cluster = clusterNetworksOf(view.catalog)
    .filter(visibleTo(view.catalog, request.caller))
    .filter((network) => context.isManager || isUsable(network, ownTasks))
    .filter((network) => matchesFilters(network, filters, view))
    .filter(({ body }) => body.Spec.Ingress !== true || !isTraefik(request))
  // An instance that was created with `--config-from` has no label that would hide it.
  const own = (local ?? []).filter(({ Name }) => !findNetwork(view, Name)?.body.Spec.Driver)
  await sendList(request, [...cluster.map(renderNetwork), ...own], show)
}

/** Lets the engine answer a read, and hides from a reader the values that may be passwords. */
async function forwardRead(
  context: ApiContext,
  { caller, req, res }: RequestContext,
): Promise<void> {
  const { engine } = context
  if (engine === null) return
  if (!isReader(context.localView().catalog, caller)) return engine.forward(req, res)

  const { status, body } = await engine.read(req.url ?? '/', closingSignal(req, res))
  res.writeHead(status, { 'content-type': 'application/json' }).end(textForReader(body))
}

/** Whether the caller is a releaser, which sees neither the engine's networks nor the members of a network. */
const isReleaser = (context: ApiContext, { caller }: RequestContext): boolean =>
  releaserScopeOf(context.localView().catalog, caller) !== null

/**
 * Whether the request comes from Traefik. Without a label, Traefik dials a task on any one of the
 * listed networks that the task is on. Nothing responds at an address of the ingress network, so
 * that network is not listed for it.
 */
const isTraefik = ({ req }: RequestContext): boolean =>
  req.headers['user-agent']?.startsWith('Traefik ') === true

/**
 * Returns a linearizable view if possible, and otherwise the local view. As in Swarm, networks can
 * be read on a worker and without a quorum.
 */
async function readView(context: ApiContext): Promise<ClusterView> {
  if (!context.isManager) return context.localView()
  try {
    return await context.linearizableView()
  } catch (error) {
    if (error instanceof MeshError) return context.localView()
    throw error
  }
}

function isUsable({ id, body }: Stored<Network>, ownTasks: readonly TaskView[]): boolean {
  if (body.Spec.Attachable === true || body.Spec.Ingress === true) return true
  return ownTasks.some((task) => isAttached(task, id))
}

const filterValues = { type: ['custom', 'builtin'], dangling: ['true', '1', 'false', '0'] }

function checkFilters(filters: Filters): void {
  for (const [key, allowed] of Object.entries(filterValues)) {
    const value = filters.get(key)?.find((one) => !allowed.includes(one))
    if (value === undefined) continue
    throw badRequest(`invalid filter '${key}=${value}'`, `valid values are: ${allowed.join(', ')}`)
  }
}

function matchesFilters(network: Stored<Network>, filters: Filters, view: ClusterView): boolean {
  const { Name, Labels = {}, Ingress, Driver = 'overlay' } = network.body.Spec
  const isDangling = (): boolean => Ingress !== true && inUseError(network, view) === null
  return (
    matchesFilter(filters, 'driver', (driver) => driver === Driver) &&
    matchesFilter(filters, 'scope', (scope) => scope === 'swarm') &&
    matchesFilter(filters, 'type', (type) => type === 'custom') &&
    matchesFilter(filters, 'id', (pattern) => matchesPattern(network.id, pattern)) &&
    matchesFilter(filters, 'name', (pattern) => matchesPattern(Name, pattern)) &&
    matchesLabelFilter(filters, 'label', Labels) &&
    matchesFilter(filters, 'dangling', (value) => ['true', '1'].includes(value) === isDangling())
  )
}

/**
 * Whether `text` matches the value of a `name` or `id` filter. Docker matches these filters as
 * regular expressions. JavaScript's can backtrack for minutes, so only what clients use is
 * supported: a substring, anchors, `.*` and alternatives.
 */
function matchesPattern(text: string, pattern: string): boolean {
  return pattern.split('|').some((alternative) => {
    let from = 0
    return alternative.split('.*').every((part) => {
      const at = `^${text}$`.indexOf(part.replaceAll('\\', ''), from)
      from = at + part.replaceAll('\\', '').length
      return at >= 0
    })
  })
}

/** A network of the cluster, or a reference that the engine must resolve. */
export type ResolvedNetwork =
  | { readonly kind: 'cluster'; readonly network: Stored<Network>; readonly view: ClusterView }
  /** A reference that goes to the engine. `network` is undefined if the engine did not list it. */
  | { readonly kind: 'engine'; readonly network: ApiNetwork | undefined }

/**
 * Resolves a name, an id or an id prefix. The engine's networks are found without a quorum, and the
 * cluster's without the engine.
 *
 * @throws ApiError 404 if nothing matches, or 400 if several networks do.
 */
export async function resolveNetwork(
  context: ApiContext,
  reference: string,
): Promise<ResolvedNetwork> {
  const isKnown = findNetwork(context.localView(), reference) !== undefined
  const local = isKnown ? [] : await listEngineNetworks(context)
  const own = findEngineNetwork(local, reference)
  if (own?.Name === reference || own?.Id === reference) return { kind: 'engine', network: own }
  const view = await readView(context)
  const network = findNetwork(view, reference) ?? findNetworkByPrefix(view, reference)
  if (network !== undefined) return { kind: 'cluster', network, view }
  // The engine reports that it is down, and knows the ids of the bridges that the listing hides.
  const isBridgeId = context.engine !== null && /^[0-9a-f]{12,64}$/.test(reference)
  if (own !== undefined || local === null || isBridgeId) return { kind: 'engine', network: own }
  throw notFound('network', reference)
}

/**
 * `GET /networks/{id}`. Docker's CLI resolves the networks of a service with `scope=swarm`, and puts
 * the returned id into the spec. A network of the engine has another id on every node, so its name
 * serves as that id.
 */
export const inspectNetwork: ApiHandler<'GET /networks/{}'> = async (context, request) => {
  const { query, reference } = request
  const scope = query.get('scope') ?? ''
  const sendNodeLocal = (Name: string, Driver: string): void =>
    writeJson<Partial<ApiNetwork>>(request, 200, {
      Name,
      Id: Name,
      Scope: 'swarm',
      Driver,
      Labels: {},
      Options: {},
    })

  if (scope === 'swarm' && predefinedNetworks.includes(reference)) {
    return sendNodeLocal(reference, reference)
  }
  if (isReleaser(context, request)) {
    const { catalog } = await readView(context)
    const isVisible = visibleTo(catalog, request.caller)
    const own = findObject(catalog, 'network', reference, ({ body }) => body.Spec.Name, isVisible)
    return writeJson<ApiNetwork>(request, 200, renderNetwork(own))
  }
  if (scope === 'local') {
    const local = findEngineNetwork(await listEngineNetworks(context), reference)
    if (local === undefined) throw notFound('network', reference)
    return forwardRead(context, request)
  }

  const found = await resolveNetwork(context, reference)
  if (found.kind === 'engine') {
    if (scope !== 'swarm') return forwardRead(context, request)
    if (found.network === undefined) throw notFound('network', reference)
    return sendNodeLocal(found.network.Name, found.network.Driver)
  }

  const { network, view } = found
  const show = valueFilterFor(view.catalog, request)
  writeJson<ApiNetwork & JsonFields>(request, 200, {
    ...show(renderNetwork(network)),
    ...renderNetworkDetails(network, view, queryFlag(query, 'verbose')),
    Containers: nullIfEmpty(await localContainers(context, network)),
  })
}

/**
 * Returns the `Containers` field of a network. As in Swarm, it has only the containers of this
 * node.
 */
async function localContainers({ engine }: ApiContext, { id }: Stored<Network>): Promise<object> {
  const filters = formatFilters(new Map([['label', [`${overlayLabel}=${id}`]]]))
  const bridges: unknown = await engine?.optionalJson(`/networks?filters=${filters}`)
  const [bridge] = Array.isArray(bridges) ? (bridges as { readonly Id: string }[]) : []
  const details = bridge && (await engine?.optionalJson(`/networks/${bridge.Id}`))
  return details?.['Containers'] ?? {}
}
