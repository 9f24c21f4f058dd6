// The requests with which a node enters a cluster: `POST /swarm/init` and `POST /swarm/join`.
import { isIPv6 } from 'node:net'
import * as z from 'zod'
import type { Clock } from '#mesh/base/clock.ts'
import { parseHostPort } from '#mesh/base/host-port.ts'
import { formatIpv4Block, parseIpv4Block } from '#mesh/base/ipv4.ts'
import { parseJoinToken } from '#mesh/identity/join-token.ts'
import { caConfigOf } from '#model/cluster/ca-rotation.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { defaultClusterSpec, type NewCluster } from '#model/cluster/mesh-policy.ts'
import type { Cluster } from '#model/docker.ts'
import { lostManagersHint } from '#model/remedies.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { badRequest, unavailable, type ApiError } from '../server/api-error.ts'
import { anyCase, decode } from '../server/decode.ts'
import { readJson } from '../server/request-body.ts'
import { sendJson } from '../server/request-context.ts'
import { engineError } from '../server/swarm-errors.ts'
import { initialCa } from './ca.ts'
import { requireLocalCaller } from './leave.ts'
import { mergeSwarmSpec, swarmSpecSchema } from './swarm-spec.ts'
import { changeSwarm } from './swarm.ts'

const addressText = z.string().max(300)

const sharedSchema = z.object({
  ListenAddr: addressText.optional(),
  AdvertiseAddr: addressText.optional(),
  DataPathAddr: addressText.optional(),
  Availability: anyCase(z.enum(['', 'active', 'pause', 'drain']))
    .transform((value) => value || undefined)
    .optional(),
})

const initSchema = sharedSchema.extend({
  DataPathPort: z
    .int()
    .refine((port) => port === 0 || (port >= 1024 && port <= 49_151), 'must be 1024 to 49151')
    .optional(),
  ForceNewCluster: z.boolean().optional(),
  AutoLockManagers: z.boolean().optional(),
  DefaultAddrPool: z.array(z.string().max(50)).max(64).optional(),
  SubnetSize: z.int().min(0).optional(),
  Spec: swarmSpecSchema.optional(),
})

const joinSchema = sharedSchema.extend({
  RemoteAddrs: z.array(addressText).max(16).default([]),
  JoinToken: z.string().max(300).default(''),
})

/** What `init` and `join` have in common. Addresses are an IP or an interface, and maybe a port. */
export type InitOrJoinRequest = z.infer<typeof sharedSchema>
/** Docker's `InitRequest`. */
export type InitRequest = z.infer<typeof initSchema>
/** Docker's `JoinRequest`, with at least one manager and a well-formed token. */
export type JoinSwarmRequest = z.infer<typeof joinSchema>

/**
 * Validates the body of `POST /swarm/init`.
 *
 * @throws ApiError 400 if it is invalid.
 */
export const parseInitRequest = (body: unknown): InitRequest =>
  decode(initSchema, body, 'init request')

/**
 * Validates the body of `POST /swarm/join`, and normalises the managers' addresses.
 *
 * @throws ApiError 400 if it is invalid.
 */
export function parseJoinRequest(body: unknown): JoinSwarmRequest {
  const request = decode(joinSchema, body, 'join request')
  if (request.RemoteAddrs.length === 0) {
    throw badRequest('at least 1 RemoteAddr is required to join')
  }
  const token = parseJoinToken(request.JoinToken)
  if (!('refused' in token)) {
    return { ...request, RemoteAddrs: request.RemoteAddrs.map(remoteAddressOf) }
  }
  throw badRequest(
    'invalid join token',
    token.refused,
    'run `meshctl swarm join-token worker` (or manager) on a manager, and copy the whole token',
  ).asInSwarm(engineError('invalid join token'))
}

/**
 * Validates a manager's address and returns it as HOST or HOST:PORT. Like Swarm, it accepts the
 * scheme `tcp://`, and a missing port.
 */
