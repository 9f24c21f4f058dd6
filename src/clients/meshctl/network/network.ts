// The `network` commands.
import { isInRanges, parseIpRange } from '#mesh/base/ip-address.ts'
import type { ApiNetwork } from '#model/responses/objects.ts'
import type { IpamConfig } from '#model/docker.ts'
import { CommandError, exitCodes, invalidValue, usageError } from '../session/command-error.ts'
import { parsePairs } from '../flags/value-parsers.ts'
import { shortId } from '../output/format.ts'
import {
  printListing,
  printObjects,
  type ListingOptions,
  type ListingRow,
} from '../output/listing.ts'
import {
  inspectEach,
  parseFilterFlags,
  printWarnings,
  removeEach,
  type Session,
} from '../session/session.ts'

interface CreateFlags {
  readonly driver?: string
  readonly attachable?: boolean
  readonly internal?: boolean
  readonly ipv6?: boolean
  readonly ingress?: boolean
  readonly configOnly?: boolean
  readonly configFrom?: string
  readonly scope?: string
  readonly auxAddress?: readonly string[]
  readonly subnet?: readonly string[]
  readonly gateway?: readonly string[]
  readonly ipRange?: readonly string[]
  readonly label?: readonly string[]
  readonly opt?: readonly string[]
}

export async function createNetwork(
  session: Session,
  name: string,
  flags: CreateFlags,
): Promise<void> {
  const { Id, Warning } = await session.client.createNetwork({
    Name: name,
    // A configuration belongs to one node.
    Driver: flags.driver ?? (flags.configOnly === true ? 'bridge' : 'overlay'),
    ...(flags.scope !== undefined && { Scope: flags.scope }),
    ...(flags.ipv6 === true && { EnableIPv6: true }),
    ...(flags.ingress === true && { Ingress: true }),
    ...(flags.configOnly === true && { ConfigOnly: true }),
    ...(flags.configFrom !== undefined && { ConfigFrom: { Network: flags.configFrom } }),
    Attachable: flags.attachable === true,
    Internal: flags.internal === true,
    IPAM: { Driver: 'default', Config: ipamConfigs(flags) },
    Labels: parsePairs('--label', flags.label ?? []),
    Options: parsePairs('--opt', flags.opt ?? []),
  })
  printWarnings(session, { Warnings: Warning ? [Warning] : [] })
  session.io.out(`${Id}\n`)
}

/** Assigns each address and range to the `--subnet` that contains it, as Docker does. */
function ipamConfigs(flags: CreateFlags): IpamConfig[] {
  const blocks = (flags.subnet ?? []).map((Subnet) => {
    const range = Subnet.includes('/') ? parseIpRange(Subnet) : null
    if (range === null) throw invalidValue('--subnet', Subnet, 'write it as 10.1.0.0/24')
    const config: { -readonly [Key in keyof IpamConfig]: IpamConfig[Key] } = { Subnet }
    return { range, config }
  })

  const configOf = (flag: string, text: string) => {
    const block = blocks.find(({ range }) => isInRanges(text.replace(/\/\d+$/, ''), [range]))
    if (block === undefined) throw invalidValue(flag, text, 'add a --subnet that contains it')
    return block.config
  }
  const assign = (flag: string, field: 'Gateway' | 'IPRange', text: string): void => {
    const config = configOf(flag, text)
    if (config[field] !== undefined) {
      throw usageError(`subnet ${config.Subnet} has more than one ${flag}`)
    }
    config[field] = text
  }

  for (const gateway of flags.gateway ?? []) assign('--gateway', 'Gateway', gateway)
  for (const range of flags.ipRange ?? []) assign('--ip-range', 'IPRange', range)
  for (const [name, address] of Object.entries(
    parsePairs('--aux-address', flags.auxAddress ?? []),
  )) {
    const config = configOf('--aux-address', address)
    config.AuxiliaryAddresses = { ...config.AuxiliaryAddresses, [name]: address }
  }
  return blocks.map(({ config }) => config)
}

const columns = { ID: 'NETWORK ID', Name: 'NAME', Driver: 'DRIVER', Scope: 'SCOPE' }

