// `DELETE /networks/{id}` and `POST /networks/prune`.
import { withTimeout } from '#mesh/base/clock.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { deleteChange } from '#model/catalog-object.ts'
import type { Network } from '#model/docker.ts'
import { overlayLabel, predefinedNetworks } from '#model/network.ts'
import type { ClusterView } from '#model/observed.ts'
import { tasksOf } from '#model/task.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { hasStatus, notFound } from '../server/api-error.ts'
import { matchesPruneLabels, parseFilters, untilMsOf, type Filters } from '../server/filters.ts'
import { listObjects, type Stored } from '../server/lookup.ts'
import { sendJson } from '../server/request-context.ts'
import { ingressTombstone } from './ingress-network.ts'
import { findNetwork, listAllEngineNetworks } from './lookup.ts'
import { containersOn, inUseError, isAttached } from './network-users.ts'
import { resolveNetwork } from './networks.ts'

/**
 * Longest wait for stopping tasks to leave a network before it is removed. It covers the default
 * grace period of 10 s and the default drain of 10 s.
 */
const stoppingTasksTimeoutMs = 25_000
/**
 * Longest wait for stand-alone containers to disappear from a network before its removal. The
 * record of a container that was just removed may still be on its way.
 */
const containerRecordTimeoutMs = 3_000
const engineRemovalTimeoutMs = 30_000

/** Removes a network of the cluster, or passes the request to the engine. */
export const removeNetwork: ApiHandler<'DELETE /networks/{}'> = async (context, request) => {
  const found = await resolveNetwork(context, request.reference)
  if (found.kind === 'engine') return context.engine?.forward(request.req, request.res)
  context.requireManager()
  const { network } = found
  const { id } = network
  await waitFor(context, containerRecordTimeoutMs, (view) => containersOn(view, id).length === 0)
  await deleteUnused(context, network)
  request.res.writeHead(204).end()
}

const hasTasks = ({ catalog }: ClusterView, networkId: string): boolean =>
  tasksOf(catalog).some((task) => isAttached(task, networkId))

/** Resolves when `isMet` holds for this node's view, or after the timeout. */
async function waitFor(
  { deps }: ApiContext,
  timeoutMs: number,
  isMet: (view: ClusterView) => boolean,
): Promise<void> {
  if (isMet(deps.view())) return
  const { promise, resolve } = Promise.withResolvers<void>()
  const unsubscribe = deps.watchView(() => isMet(deps.view()) && resolve())
  await withTimeout(deps.clock, timeoutMs, promise, () => {}).finally(unsubscribe)
}

/**
 * Removes a network of the cluster unless it is in use. `docker stack rm` removes networks right
 * after their services, so this first waits for the tasks. They keep the network while they shut
 * down, and its name and subnet are free when this returns. Attaching a service changes the
 * network's version, so the check and the removal are atomic.
 *
 * @throws ApiError 400 if the network is in use, or 404 if it is gone.
 */
async function deleteUnused(context: ApiContext, found: Stored<Network>): Promise<void> {
  const { id, body } = found
  await waitFor(
    context,
    stoppingTasksTimeoutMs,
    (view) => !hasTasks(view, id) || inUseError(found, view) !== null,
  )
  return retryOnContention(context, async (view) => {
    const network = findNetwork(view, id)
    if (network === undefined) throw notFound('network', body.Spec.Name)
    const error = inUseError(network, view)
    if (error !== null) throw error
    const changes: Change[] = []
    if (view.catalog.get('network', id) !== undefined) {
      changes.push(deleteChange('network', id, network.version))
    }
    if (body.Spec.Ingress && !view.catalog.get(ingressTombstone.kind, ingressTombstone.id)) {
      changes.push({ kind: 'create', object: { ...ingressTombstone, claims: [], body: {} } })
    }
    await context.write(changes)
  })
}

/** Removes the engine's unused networks and, on a manager, those of the cluster. */
export const pruneNetworks: ApiHandler<'POST /networks/prune'> = async (context, request) => {
  const filters = parseFilters(request.query, ['label', 'label!', 'until'])
  const untilMs = untilMsOf(filters, context.deps.clock.nowMs())
  const view = context.isManager ? await context.linearizableView() : null
  const deleted = await pruneEngine(context, filters, untilMs)
  if (view === null) return sendJson(request, 200, { NetworksDeleted: deleted })

  for (const network of listObjects(view.catalog, 'network')) {
    const { Name, Labels = {}, Ingress } = network.body.Spec
    if (Ingress || network.createdAtMs > untilMs || !matchesPruneLabels(filters, Labels)) continue
    try {
      await deleteUnused(context, network)
      deleted.push(Name)
    } catch (error) {
      if (!hasStatus(error, 400) && !hasStatus(error, 404)) throw error
    }
  }
  sendJson(request, 200, { NetworksDeleted: deleted })
}

/**
 * Removes the engine's unused local networks one by one, and returns their names. The engine's own
 * prune would also remove the bridges of overlays, and the unused networks of a Swarm. The engine
 * refuses to remove a network that is in use.
 */
async function pruneEngine(
  context: ApiContext,
  filters: Filters,
  untilMs: number,
): Promise<string[]> {
  const { engine } = context
  if (engine === null) return []
  const names: string[] = []
  for (const { Id, Name, Labels, Created, ConfigOnly } of await listAllEngineNetworks(engine)) {
    if (ConfigOnly || predefinedNetworks.includes(Name) || Labels?.[overlayLabel]) continue
    if (Date.parse(Created) > untilMs || !matchesPruneLabels(filters, Labels ?? {})) continue
    const { status } = await engine.delete(`/networks/${Id}`, engineRemovalTimeoutMs)
    if (status === 204) names.push(Name)
  }
  return names.filter((name) => findNetwork(context.localView(), name) === undefined)
}
