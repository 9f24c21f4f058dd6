// The stand-alone containers of the nodes that an admin has chosen, and the edge with their routes.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { memoize } from '../catalog-object.ts'
import { byServiceName, compileEdge, type CompiledEdge } from '../edge/compile.ts'
import {
  maxEdgeContainers,
  type ContainerListing,
  type ContainerProvider,
  type EdgeContainerRecord,
} from '../edge/container-record.ts'
import { containerServiceOf, withinLimits, type ContainerInput } from './container-services.ts'
import { hasSameItems, type EdgeContainer, type EdgeService } from '../edge/declarations.ts'
import type { EdgeSettings } from '../edge/settings.ts'
import { jsonEqual } from '../json-equal.ts'
import { nodeById, type NodeView } from '../node.ts'
import type { ClusterView } from '../observed.ts'
import { servicesOf, servingOf, type ServiceView } from '../service.ts'
import { compiledEdgeOf, compileServices, edgeSettingsOf, networkNamesOf } from './edge.ts'

/** Returns the options with which a node reports its containers, if it is chosen and the edge is enabled. */
export const providerOf = (catalog: CatalogReader, node: string): ContainerProvider | undefined =>
  edgeSettingsOf(catalog)?.Containers?.find(({ Node }) => Node === node)

/**
 * Lists the member nodes whose stand-alone containers the edge serves, in the order in which they
 * were chosen. Other nodes' records do not count.
 */
export const containerNodesOf = (catalog: CatalogReader): NodeView[] =>
  (edgeSettingsOf(catalog)?.Containers ?? []).flatMap(({ Node }) => nodeById(catalog, Node) ?? [])

/** Returns what its node reports about a container now. */
export const recordOfContainer = (
  { observed }: ClusterView,
  { node, shortId }: EdgeContainer,
): EdgeContainerRecord | undefined => observed.listings?.get(node)?.records.get(shortId)

type ReadContainers = ReadonlyMap<string, readonly [ContainerInput, EdgeService]>

/**
 * Caches the containers that were last read, keyed by the map of a node's records. A container
 * keeps its identity while its input is the same.
 */
const lastRead = new WeakMap<object, ReadContainers>()

const readListing = memoize(({ records }: ContainerListing) =>
  memoize(({ id: node, name: nodeName }: { id: NodeId; name: string }): EdgeService[] => {
    const read = new Map<string, readonly [ContainerInput, EdgeService]>()
    // Sorted first, so that all nodes keep the same ones.
    const sorted = [...records].sort(([left], [right]) => (left < right ? -1 : 1))
    for (const [shortId, record] of sorted.slice(0, maxEdgeContainers)) {
      const {
        isReady: _,
        isUnhealthy: _health,
        holder: _holder,
        address: _address,
        ...fields
      } = record
      const input = { isOnHostNetwork: false, ...fields, shortId, node, nodeName }
      const last = lastRead.get(records)?.get(shortId)
      read.set(
        shortId,
        last && jsonEqual(last[0], input) ? last : [input, containerServiceOf(input)],
      )
    }
    lastRead.set(records, read)
    const all = [...read.values()].map(([, one]) => one)
    return withinLimits(all.sort(byServiceName))
  }),
)

/** Lists the containers of one node by name. The list is the same until the node's records change. */
export function containersOn({ observed }: ClusterView, node: NodeView): readonly EdgeService[] {
  const listing = observed.listings?.get(node.id)
  return listing === undefined ? noContainers : readListing(listing)(node)
}

const noContainers: readonly EdgeService[] = []

const compilerFor = memoize((base: CompiledEdge) => {
  const { settings, file, services, networkNames } = base
  const compile = (containers: readonly EdgeService[]): CompiledEdge =>
    containers.length === 0
      ? base
      : compileEdge(settings, file, [...services, ...containers], networkNames)

  let last: { lists: unknown[]; containers: EdgeService[]; result: CompiledEdge } | undefined
  return (lists: (readonly EdgeService[])[]): CompiledEdge => {
    if (last && hasSameItems(last.lists, lists)) return last.result
    const containers = lists.flat()
    const result =
      last && hasSameItems(last.containers, containers) ? last.result : compile(containers)
    last = { lists, containers, result }
    return result
  }
})

/** Adds the routes of containers to those of services. Without containers, it returns `base` itself. */
export function withContainers(view: ClusterView, base: CompiledEdge): CompiledEdge {
  if (!base.settings.Containers?.length) return base
  const nodes = base.settings.Containers.flatMap(({ Node }) => nodeById(view.catalog, Node) ?? [])
  return compilerFor(base)(nodes.map((node) => containersOn(view, node)))
}

/**
 * Returns all that the edge serves, or null unless it is enabled. The orchestrator uses `compiledEdgeOf`
 * instead, so that no record of a container can replace a task.
 */
export function servedEdgeOf(view: ClusterView): CompiledEdge | null {
  const base = compiledEdgeOf(view.catalog)
  return base && withContainers(view, base)
}

/** What a release changes beside one service. */
export interface PlannedBeside {
  readonly written: readonly ServiceView[]
  /** The names of the services that it removes. */
  readonly pruned: readonly string[]
}

/**
 * Returns what the edge would serve with these settings, and with a service that is not stored yet. A
 * repeated call gets the same result without a compilation.
 */
export function plannedEdgeOf(
  view: ClusterView,
  settings: EdgeSettings,
  changed?: ServiceView,
  { written = [], pruned = [] }: Partial<PlannedBeside> = {},
): CompiledEdge {
  const staying = servicesOf(view.catalog).filter(({ name }) => !pruned.includes(name))
  const all = [...staying.map((it) => servingOf(it)), ...written, ...(changed ? [changed] : [])]
  const services = [...new Map(all.map((it) => [it.id, it])).values()]
  return withContainers(view, compileServices(settings, services, networkNamesOf(view.catalog)))
}
