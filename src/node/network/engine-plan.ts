// Which bridge networks the engine must create and remove for a network table. Pure.
import type { NodeId } from '#mesh/base/ids.ts'
import { blocksOverlap, parseIpv4Blocks } from '#mesh/base/ipv4.ts'
import type { BridgeNetwork, EngineNetwork } from '../containers/engine-networks.ts'
import type { NetworkTable, OverlayNetwork } from '#wire/tables/network-table.ts'
import { besideSwarmSuffix } from '#model/network.ts'
import { engineRange } from '#model/task-addresses.ts'
import { bridgeNameOf, replyBridgeNameOf } from '../containers/docker/container-state.ts'
import type { TaskBridgeLink } from './link-plan.ts'

/** Returns the bridge network that stands for an overlay network on the node `self`. */
export function bridgeNetworkOf(network: OverlayNetwork, self: string): BridgeNetwork {
  const { id, name, subnet, gateway, isInternal, ranges } = network
  // Without a range, the engine would give a stand-alone container the address of a remote task.
  // The gateway's address is taken, so it makes an empty range.
  const range = ranges.find(({ node }) => node === self)?.range ?? `${gateway}/32`
  return { overlayId: id, name, subnet, gateway, range, isInternal }
}

/** Lists the networks that need a bridge. An attachable one waits for its range or for a task. */
export const neededNetworks = ({ self, networks }: NetworkTable): OverlayNetwork[] =>
  networks.filter(({ ranges, endpoints }) =>
    [...ranges, ...endpoints].some(({ node }) => node === self),
  )

/** Lists the engine's overlay bridges that the table does not need, or needs with another range. */
export function outdatedNetworks(
  table: NetworkTable,
  existing: readonly EngineNetwork[],
): EngineNetwork[] {
  const { self } = table
  const ranges = new Map(
    neededNetworks(table).map((each) => [each.id, bridgeNetworkOf(each, self).range]),
  )
  return existing.filter(
    ({ overlay }) =>
      overlay !== undefined &&
      (overlay.node !== self || ranges.get(overlay.overlayId) !== overlay.range),
  )
}

/** Why a network cannot be set up on this node. */
export interface NetworkFailure {
  readonly reason: string
  readonly hint?: string
  /**
   * Whether the failure may end without the operator, so that a task waits for a while before it
   * fails.
   */
  readonly isTransient: boolean
  /**
   * Whether the engine does not respond. A task then waits without a limit, as in every other step.
   */
  readonly isEngineDown?: boolean
}

/**
 * Finds a network of the engine that has the name of `network` or overlaps its subnet.
 *
 * @param hostAddresses - Addresses that the host needs, so that the gateway must not take them.
 */
export function findClash(
  network: OverlayNetwork,
  existing: readonly EngineNetwork[],
  hostAddresses: readonly string[] = [],
): NetworkFailure | null {
  if (hostAddresses.includes(network.gateway)) {
    const reason = `its gateway ${network.gateway} is an address, a router or a name server of the node`
    return { reason, hint: 'use another --subnet or --gateway', isTransient: false }
  }

  const names = [network.name, network.name + besideSwarmSuffix]
  const other =
    existing.find(({ name, isOfSwarm }) => !isOfSwarm && names.includes(name)) ??
    existing.find(({ subnets }) => overlaps(subnets, network.subnet))
  if (other === undefined) return null

  if (other.isOfSwarm) {
    const reason = `its subnet ${network.subnet} overlaps the Swarm's network ${other.name}`
    return { reason, hint: 'use another --subnet or --gateway', isTransient: false }
  }
  if (other.overlay !== undefined) {
    const reason = `containers still use the removed network ${other.name}, which has its name or subnet`
    return { reason, hint: 'stop them', isTransient: true }
  }

  if (names.includes(other.name)) {
    const reason = 'the engine has a local network of the same name'
    return { reason, hint: 'remove that one on the node, or use another name', isTransient: false }
  }
  const reason = `its subnet ${network.subnet} overlaps the engine's local network ${other.name}`
  return {
    reason,
    hint: 'remove that one on the node, or use another --subnet',
    isTransient: false,
  }
}

/**
 * Returns the networks that need rules: those of the table that have a bridge, and bridges that
 * wait for their last container to stop. The engine ensures that their subnets do not overlap.
 */
export function bridgedNetworks(
  { networks }: NetworkTable,
  existing: readonly EngineNetwork[],
): OverlayNetwork[] {
  const byId = new Map(networks.map((network) => [network.id, network]))
  return existing.flatMap(({ overlay }) => {
    if (overlay === undefined) return []
    const { overlayId: id, name, subnet, gateway, isInternal } = overlay
    const members = { ranges: [], endpoints: [], services: [] }
    return (
      byId.get(id) ?? { id, name, subnet, gateway, isInternal, isAttachable: false, ...members }
    )
  })
}

function overlaps(subnets: readonly string[], subnet: string): boolean {
  const blocks = parseIpv4Blocks(subnets)
  return parseIpv4Blocks([subnet]).some((own) => blocks.some((other) => blocksOverlap(own, other)))
}

/** Returns the device and its address if `network` is one of the two task networks of `node`. */
export function taskBridgeOf(network: EngineNetwork, node: NodeId): TaskBridgeLink | null {
  const {
    name,
    device,
    subnets: [subnet],
  } = network
  const isOwn = name === bridgeNameOf({ node }) || name === replyBridgeNameOf({ node })
  if (!isOwn || device === null || subnet === undefined) return null
  return {
    device,
    gateway: engineRange(subnet).gateway,
    prefixLength: Number(subnet.split('/')[1]),
  }
}