function remoteAddressOf(text: string): string {
  const bare = text.replace(/^tcp:\/\//, '')
  const target = isIPv6(bare) ? `[${bare}]` : bare
  const address = parseHostPort(target) ?? parseHostPort(`${target}:2377`)
  if (address !== null && address.port !== 0 && !/[/@]/.test(target)) return target
  throw badRequest(`invalid remote address ${text}`, undefined, 'write it as HOST or HOST:PORT')
}

/**
 * Returns the settings of the cluster that a request creates.
 *
 * @throws ApiError 400 if they are invalid, or if an external CA cannot be identified.
 */
export async function newClusterOf(request: InitRequest, clock: Clock): Promise<NewCluster> {
  const { Spec: submitted = {}, DataPathPort } = request
  const AddressPools = addressPoolsOf(request)
  const { spec, root } = await initialCa(
    mergeSwarmSpec(defaultClusterSpec, submitted),
    submitted,
    clock,
  )
  return {
    settings: {
      Spec: spec,
      ...(AddressPools !== undefined && { AddressPools }),
      ...(DataPathPort ? { DataPathPort } : {}),
    },
    ...(root !== null && { root }),
  }
}

/** Swarm's default prefix length of an overlay subnet. `maxSubnetSize` is Swarm's upper limit. */
const swarmSubnetSize = 24
const maxSubnetSize = 29

/**
 * Validates and returns the requested pools of overlay subnets, or undefined if there are none.
 * Docker's CLI always sends a subnet size of 24, so a size counts only together with a pool.
 */
function addressPoolsOf({
  DefaultAddrPool = [],
  SubnetSize,
}: InitRequest): Cluster['AddressPools'] {
  if (DefaultAddrPool.length === 0) return undefined
  const size = SubnetSize || swarmSubnetSize
  if (size > maxSubnetSize) {
    throw badRequest(`subnet size is out of range: ${size}`, `the limit is ${maxSubnetSize}`)
  }
  const Pools = DefaultAddrPool.map((text) => {
    const block = text.includes('/') ? parseIpv4Block(text.trim()) : null
    if (block === null) {
      throw badRequest(`invalid base pool ${text}`, undefined, 'use IPv4 CIDR such as 10.20.0.0/16')
    }
    if (block.size >= 2 ** (32 - size)) return formatIpv4Block(block)
    throw badRequest(`invalid base pool ${text}`, `it is smaller than one subnet of /${size}`)
  })
  return { Pools, SubnetSize: size }
}

/** The 503 error for `init` or `join` on a node that is already in a cluster, in Swarm's words. */
export const alreadyMemberError = (): ApiError =>
  unavailable(
    'This node is already part of a swarm',
    undefined,
    'to enter another cluster, first run `meshctl swarm leave`',
  ).asInSwarm(
    engineError(
      'This node is already part of a swarm. Use "docker swarm leave" to leave this swarm and join another one.',
      503,
    ),
  )

/** Rejects `POST /swarm/join` on a node that is already a member. */
export function rejectJoin(): never {
  throw alreadyMemberError()
}

/**
 * `POST /swarm/init` on a member. With `ForceNewCluster`, this manager becomes the only one. The
 * restarted node then runs `applyInitSettings`.
 *
 * @throws ApiError 503 without `ForceNewCluster` or on a worker, or 403 for a remote caller.
 */
export const reinitSwarm: ApiHandler<'POST /swarm/init'> = async (context, request) => {
  const init = parseInitRequest(await readJson(request.req))
  if (init.ForceNewCluster !== true) throw alreadyMemberError()
  requireLocalCaller(request, 'recover the cluster')
  context.requireManager(lostManagersHint)
  sendJson(request, 200, await context.deps.membership.recover(init))
}

/**
 * Applies the spec and the autolock of an `init` request to the cluster that it has recovered. Clients
 * always send `AutoLockManagers`, so false does not turn the lock off.
 *
 * @throws ApiError as `POST /swarm/update` does.
 */
export async function applyInitSettings(context: ApiContext, init: InitRequest): Promise<void> {
  const { EncryptionConfig, Labels = {}, ...spec } = init.Spec ?? {}
  const isLocked = init.AutoLockManagers === true || EncryptionConfig?.AutoLockManagers === true
  if (init.DefaultAddrPool?.length || init.DataPathPort) {
    context.deps.log.warn({}, 'a recovered cluster keeps its address pools and its data path port')
  }
  await retryOnContention(context, (view) => {
    // In an update, a missing list removes the external CAs.
    const { ExternalCAs = [] } = caConfigOf(clusterOf(view.catalog)?.body.Spec ?? {})
    const listed = spec.CAConfig?.ExternalCAs ?? []
    return changeSwarm(context, view, {
      ...spec,
      // A client may send an empty map of labels, which would reset the cluster's settings.
      ...(Object.keys(Labels).length > 0 && { Labels }),
      CAConfig: { ...spec.CAConfig, ExternalCAs: listed.length > 0 ? listed : [...ExternalCAs] },
      ...(isLocked && { EncryptionConfig: { AutoLockManagers: true } }),
    })
  })
}
