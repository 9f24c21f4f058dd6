// Chooses the address that other nodes use to reach this one, and follows it when the machine is
// renumbered.

import { networkInterfaces } from 'node:os'
import type { Clock } from '#mesh/base/clock.ts'
import { familyOf, type AddressFamily } from '#mesh/base/address-family.ts'
import { parseHostPort } from '#mesh/base/host-port.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import type { DriverDeps, Log } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { MemberAddress } from '#mesh/catalog/policy.ts'
import { isLocalAddress, isWildcard } from '#mesh/transport/local-address.ts'
import { hostEvents, HostWatch, type HostEvents } from '#platform/runtime/host-watch.ts'
import type { Config } from './config.ts'
import { hostAddressesOf, lastingSourceFor } from './host-addresses.ts'

/** This machine's addresses and routes, as an interface so that tests can fake them. */
export interface HostNetwork {
  /** Returns whether `address` is assigned to this machine. */
  has(address: string): Promise<boolean>
  /** The source address of the route to `target`; null if there is no route. */
  sourceFor(target: string): Promise<string | null>
  /** The addresses of its interfaces; see `hostAddressesOf`. */
  addresses(family?: AddressFamily): readonly string[]
  readonly events: HostEvents
}

/** The real network configuration of this machine. */
export const hostNetwork: HostNetwork = {
  has: isLocalAddress,
  sourceFor: lastingSourceFor,
  addresses(family) {
    const interfaces = Object.entries(networkInterfaces()).map(
      ([name, all]) => [name, all?.filter((it) => it.family === (family ?? it.family))] as const,
    )
    return hostAddressesOf(Object.fromEntries(interfaces)).map(({ address }) => address)
  },
  events: hostEvents('addresses', 'routes'),
}

/** The inputs of `chooseAdvertiseAddress`. All addresses are IP addresses without a port. */
export interface AddressInputs {
  /** The address that the operator set with `--advertise-addr` or a specific `--listen-addr`. */
  readonly configured: string | null
  /** The address that the node was given or chose at its first start. */
  readonly preferred: string | null
  /** The address that the node advertised last. */
  readonly current: string | null
  /** Hosts of the other members, managers first; for a joining node, the host of `--join`. */
  readonly peers: readonly string[]
}

/**
 * The targets by which the default route is found. They are documentation addresses (RFC 5737, RFC
 * 3849), which only a default route matches.
 */
const internetHosts = { ipv4: '192.0.2.1', ipv6: '2001:db8::1' }
const maxPeersTried = 5
const checkPeriodMs = 2000

/** The cluster's members as this node knows them, and its own id. */
interface KnownMembers {
  readonly members: readonly MemberAddress[]
  readonly self: NodeId
}

/** Extracts this node's host and the other members' hosts from the cluster's member list. */
function knownHosts({ members, self }: KnownMembers): Pick<AddressInputs, 'current' | 'peers'> {
  const selfMember = members.find(({ node }) => node === self)
  const peers = members
    .filter((member) => member !== selfMember)
    .sort((left, right) => left.role.localeCompare(right.role))
    .map(({ gossipAddress }) => parseHostPort(gossipAddress)?.host ?? gossipAddress)
  return { current: parseHostPort(selfMember?.gossipAddress ?? '')?.host ?? null, peers }
}

/**
 * Chooses the address that the other nodes use for this one: the configured one, else the preferred
 * one while the machine has it, else the source of the route to a member. A member without such a
 * route, as early in a boot, keeps its last address. Only a node that is alone falls back to the
 * default route and any interface, first of IPv4 and then of IPv6, and at last to loopback.
 *
 * @throws MeshError `config/invalid` if a loopback address would cut the node off from its cluster.
 */
export async function chooseAdvertiseAddress(
  { configured, preferred, current, peers }: AddressInputs,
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

  const targets = remotePeers.length > 0 ? remotePeers : peers
  for (const peer of targets.slice(0, maxPeersTried)) {
    const source = await network.sourceFor(peer)
    if (source !== null) return source
  }
  if (last !== null && (peers.length > 0 || (await network.has(last)))) return last
  const [first] = network.addresses()
  const ipv4 =
    (await network.sourceFor(internetHosts.ipv4)) ?? (first?.includes(':') ? null : first)
  return ipv4 ?? (await network.sourceFor(internetHosts.ipv6)) ?? first ?? last ?? '127.0.0.1'
}

/**
 * Chooses this node's address in the family that it does not advertise: the source of the route to a member
 * of that family. Without such members, it is that of the default route, or of any interface.
 */
export async function chooseSecondaryAddress(
  { current, peers }: Pick<AddressInputs, 'current' | 'peers'>,
  network: HostNetwork,
): Promise<string | null> {
  if (current === null || isLoopbackIp(current)) return null
  const family = familyOf(current) === 'IPv4' ? 'IPv6' : 'IPv4'
  const targets = peers.filter((peer) => familyOf(peer) === family && !isLoopbackIp(peer))
  for (const peer of targets.slice(0, maxPeersTried)) {
    const source = await network.sourceFor(peer)
    if (source !== null) return source
  }
  if (targets.length > 0) return null
  const source = await network.sourceFor(internetHosts[family === 'IPv4' ? 'ipv4' : 'ipv6'])
  return source ?? network.addresses(family)[0] ?? null
}