/** `network ls`: the overlay networks, and those of the connected node's engine. */
export async function listNetworks(
  session: Session,
  flags: ListingOptions & { readonly trunc: boolean },
): Promise<void> {
  const networks = await session.client.call('GET /networks', {
    query: { filters: parseFilterFlags(flags.filter) },
  })
  const rows = networks
    .toSorted((left, right) => left.Name.localeCompare(right.Name, 'en', { numeric: true }))
    .map((network) => rowOf(network, flags.trunc))
  printListing(session.io, columns, rows, flags)
}

function rowOf(network: ApiNetwork, isTruncated: boolean): ListingRow {
  const labels = Object.entries(network.Labels ?? {}).map(([key, value]) => `${key}=${value}`)
  const fields = {
    ID: isTruncated ? shortId(network.Id) : network.Id,
    Name: network.Name,
    Driver: network.Driver,
    Scope: network.Scope,
    IPv6: String(network.EnableIPv6),
    Internal: String(network.Internal),
    Labels: labels.join(','),
    CreatedAt: network.Created,
  }
  return { fields }
}

/** `network inspect`: prints the networks that exist, even if others are not found. */
export async function inspectNetworks(
  session: Session,
  names: readonly string[],
  flags: { readonly format?: string; readonly verbose?: boolean },
): Promise<void> {
  const find = (name: string) =>
    session.client.call('GET /networks/{}', name, { query: { verbose: flags.verbose && 'true' } })
  await inspectEach(names, session, find, (networks) => printObjects(session.io, networks, flags))
}

/** `network rm`: removes networks. With `--force`, a missing network is no error. */
export async function removeNetworks(
  session: Session,
  names: readonly string[],
  flags: { readonly force?: boolean },
): Promise<void> {
  const remove = (name: string) => session.client.call('DELETE /networks/{}', name)
  await removeEach(names, session, remove, { ignoresMissing: flags.force === true })
}

const prunePrompt =
  "This removes every overlay network and every network of this node's engine that is not in use.\n" +
  'Continue? [y/N] '

/**
 * `network prune`: removes the unused networks of the cluster and of the connected node's engine.
 *
 * @throws CommandError if the user does not confirm.
 */
export async function pruneNetworks(
  { client, io }: Session,
  flags: { readonly force?: boolean; readonly filter?: readonly string[] },
): Promise<void> {
  const filters = parseFilterFlags(flags.filter)
  if (flags.force !== true && !/^y(es)?$/i.test(await io.readLine(prunePrompt))) {
    throw new CommandError(exitCodes.error, {
      what: 'no network was removed',
      hint: 'confirm with y, or add --force',
    })
  }
  const pruned = await client.call('POST /networks/prune', { query: { filters } })
  const names = pruned.NetworksDeleted ?? []
  if (names.length > 0) io.out(`Deleted Networks:\n${names.join('\n')}\n\n`)
}

interface ConnectFlags {
  readonly alias?: readonly string[]
  readonly ip?: string
  readonly driverOpt?: readonly string[]
}

/**
 * `network connect`: attaches a container to a network. The container must be on the connected
 * node.
 */
export async function connectContainer(
  { client }: Session,
  network: string,
  container: string,
  { alias, ip, driverOpt }: ConnectFlags,
): Promise<void> {
  await client.call('POST /networks/{}/connect', network, {
    body: {
      Container: container,
      EndpointConfig: {
        ...(alias !== undefined && { Aliases: alias }),
        ...(ip !== undefined && { IPAMConfig: { IPv4Address: ip } }),
        ...(driverOpt !== undefined && { DriverOpts: parsePairs('--driver-opt', driverOpt) }),
      },
    },
  })
}

/** `network disconnect`: detaches a container of the connected node from a network. */
export async function disconnectContainer(
  { client }: Session,
  network: string,
  container: string,
  flags: { readonly force?: boolean },
): Promise<void> {
  await client.call('POST /networks/{}/disconnect', network, {
    body: { Container: container, Force: flags.force === true },
  })
}
