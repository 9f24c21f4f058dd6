import { networkInterfaces } from 'node:os'
import type { Clock } from '../../mesh/base/clock.ts'
import type { NodeId } from '../../mesh/base/ids.ts'
import { isLoopbackIp } from '../../mesh/base/ip-address.ts'
import type { Log } from '../../mesh/base/log.ts'
import { MeshError } from '../../mesh/base/mesh-error.ts'
import type { MemberAddress } from '../../mesh/catalog/policy.ts'
import { isLocalAddress, sourceAddressFor } from '../../mesh/transport/local-address.ts'
import { hostOf } from '../model/host-port.ts'

/** This machine's addresses and routes. */
export interface HostNetwork {
  has(address: string): Promise<boolean>
  /** The source address of the route to `target`; null if there is no route. */
  sourceFor(target: string): Promise<string | null>
  /** IPv4 addresses of its interfaces, without loopback and the bridges of containers. */
  addresses(): readonly string[]
}

export const hostNetwork: HostNetwork = {
  has: isLocalAddress,
  sourceFor: sourceAddressFor,
  addresses: () =>
    Object.entries(networkInterfaces())
      .filter(([name]) => !/^(?:docker|br-|veth|virbr|cni|podman|mesh)/.test(name))
      .flatMap(([, addresses = []]) => addresses)
      .filter(({ family, internal }) => family === 'IPv4' && !internal)
      .map(({ address }) => address),
}

export interface AddressFacts {
  /** From `--advertise-addr` or a specific `--listen-addr`. */
  readonly configured: string | null
  /** The address that the node was given or chose at first. */
  readonly preferred: string | null
  /** The address that the node advertised last. */
  readonly current: string | null
  /** Hosts of the other members, managers first; for a joining node, the host of `--join`. */
  readonly peers: readonly string[]
}

/** Documentation address (RFC 5737): it takes the default route. */
const internetHost = '192.0.2.1'
const maxPeersTried = 5
const checkPeriodMs = 2000

/** The hosts of a node and of the others, as its cluster knows them. */
export function knownHosts(
  members: readonly MemberAddress[],
  self: NodeId,
): Pick<AddressFacts, 'current' | 'peers'> {
  const own = members.find(({ node }) => node === self)
  const peers = members
    .filter((member) => member !== own)
    .sort((left, right) => left.role.localeCompare(right.role))
    .map(({ gossipAddress }) => hostOf(gossipAddress))
  return { current: own === undefined ? null : hostOf(own.gossipAddress), peers }
}

/**
 * Chooses the address that the other nodes use for this one: the configured one, else the preferred
 * one while the machine has it, else the source of the route to a member. A member without such a
 * route, as early in a boot, keeps its last address. Only a node that is alone falls back to the
 * default route, any interface and at last loopback.
 *
 * @throws MeshError `config/invalid` if a loopback address would cut the node off from its cluster.
 */
export async function chooseAdvertiseAddress(
  { configured, preferred, current, peers }: AddressFacts,
  network: HostNetwork,
): Promise<string> {
  const remotePeers = peers.filter((peer) => !isLoopbackIp(peer))
  const last = current === null || isLoopbackIp(current) ? null : current
  if (configured !== null) {
    if (!isLoopbackIp(configured) || last === null || remotePeers.length === 0) return configured
    const reason = `--advertise-addr or --listen-addr is ${configured}, which the other nodes cannot reach; they know this node as ${last}`
    throw new MeshError({ code: 'config/invalid', reason })
  }
  if (preferred !== null && !isLoopbackIp(preferred) && (await network.has(preferred))) {
    return preferred
  }
  for (const peer of (remotePeers.length > 0 ? remotePeers : peers).slice(0, maxPeersTried)) {
    const source = await network.sourceFor(peer)
    if (source !== null) return source
  }
  if (last !== null && (peers.length > 0 || (await network.has(last)))) return last
  return (await network.sourceFor(internetHost)) ?? network.addresses()[0] ?? last ?? '127.0.0.1'
}

export interface AddressWatchDeps {
  readonly facts: () => AddressFacts
  readonly onChange: (address: string) => void
  readonly network: HostNetwork
  readonly clock: Clock
  readonly log: Log
}

/**
 * Repeats the choice while the daemon runs, and reports another address once two checks in a row
 * agree on it. A configured address never changes; its loss is logged.
 *
 * @returns The function that stops the checks.
 */
export function watchAdvertiseAddress(deps: AddressWatchDeps): () => void {
  const { network, log } = deps
  let candidate: string | null = null
  let wasLocal = false
  let isStopped = false
  const check = async (): Promise<void> => {
    const facts = deps.facts()
    if (facts.configured !== null) {
      const isLocal = await network.has(facts.configured)
      if (wasLocal && !isLocal) {
        const message = 'this machine lost its configured address; restart meshd with the new one'
        log.warn({ address: facts.configured }, message)
      }
      wasLocal = isLocal
      return
    }
    const chosen = await chooseAdvertiseAddress(facts, network)
    if (chosen === candidate && chosen !== facts.current && !isStopped) deps.onChange(chosen)
    candidate = chosen
  }
  const cancel = deps.clock.every(checkPeriodMs, () => {
    check().catch((error: unknown) => log.warn({ err: error }, 'cannot check the address'))
  })
  return () => {
    isStopped = true
    cancel()
  }
}