export interface AddressWatchDeps extends DriverDeps {
  readonly inputs: () => AddressInputs
  readonly onChange: (address: string) => void
  /** A hook that is called and awaited at the start of each check of the address. */
  readonly onCheck?: (inputs: AddressInputs) => Promise<void>
  readonly network: HostNetwork
}

/**
 * Chooses the advertise address again after each change of the host's network, and reports another
 * address once two checks in a row agree on it. A configured address never changes; its loss is
 * logged.
 *
 * @returns The function that stops the checks.
 */
export function watchAdvertiseAddress(deps: AddressWatchDeps): () => void {
  const { network, log } = deps
  let candidate: string | null = null
  let wasLocal = false
  let isStopped = false

  const check = async (): Promise<void> => {
    const inputs = deps.inputs()
    await deps.onCheck?.(inputs)
    if (inputs.configured !== null) {
      const isLocal = await network.has(inputs.configured)
      if (wasLocal && !isLocal) {
        const message = 'this machine lost its configured address; restart meshd with the new one'
        log.warn({ address: inputs.configured }, message)
      }
      wasLocal = isLocal
      return
    }

    const chosen = await chooseAdvertiseAddress(inputs, network)
    if (chosen === candidate && chosen !== inputs.current && !isStopped) deps.onChange(chosen)
    candidate = chosen
    if (chosen !== inputs.current) watch.request()
  }

  const watch = new HostWatch(deps.clock, network.events, checkPeriodMs, () => {
    check().catch((error: unknown) =>
      log.warn({ err: error }, 'cannot check the advertise address'),
    )
  })
  watch.request()
  return () => {
    isStopped = true
    watch[Symbol.dispose]()
  }
}

/** Tracks the address that a daemon advertises: chosen at start, then checked after each change. */
export class AdvertiseAddress {
  /**
   * This node's address in the IP family that it does not advertise; see `chooseSecondaryAddress`.
   * Null if it has none, or if a setting binds the node to one address.
   */
  secondary: string | null = null
  #listensOnAll = false
  readonly #configured: string | null
  readonly #preferred: string
  readonly #log: Log
  #current: string

  private constructor(inputs: AddressInputs, address: string, log: Log) {
    this.#configured = inputs.configured
    this.#preferred = inputs.preferred ?? address
    this.#current = address
    this.#log = log
    this.#logChange(inputs.current)
  }

  /**
   * Chooses the advertise address when the daemon starts.
   *
   * @param membership - The members that the data directory lists. Null on a node's first start.
   * @param savedPreference - The preferred address of the saved settings, if there is one.
   * @throws MeshError `config/invalid`, as `chooseAdvertiseAddress` does.
   */
  static async choose(
    config: Pick<Config, 'advertiseAddr' | 'join' | 'listenAddr' | 'dataPathAddr'>,
    membership: KnownMembers | null,
    savedPreference: string | null,
    log: Log,
  ): Promise<AdvertiseAddress> {
    const known =
      membership === null
        ? { current: null, peers: config.join === null ? [] : [config.join.host] }
        : knownHosts(membership)
    const preferred = membership === null ? null : (savedPreference ?? known.current)
    const inputs = { ...known, configured: config.advertiseAddr, preferred }
    const current = await chooseAdvertiseAddress(inputs, hostNetwork)
    const address = new AdvertiseAddress(inputs, current, log)
    address.#listensOnAll = isWildcard(config.listenAddr) && config.dataPathAddr === null
    await address.#chooseSecondary({ ...inputs, current })
    return address
  }

  get current(): string {
    return this.#current
  }

  /** Updates `current` when the address changes, then calls `onChange`. Returns a stop function. */
  watch(node: KnownMembers, clock: Clock, onChange: () => void): () => void {
    return watchAdvertiseAddress({
      inputs: () => ({
        peers: knownHosts(node).peers,
        current: this.#current,
        configured: this.#configured,
        preferred: this.#preferred,
      }),
      onChange: (address) => {
        const from = this.#current
        this.#current = address
        onChange()
        this.#logChange(from)
      },
      onCheck: (inputs) => this.#chooseSecondary(inputs),
      network: hostNetwork,
      clock,
      log: this.#log,
    })
  }

  async #chooseSecondary(inputs: AddressInputs): Promise<void> {
    if (this.#listensOnAll) this.secondary = await chooseSecondaryAddress(inputs, hostNetwork)
  }

  #logChange(from: string | null): void {
    if (from === null || from === this.#current) return
    this.#log.warn({ from, to: this.#current }, 'the advertise address has changed')
  }
}
