// Finds networks: those of the cluster, and those of this node's engine.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { Network } from '#model/docker.ts'
import { isSwarmNetwork, overlayLabel } from '#model/network.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiNetwork } from '#model/responses/objects.ts'
import type { ApiContext } from '../server/api-context.ts'
import { ambiguous } from '../server/api-error.ts'
import type { LocalEngine } from '../server/local-engine.ts'
import { listObjects, type Stored } from '../server/lookup.ts'
import { builtInIngressOf } from './ingress-network.ts'

/** Returns the networks of the cluster, including the built-in `ingress`. */
export function clusterNetworksOf(catalog: CatalogReader): Stored<Network>[] {
  const builtIn = builtInIngressOf(catalog)
  return [...(builtIn === undefined ? [] : [builtIn]), ...listObjects(catalog, 'network')]
}

/** Looks up a network of the cluster by its full id or its name. */
export function findNetwork(view: ClusterView, reference: string): Stored<Network> | undefined {
  const networks = clusterNetworksOf(view.catalog)
  return (
    networks.find(({ id }) => id === reference) ??
    networks.find(({ body }) => body.Spec.Name === reference)
  )
}

/**
 * Looks up a network of the cluster by a prefix of its id. The names of the engine's networks take
 * precedence, so the caller tries them first.
 *
 * @throws ApiError 400 if several networks match.
 */
export function findNetworkByPrefix(
  view: ClusterView,
  prefix: string,
): Stored<Network> | undefined {
  const matches = clusterNetworksOf(view.catalog).filter(({ id }) => id.startsWith(prefix))
  if (matches.length <= 1) return prefix === '' ? undefined : matches[0]
  throw ambiguous('network', prefix, matches.length)
}

const engineTimeoutMs = 15_000

const isLocal = (network: ApiNetwork): boolean =>
  network.Labels?.[overlayLabel] === undefined && !isSwarmNetwork(network)

/**
 * Lists the networks of this node's engine, without the bridges of overlays and the networks of a Swarm.
 *
 * @param url - `/networks`, with the client's version and filters if they apply.
 * @returns Null if the engine does not respond. The `process` runtime has no networks.
 */
export async function listEngineNetworks(
  { engine }: ApiContext,
  url = '/networks',
): Promise<ApiNetwork[] | null> {
  if (engine === null) return []
  return engine
    .jsonWithin<ApiNetwork[] | null>(url, engineTimeoutMs)
    .then((networks) => (networks ?? []).filter(isLocal))
    .catch(() => null)
}

/**
 * Lists the engine's networks, including the bridges of overlays, but not the networks of a Swarm.
 *
 * @throws ApiError 503 if the engine does not respond.
 */
export const listAllEngineNetworks = async (engine: LocalEngine): Promise<ApiNetwork[]> =>
  ((await engine.json('/networks')) as ApiNetwork[]).filter((each) => !isSwarmNetwork(each))

/** Looks up one of the engine's networks by its name, its id or a prefix of its id. */
export const findEngineNetwork = (
  networks: readonly ApiNetwork[] | null,
  reference: string,
): ApiNetwork | undefined =>
  networks?.find(({ Name }) => Name === reference) ??
  networks?.find(({ Id }) => reference !== '' && Id.startsWith(reference))
