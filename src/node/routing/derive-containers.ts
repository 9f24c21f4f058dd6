// The stand-alone containers in a route table. The ingress treats each as a task with one generation.
import type { NodeId } from '#mesh/base/ids.ts'
import { getBody } from '#model/catalog-object.ts'
import {
  containersOn,
  providerOf,
  recordOfContainer,
  servedEdgeOf,
} from '#model/cluster/edge-containers.ts'
import { hasSameItems } from '#model/edge/declarations.ts'
import type { UpstreamMember } from '#model/edge/resolve/upstreams.ts'
import { nodeById, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import type { Endpoint, LocalTask } from '#wire/tables/route-table.ts'
import { reuse, type RouteInput } from './change-tracker.ts'
import { isDown, type NodeHealth } from './node-health.ts'

/** Returns the endpoint of a member that is a container, if it may get traffic. */
export type ServingContainers = (
  member: UpstreamMember,
  ignoresHealth?: boolean,
) => Endpoint | undefined

/** Returns a text that changes with the addresses of a node's aliases on bridge networks. */
export const aliasAddressesOf = ({ observed }: ClusterView, node: NodeId): string =>
  (observed.nodes.get(node)?.edgeAliases ?? [])
    .map(({ isOverlay, addresses: [first] }) => (isOverlay || !first ? '' : ` ${first}`))
    .join('')

/**
 * Returns the lookup of the endpoints of stand-alone containers. A container gets traffic while it
 * is ready, and its node is not down.
 */
export const servingContainersOf =
  (view: ClusterView, healthOf: (node: NodeId) => NodeHealth): ServingContainers =>
  ({ serviceId: task, port: targetPort, container }, ignoresHealth = false) => {
    const record = container && recordOfContainer(view, container)
    if (!container || record?.address === undefined) return undefined
    if (!record.isReady && !(ignoresHealth && record.isUnhealthy)) return undefined
    const { node } = container
    const health = healthOf(node)
    if (isDown(health)) return undefined
    const preferred = health === 'healthy'
    // A pooled connection would keep the source address that it had before an alias came or went.
    const network = record.address + aliasAddressesOf(view, node)
    return { task, node, generation: 0, targetPort, preferred, network }
  }

/**
 * Keeps this node's stand-alone containers current among the local tasks of its route table. It
 * does nothing unless the edge routes to this node's containers.
 */
export class LocalContainers {
  #inputs: readonly unknown[] = []
  #all: readonly LocalTask[] = []

  /**
   * Returns `tasks` with this node's routed containers appended.
   *
   * @param hasAttachments - Whether a container may have joined or left an overlay network.
   */
  addTo(
    tasks: readonly LocalTask[],
    { view, self }: RouteInput,
    hasAttachments: boolean,
  ): readonly LocalTask[] {
    const node = providerOf(view.catalog, self) && nodeById(view.catalog, self)
    if (node === undefined) return tasks
    const inputs = [tasks, servedEdgeOf(view), view.observed.listings?.get(self)]
    if (hasAttachments || !hasSameItems(inputs, this.#inputs)) {
      this.#all = reuse(this.#all, [...tasks, ...localContainersOf(view, node)])
    }
    this.#inputs = inputs
    return this.#all
  }
}

/**
 * Lists the containers of this node with the ports that routes use. A peer can open no other port, so a
 * database beside a site stays private.
 */
function localContainersOf(view: ClusterView, node: NodeView): LocalTask[] {
  const members = (servedEdgeOf(view)?.upstreams ?? []).flatMap((upstream) => upstream.members)
  const used = Map.groupBy(members, ({ serviceId }) => serviceId)
  const gateways = overlayGatewaysOf(view, node.id)
  return containersOn(view, node).flatMap(({ id, container, mesh, traefik, isEnabled }) => {
    const { address, holder } = (container && recordOfContainer(view, container)) ?? {}
    // A node outside the edge lacks the dynamic file, and so cannot link all routers.
    const declared = [...mesh.backends, ...(isEnabled ? traefik.backends : [])]
    const ports = [...declared, ...(used.get(id) ?? [])].map(({ port }) => port)
    if (address === undefined || ports.length === 0) return []
    const targets = Object.fromEntries(ports.map((port) => [port, `${address}:${port}`]))
    const gateway = gateways.get(`${container?.shortId} ${address}`)
    const task = { task: id, generation: 0, draining: false, targets, ...(holder && { holder }) }
    return gateway === undefined ? task : { ...task, gateways: { [address]: gateway } }
  })
}

/**
 * Returns the gateway of each overlay attachment of this node's containers, by short container id
 * and address. The host reaches an overlay address only from its gateway.
 */
const overlayGatewaysOf = ({ catalog, observed }: ClusterView, self: NodeId) =>
  new Map(
    [...(observed.containers.get(self) ?? [])].flatMap(([id, { attachments }]) =>
      attachments.map(
        ({ networkId, address }) =>
          [
            `${id.slice(0, 12)} ${address}`,
            getBody(catalog, 'network', networkId)?.Gateway,
          ] as const,
      ),
    ),
  )
