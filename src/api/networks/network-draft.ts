// Turns the body of `POST /networks/create` into the network to store.
import * as z from 'zod'
import { canonicalIp, parseIpRange } from '#mesh/base/ip-address.ts'
import {
  formatIpv4,
  formatIpv4Block,
  blocksOverlap,
  parseIpv4Block,
  parseIpv4Blocks,
  type Ipv4Block,
} from '#mesh/base/ipv4.ts'
import { withNodeRanges } from '#manager/allocator/node-ranges.ts'
import { addressPoolsOf, chooseOverlaySubnet, findOverlap } from '#manager/allocator/subnets.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import type { IpamConfig, Network, NetworkSpec } from '#model/docker.ts'
import { iccOption } from '#model/network.ts'
import { nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { validateServiceName } from '#model/service.ts'
import { badRequest, forbidden, invalid, notImplemented } from '../server/api-error.ts'
import { decodeLeniently, unsupported } from '../server/decode.ts'
import { isZeroValue } from '../server/go-input.ts'
import { engineError, nameError, type SwarmError } from '../server/swarm-errors.ts'

const text = z.string().max(64 * 1024)
const textMap = z.record(z.string(), text)
const address = z.string().max(64)

const ipamConfig = z.strictObject({
  Subnet: address.exactOptional(),
  Gateway: address.exactOptional(),
  IPRange: address.exactOptional(),
  AuxiliaryAddresses: z
    .record(z.string().max(256), address)
    .refine((entries) => Object.keys(entries).length <= 256, 'has more than 256 entries')
    .exactOptional(),
})

const requestSchema = z.strictObject({
  Name: text.default(''),
  CheckDuplicate: z.boolean().exactOptional(),
  Driver: z.string().max(256).exactOptional(),
  Scope: z.string().max(64).exactOptional(),
  EnableIPv4: z.boolean().exactOptional(),
  EnableIPv6: z.boolean().exactOptional(),
  IPAM: z
    .strictObject({
      Driver: z.string().max(256).exactOptional(),
      Options: textMap.exactOptional(),
      Config: z.array(ipamConfig).max(64).exactOptional(),
    })
    .exactOptional(),
  Internal: z.boolean().exactOptional(),
  Attachable: z.boolean().exactOptional(),
  Ingress: z.boolean().exactOptional(),
  ConfigOnly: unsupported.exactOptional(),
  ConfigFrom: z.strictObject({ Network: z.string().max(256).exactOptional() }).exactOptional(),
  Options: textMap.exactOptional(),
  Labels: textMap.exactOptional(),
})

type SubmittedNetwork = z.infer<typeof requestSchema>

/** A validated request for a network of the cluster. The spec of an overlay has at most one IPAM config, for IPv4. */
export interface NetworkRequest {
  readonly spec: NetworkSpec
  /** What the request contains that has no effect. */
  readonly warnings: readonly string[]
}

const predefinedNames = new Set(['host', 'bridge', 'none', 'default'])
const maxSpecBytes = 64 * 1024

/**
 * Validates the parts of a request that do not depend on the cluster.
 *
 * @throws ApiError 400, 403 or 501 if the request is not acceptable.
 */
export function parseNetworkRequest(body: unknown): NetworkRequest {
  const { value: request, warnings: dropped } = decodeLeniently(requestSchema, body, 'network')
  checkName(request.Name)
  if (Buffer.byteLength(JSON.stringify(request)) > maxSpecBytes) {
    throw badRequest(`invalid network: its labels and options exceed ${maxSpecBytes / 1024} KB`)
  }

  // A network of another driver is stored as it was submitted.
  const { CheckDuplicate: _always, Scope: _swarm, ConfigOnly: _never, ...submitted } = request
  if ((request.Driver || 'overlay') !== 'overlay') {
    if (request.Ingress) throw badRequest('only an overlay network can be the ingress network')
    for (const config of request.IPAM?.Config ?? []) checkNotation(config)
    return { spec: submitted, warnings: dropped }
  }

  checkOverlaySupport(request)
  return toOverlayRequest(request, dropped)
}

/** Refuses a name that is malformed, or belongs to one of Docker's predefined networks. */
function checkName(Name: string): void {
  const problem = validateServiceName(Name)
  if (problem !== null) {
    throw badRequest(`invalid network: ${problem}`).asInSwarm(
      Name === '' ? engineError('invalid name: name is empty') : nameError(Name),
    )
  }
  if (predefinedNames.has(Name)) {
    const isInSwarm = Name === 'host' || Name === 'bridge'
    throw forbidden(`${Name} is a pre-defined network and cannot be created`).asInSwarm(
      isInSwarm
        ? engineError(`network with name ${Name} already exists`, 409)
        : engineError(`operation is not permitted on predefined ${Name} network `, 403),
    )
  }
}

/**
 * Refuses an IPAM config with a malformed block or address. The docker CLI 29 parses them, and
 * lists no network at all if one is malformed.
 */
function checkNotation({ Subnet, IPRange, Gateway, AuxiliaryAddresses = {} }: IpamConfig): void {
  for (const [name, block] of Object.entries({ subnet: Subnet, 'ip-range': IPRange })) {
    if (!block || (block.includes('/') && parseIpRange(block) !== null)) continue
    throw badRequest(
      `invalid ${name} ${block}`,
      'it must be a CIDR, such as 10.20.0.0/24',
    ).asInSwarm(ipamError(`invalid ${name} ${block}: invalid CIDR block notation`))
  }

  for (const host of [Gateway, ...Object.values(AuxiliaryAddresses)]) {
    if (!host || canonicalIp(host) !== null) continue
    throw badRequest(`invalid address ${host}`, 'it must be an IP address, such as 10.20.0.1')
  }
}

/** Refuses the settings that an overlay network cannot have. */
function checkOverlaySupport(request: SubmittedNetwork): void {
  if (request.ConfigFrom?.Network || (request.IPAM?.Driver || 'default') !== 'default') {
    const what = 'an overlay network cannot have --config-from or an IPAM driver'
    throw notImplemented(what, 'remove the option: the managers allocate its addresses')
  }
  if (request.EnableIPv4 === false) {
    throw notImplemented('overlay networks without IPv4 are not supported', 'remove --ipv4=false')
  }
  if (/^(?:0|f|false)$/i.test(request.Options?.[iccOption] ?? '')) {
    throw notImplemented(
      'enable_icc=false would not keep the containers of an overlay network apart',
      `remove the option, and then run \`meshctl network isolate ${request.Name}\``,
    )
  }
  if (request.Ingress && request.Attachable) throw invalid('ingress network cannot be attachable')
}

/**
 * Builds the spec of an overlay network, with warnings about the settings that have no effect.
 *
 * @param dropped - The warnings about unknown fields.
 */
function toOverlayRequest(request: SubmittedNetwork, dropped: readonly string[]): NetworkRequest {
  const { Name, Labels = {}, Options = {}, Internal, Attachable, Ingress } = request
  const configs = (request.IPAM?.Config ?? []).map(withoutEmptyFields)
  const [config, ...unused] = configs.filter((one) => !isIpv6(one) && Object.keys(one).length > 0)
  const IPAM = {
    ...(config !== undefined && { Config: [checkConfig(config)] }),
    ...(Object.keys(request.IPAM?.Options ?? {}).length > 0 && {
      Options: { ...request.IPAM?.Options },
    }),
  }
  const spec: NetworkSpec = {
    Name,
    Labels,
    Options,
    ...(Internal && { Internal }),
    ...(Attachable && { Attachable }),
    ...(Ingress && { Ingress }),
    ...(Object.keys(IPAM).length > 0 && { IPAM }),
  }

  const warnings = unused.map(({ Subnet }) => `subnet ${Subnet} is not used: only the first one is`)
  warnings.push(...dropped, ...optionWarnings(request))
  if (request.EnableIPv6 || configs.some(isIpv6)) {
    warnings.push('overlay networks carry only IPv4, so containers get no IPv6 address on this one')
  }
  return { spec, warnings }
}

/**
 * Returns warnings about the options that have no effect on an overlay network. All traffic between
 * nodes is encrypted, so the option `encrypted` is met.
 */
function optionWarnings({ Options = {}, IPAM, Scope }: SubmittedNetwork): string[] {
  const names = Object.keys(Options).filter((name) => name !== 'encrypted')
  return [
    names.length === 0
      ? []
      : `these options have no effect on an overlay network: ${names.join(', ')}`,
    isZeroValue(IPAM?.Options) ? [] : 'IPAM.Options have no effect on an overlay network',
    Scope === 'local' ? 'the scope is swarm, as for every overlay network' : [],
  ].flat()
}

const isIpv6 = ({ Subnet = '' }: IpamConfig): boolean =>
  parseIpRange(Subnet)?.address.kind() === 'ipv6'

/**
 * Drops the empty fields of an IPAM config, because Go's clients send unset fields as empty
 * strings.
 */
const withoutEmptyFields = (config: IpamConfig): IpamConfig =>
  Object.fromEntries(Object.entries(config).filter(([, value]) => Object.keys(value).length > 0))

/**
 * The IPv4 blocks that no subnet may overlap: "this network", loopback, link-local, multicast and
 * reserved addresses (RFC 6890).
 */
const unusable = parseIpv4Blocks(['0.0.0.0/8', '127.0.0.0/8', '169.254.0.0/16', '224.0.0.0/3'])

const ipamError = (text: string): SwarmError => engineError(`invalid network config:\n${text}`)

function outsideError(name: string, value: string, subnet: string): SwarmError | null {
  const block = parseIpv4Block(value)
  const lacks = `parent subnet ${subnet} doesn't contain`
  if (name === 'gateway') {
    return ipamError(
      `invalid gateway ${value}: ${block ? `${lacks} this address` : 'invalid address'}`,
    )
  }
  if (name !== 'IP range') return null
  if (block === null) return ipamError(`invalid ip-range ${value}: invalid CIDR block notation`)
  const isBigger = block.size > (parseIpv4Block(subnet)?.size ?? 0)
  const problem = isBigger
    ? `CIDR block is bigger than its parent subnet ${subnet}`
    : `${lacks} ip-range`
  return ipamError(`invalid ip-range ${value}: ${problem}`)
}

/** Validates an IPAM config, and returns it with its blocks and addresses in canonical form. */
function checkConfig(config: IpamConfig): IpamConfig {
  const { Subnet = '', IPRange, Gateway, AuxiliaryAddresses = {} } = config
  const subnet = parseIpv4Block(Subnet)
  if (subnet === null || subnet.size < 4 || subnet.size > 2 ** 24) {
    const why = 'it must be a CIDR with a prefix length from 8 to 30, such as 10.20.0.0/24'
    throw badRequest(`invalid subnet ${JSON.stringify(Subnet)}`, why).asInSwarm(
      Subnet.includes('/') && subnet !== null
        ? null
        : ipamError(`invalid subnet ${Subnet}: invalid CIDR block notation`),
    )
  }
  if (unusable.some((block) => blocksOverlap(block, subnet))) {
    throw badRequest(`invalid subnet ${Subnet}`, 'its addresses cannot be given to containers')
  }

  const inside = (name: string, value: string): Ipv4Block => {
    const block = parseIpv4Block(value)
    if (block !== null && block.size <= subnet.size && blocksOverlap(subnet, block)) return block
    const why = `it is not within subnet ${Subnet}`
    throw badRequest(`invalid ${name} ${value}`, why).asInSwarm(outsideError(name, value, Subnet))
  }
  const host = (name: string, value: string): string => {
    const { first } = inside(name, value.split('/')[0] ?? '')
    if (first > subnet.first && first < subnet.first + subnet.size - 1) return formatIpv4(first)
    throw badRequest(`invalid ${name} ${value}`, 'it is the network or the broadcast address')
  }

  const auxiliary = Object.entries(AuxiliaryAddresses).map(
    ([name, value]) => [name, host('auxiliary address', value)] as const,
  )
  return {
    ...config,
    Subnet: formatIpv4Block(subnet),
    ...(IPRange !== undefined && { IPRange: formatIpv4Block(inside('IP range', IPRange)) }),
    ...(Gateway !== undefined && { Gateway: host('gateway', Gateway) }),
    ...(auxiliary.length > 0 && { AuxiliaryAddresses: Object.fromEntries(auxiliary) }),
  }
}

/**
 * Gives an overlay network its subnet, its gateway and the ranges of the current nodes.
 *
 * @throws ApiError 403 if the subnet overlaps a network or a node, or if the pools are exhausted.
 */
export function draftNetwork(spec: NetworkSpec, view: ClusterView): Network {
  if (spec.Driver !== undefined) return { Spec: spec, Subnet: '', Gateway: '' }
  const [config] = spec.IPAM?.Config ?? []
  const subnet = parseIpv4Block(config?.Subnet ?? '') ?? chooseOverlaySubnet(view)
  if (subnet === null) {
    throw forbidden(
      `no subnet is free for network ${spec.Name}`,
      `networks and the nodes' routes use all of ${addressPoolsOf(clusterOf(view.catalog)?.body).Pools.join(' and ')}`,
      'choose one with --subnet, or remove unused networks with `docker network prune`',
    )
  }

  const Subnet = formatIpv4Block(subnet)
  const overlap = findOverlap(view, subnet)
  if (overlap !== undefined) {
    throw forbidden(
      'invalid pool request: Pool overlaps with other one on this address space',
      `subnet ${Subnet} overlaps ${formatIpv4Block(overlap.block)} of ${overlap.kind} ${overlap.name}`,
      'choose another subnet, or leave it out to get a free one',
    )
  }
  const network = { Spec: spec, Subnet, Gateway: config?.Gateway ?? formatIpv4(subnet.first + 1) }
  return withNodeRanges(network, nodesOf(view.catalog), () => false)
}
