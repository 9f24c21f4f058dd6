// The choice of the nodes whose stand-alone containers get routes, and what goes wrong with their reports.
import * as z from 'zod'
import { sleep } from '#mesh/base/clock.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { containerNodesOf, providerOf } from '#model/cluster/edge-containers.ts'
import { edgeSettingsOf } from '#model/cluster/edge.ts'
import type { ListingProblem } from '#model/diagnosis/observations.ts'
import type { ContainerProvider, EdgeContainerRecord } from '#model/edge/container-record.ts'
import { parseConstraints } from '#model/edge/read/traefik/constraints.ts'
import { nodeById } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { isDown, observedHealth } from '#node/routing/node-health.ts'
import { nodeNameOf } from '../cluster/node-role.ts'
import type { ApiContext } from '../server/api-context.ts'
import { badRequest } from '../server/api-error.ts'
import { findObject } from '../server/lookup.ts'

const maxNodes = 100

/** The fields of `POST /mesh/edge` for containers. A node is given by its name or id. */
export const containerFields = {
  /**
   * The nodes whose containers are to get routes. An entry replaces the current entry of the same
   * node.
   */
  Containers: z
    .array(
      z.strictObject({
        Node: z.string().max(255),
        ExposedByDefault: z.boolean().exactOptional(),
        Network: z.string().max(4096).exactOptional(),
        Constraints: z.string().max(1024).exactOptional(),
      }),
    )
    .max(maxNodes)
    .default([]),
  RemovedContainers: z.array(z.string().max(255)).max(maxNodes).default([]),
}

/**
 * Returns the chosen nodes after a change.
 *
 * @throws ApiError 400 or 404 for a wrong node or option.
 */
export function changeProviders(
  catalog: CatalogReader,
  current: readonly ContainerProvider[],
  added: readonly ContainerProvider[],
  removed: readonly string[],
): ContainerProvider[] {
  const providers = new Map(current.map((one) => [one.Node, one]))
  const find = (name: string) => findObject(catalog, 'node', name, nodeNameOf)
  // A node that has left the cluster has only its id.
  for (const name of removed) if (!providers.delete(name)) providers.delete(find(name).id)
  for (const provider of added) {
    const { id } = find(provider.Node)
    if (nodeById(catalog, id)?.runtime === 'process') {
      throw badRequest(`node ${provider.Node} has no containers`, 'it runs tasks as processes')
    }
    const problem = parseConstraints(provider.Constraints ?? '')
    if (typeof problem === 'string') throw badRequest('the constraints are invalid', problem)
    providers.set(id, { ...provider, Node: id })
  }
  return [...providers.values()]
}

/** Waits a moment for the first report of each chosen node, so that the warnings of a change include its containers. */
export async function awaitListings(context: ApiContext): Promise<void> {
  const isListed = (): boolean => {
    const { catalog, observed } = context.localView()
    return containerNodesOf(catalog).every(
      ({ id }) => observed.listings?.get(id)?.omitted !== undefined,
    )
  }
  for (let tries = 0; tries < 30 && !isListed(); tries++) await sleep(context.deps.clock, 100)
}

/** Lists the chosen nodes without a full report, and the labelled containers on the overlay networks of other nodes. */
export function listingProblemsOf(view: ClusterView): ListingProblem[] {
  const { catalog, observed } = view
  const ofChosen = (edgeSettingsOf(catalog)?.Containers ?? []).flatMap(({ Node }) => {
    const node = nodeById(catalog, Node)
    const subject = `the containers on ${node?.name ?? Node}`
    if (node === undefined) {
      const hint = `run \`meshctl edge update --containers-rm ${Node}\``
      return { subject, problem: 'their node has left the cluster', hint }
    }
    const omitted = observed.listings?.get(node.id)?.omitted
    if (omitted === undefined || isDown(observedHealth(observed, node.id))) {
      const hint = 'check that meshd and Docker run on that node'
      return { subject, problem: 'their node does not report them', hint }
    }
    const hint = 'run fewer containers there, or move labels to the dynamic file'
    const problem = `${omitted} of them have no routes, because a node reports at most 512 containers and 192 KB`
    return omitted === 0 ? [] : { subject, problem, hint }
  })

  const ofOthers = [...observed.containers].flatMap(([node, records]) =>
    [...records.values()]
      .filter(({ hasRouteLabels }) => hasRouteLabels && providerOf(catalog, node) === undefined)
      .map(({ name }) => ({
        subject: `container ${name} on ${nodeById(catalog, node)?.name ?? node}`,
        problem: 'the edge does not read the labels of containers on that node',
        hint: 'if you trust the node with routes, run `meshctl edge update --containers-add NODE`',
      })),
  )
  return [...ofChosen, ...ofOthers, ...uncheckedAddressesOf(view)]
}

/** Whether a record has an address without a holder, or an address on a bridge without a link. */
const isUnchecked = ({ address, holder, isOnHostNetwork }: EdgeContainerRecord): boolean =>
  address !== undefined && (!holder || (holder.links.length === 0 && !isOnHostNetwork))

/** Returns a problem for each chosen node whose ingress cannot tell whether a container still has its address. */
function uncheckedAddressesOf({ catalog, observed }: ClusterView): ListingProblem[] {
  return containerNodesOf(catalog).flatMap(({ id, name }) => {
    const unchecked = [...(observed.listings?.get(id)?.records.values() ?? [])].find(isUnchecked)
    if (unchecked === undefined) return []
    return {
      subject: `the containers on ${name}`,
      problem: `meshd cannot check that ${unchecked.name} keeps its address, so a request may reach another container while Docker restarts`,
      hint: "run meshd on that node as root and in the engine's PID namespace",
    }
  })
}
