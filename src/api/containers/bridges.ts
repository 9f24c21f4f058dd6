import { sleep } from '#mesh/base/clock.ts'
import { isInCidr } from '#mesh/base/ipv4.ts'
import { networksOf, overlayLabel, type NetworkView } from '#model/network.ts'
import { nodeById } from '#model/node.ts'
import { isPresent, presenceOf } from '#model/observed.ts'
import type { ApiNetwork } from '#model/responses/objects.ts'
import { wordRemedy } from '#model/remedies.ts'
import type { LocalEngine } from '../server/local-engine.ts'
import { findEngineNetwork, listAllEngineNetworks } from '../networks/lookup.ts'
import type { ApiContext } from '../server/api-context.ts'
import {
  ApiError,
  badRequest,
  conflict,
  forbidden,
  notFound,
  unavailable,
} from '../server/api-error.ts'
import { engineError } from '../server/swarm-errors.ts'

/** An attachable overlay network that this node is ready to put containers on. */
export interface JoinableNetwork {
  readonly overlay: NetworkView
  /** The name of its bridge in the engine. */
  readonly bridgeName: string
  /** The CIDR from which this node's engine gives addresses. */
  readonly range: string
}

/** The values of `NetworkMode` that never name an overlay. */
const builtInMode = /^(?:|default|bridge|host|none|container:.*)$/
/**
 * Shortest id prefix that can name an overlay, which is the length that `network ls` prints. A
 * shorter prefix could be another network's name.
 */
const minPrefixLength = 12
const pollMs = 100
/** Time for a network that was just created through another node to reach this one. */
const catalogDelayMs = 1000
/** Time for the leader to give a range to a node that has just joined. */
const rangeTimeoutMs = 3000
/** Time for the daemon to create the bridge. */
const bridgeTimeoutMs = 15_000

/** Returns the id of the overlay that a network of the engine is part of, if any. */
export const overlayIdOf = ({ Labels }: ApiNetwork): string | undefined => Labels?.[overlayLabel]

/** Finds an overlay by its id, its name, or a prefix of its id, in this node's view. */
export function findOverlay(context: ApiContext, reference: string): NetworkView | undefined {
  const networks = networksOf(context.localView().catalog)
  const isPrefix = reference.length >= minPrefixLength
  return (
    networks.find(({ id }) => id === reference) ??
    networks.find(({ name }) => name === reference) ??
    networks.find(({ id }) => isPrefix && id.startsWith(reference))
  )
}

/**
 * Resolves a network that a container is to join, and waits until this node has its bridge.
 *
 * @returns Null if the reference is not an overlay, so that the engine decides about it.
 * @throws ApiError 403 if the network is not attachable, 409 if a local network has its name, or 503
 *   if this node cannot provide it.
 */
export async function resolveForJoin(
  context: ApiContext,
  engine: LocalEngine,
  reference: string,
): Promise<JoinableNetwork | null> {
  if (builtInMode.test(reference)) return null

  const { clock, node } = context.deps
  const startedMs = clock.monotonicMs()
  for (; ; await sleep(clock, pollMs)) {
    const waitedMs = clock.monotonicMs() - startedMs
    const networks = await listAllEngineNetworks(engine)
    const named = findEngineNetwork(networks, reference)
    // As in Swarm, a local network hides an overlay of the same name.
    const isLocal = named !== undefined && overlayIdOf(named) === undefined
    if (isLocal && named.Name === reference) return null

    const overlay =
      findOverlay(context, reference) ?? (named && findOverlay(context, overlayIdOf(named) ?? ''))
    if (overlay === undefined) {
      if (!isLocal && waitedMs < catalogDelayMs) continue
      if (isLocal || named === undefined) return null
      // The bridge of a removed overlay stays for as long as a container is on it.
      throw notFound('network', reference)
    }

    requireJoinable(context, overlay, networks)
    const range = overlay.body.NodeRanges?.[node.self]
    const bridge = networks.find((each) => overlayIdOf(each) === overlay.id)
    if (range !== undefined && bridge?.IPAM?.Config?.[0]?.IPRange === range) {
      return { overlay, bridgeName: bridge.Name, range }
    }
    if (range === undefined && waitedMs >= rangeTimeoutMs) throw noRange(overlay)
    if (waitedMs >= bridgeTimeoutMs) throw noBridge(overlay)
  }
}

function requireJoinable(
  context: ApiContext,
  { id, name, isAttachable }: NetworkView,
  networks: readonly ApiNetwork[],
): void {
  if (!isAttachable) {
    throw forbidden(
      `Could not attach to network ${name}: network ${name} not manually attachable`,
      'only services can use it',
      'create it with --attachable',
    ).asInSwarm(
      engineError(
        `Could not attach to network ${name}: rpc error: code = PermissionDenied desc = network ${name} not manually attachable`,
        403,
      ),
    )
  }

  const {
    networkError,
    networkRemedy,
    usableNetworks = [],
  } = context.localView().observed.nodes.get(context.deps.node.self) ?? {}
  if (networkError !== undefined && !usableNetworks.includes(id)) {
    throw unavailable(
      `this node cannot provide network ${name}`,
      networkError,
      wordRemedy(networkRemedy),
    )
  }

  if (networks.some((each) => each.Name === name && overlayIdOf(each) === undefined)) {
    throw conflict(
      `this node cannot provide network ${name}`,
      'its engine has a local network of the same name',
      'remove the local network',
    )
  }
}

const noRange = ({ name, subnet }: NetworkView): ApiError =>
  unavailable(
    `this node has no addresses for stand-alone containers on network ${name}`,
    `subnet ${subnet} has no range left for it, or the cluster has no leader to assign one`,
    'create the network with a larger --subnet, or run the container as a service',
  )

const noBridge = ({ name }: NetworkView): ApiError =>
  unavailable(
    `network ${name} is not set up on this node`,
    `its bridge was not ready within ${bridgeTimeoutMs / 1000} s`,
    "see this node's meshd log for the reason",
  )

/**
 * Checks an address that the user chose with `--ip`. Only this node's engine gives out addresses of
 * its range, so it can refuse a duplicate there. Nothing allocates the addresses outside `--ip-range`.
 *
 * @throws ApiError 400 for any other address, or 409 if a container of another node has it.
 */
export function checkStaticAddress(
  context: ApiContext,
  { overlay, range }: JoinableNetwork,
  address: string,
): void {
  if (isInCidr(address, range)) return
  const { IPRange = overlay.subnet } = overlay.body.Spec.IPAM?.Config?.[0] ?? {}
  if (isInCidr(address, IPRange) || !isInCidr(address, overlay.subnet)) {
    throw badRequest(
      `address ${address} cannot be used on this node`,
      `its stand-alone containers get their addresses on network ${overlay.name} from ${range}; the rest of ${IPRange} is for tasks and other nodes`,
      `choose an address in that range, or one of ${overlay.subnet} that is outside the network's --ip-range`,
    )
  }

  const { catalog, observed } = context.localView()
  for (const [id, containers] of observed.containers) {
    const holder = [...containers.values()].find(({ attachments }) =>
      attachments.some((each) => each.networkId === overlay.id && each.address === address),
    )
    const node = nodeById(catalog, id)
    if (holder === undefined || node === undefined || id === context.deps.node.self) continue
    if (!isPresent(presenceOf(observed, id))) continue
    throw conflict(
      `address ${address} is already in use`,
      `container ${holder.name} on node ${node.name} has it`,
      'stop that container, or choose another address',
    )
  }
}
