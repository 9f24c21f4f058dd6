// Handlers for `/swarm`: the cluster object, join tokens, autolock and key rotation.
import { randomBytes } from 'node:crypto'
import * as z from 'zod'
import { generateId } from '../../../mesh/base/ids.ts'
import type { Change } from '../../../mesh/catalog/types.ts'
import { caDigest, formatJoinToken } from '../../../mesh/identity/join-token.ts'
import { generateUnlockKey } from '../../../mesh/identity/keys.ts'
import { issuerOf } from '../../../mesh/identity/node-identity.ts'
import { defaultAddressPools, defaultPrefixLength } from '../../allocator/subnets.ts'
import { toJson } from '../../model/catalog-object.ts'
import { withUnlockKey } from '../../model/cluster/cluster.ts'
import { beginKeyChange } from '../../model/cluster/keyring.ts'
import type { Cluster } from '../../model/docker.ts'
import { allowPrivilegedLabel } from '../../model/labels/container-options.ts'
import type { ClusterView } from '../../model/observed.ts'
import type { ApiContext } from '../server/api-context.ts'
import { badRequest, conflict, notFound, notImplemented } from '../server/api-error.ts'
import { decode, isZeroValue } from '../server/decode.ts'
import type { ApiDeps } from '../server/deps.ts'
import { listObjects, type Stored } from '../server/lookup.ts'
import { renderMeta } from '../server/render.ts'
import { readJson } from '../server/request-body.ts'
import {
  queryFlag,
  requiredVersion,
  sendJson,
  type RequestContext,
} from '../server/request-context.ts'
import { parseCaUpdate, withCaRotation, withoutCaUpdate } from './ca.ts'

/** Returns the cluster object, or null if this node's catalog does not have it. */
export function findCluster(view: ClusterView): Stored<Cluster> | null {
  return listObjects<Cluster>(view.catalog, 'cluster')[0] ?? null
}

/** Renders the public part of the cluster object. It contains no secrets. */
export function renderCluster(stored: Stored<Cluster>, deps: ApiDeps): object {
  return {
    ...renderMeta(stored),
    Spec: { Name: 'default', ...stored.body.Spec },
    TLSInfo: renderTlsInfo(stored.body),
    RootRotationInProgress: stored.body.CaRotation !== undefined,
    DefaultAddrPool: defaultAddressPools,
    SubnetSize: defaultPrefixLength,
    DataPathPort: deps.dataPathPort,
  }
}

/**
 * During a CA rotation the issuer is already the new CA, while the trust root is still the old one.
 */
function renderTlsInfo({ CaCertificatePem, CaIntermediatePem, CaRotation }: Cluster): object {
  const current = CaIntermediatePem ?? CaCertificatePem
  const next = CaRotation?.CaIntermediatePem ?? CaRotation?.CaCertificatePem
  const { subject, publicKey } = issuerOf(next ?? current)
  return {
    TrustRoot: CaCertificatePem,
    CertIssuerSubject: Buffer.from(subject).toString('base64'),
    CertIssuerPublicKey: Buffer.from(publicKey).toString('base64'),
  }
}

/** `GET /swarm`: the cluster object with its join tokens. */
export async function inspectSwarm(context: ApiContext, request: RequestContext): Promise<void> {
  const cluster = requireCluster(await context.linearizableView())
  const { CaCertificatePem: pem, Secrets } = cluster.body
  const joinToken = (secret: string): string => formatJoinToken({ caDigest: caDigest(pem), secret })
  sendJson(request, 200, {
    ...renderCluster(cluster, context.deps),
    JoinTokens: {
      Worker: joinToken(Secrets.JoinSecrets.Worker),
      Manager: joinToken(Secrets.JoinSecrets.Manager),
    },
  })
}

/**
 * `POST /swarm/update`: rotates the join tokens, the unlock key or the CA, turns autolock on or off,
 * and sets labels. No other setting can be changed yet.
 */
export async function updateSwarm(context: ApiContext, request: RequestContext): Promise<void> {
  context.requireManager()
  const { query } = request
  const version = requiredVersion(query)
  const submitted = await readJson(request.req)
  const view = await context.linearizableView()
  const cluster = requireCluster(view)
  const caUpdate = parseCaUpdate(cluster.body, submitted)
  rejectChangedSettings(cluster.body, withoutCaUpdate(cluster.body, submitted))
  const { Secrets } = cluster.body
  const { Worker, Manager } = Secrets.JoinSecrets
  const generateSecret = (): string => generateId(context.deps.random)
  const JoinSecrets = {
    Worker: queryFlag(query, 'rotateWorkerToken') ? generateSecret() : Worker,
    Manager: queryFlag(query, 'rotateManagerToken') ? generateSecret() : Manager,
  }
  const changed = withAutolock(
    withLabels({ ...cluster.body, Secrets: { ...Secrets, JoinSecrets } }, submitted),
    submitted,
    queryFlag(query, 'rotateManagerUnlockKey'),
  )
  const { deps } = context
  const body = toJson(
    caUpdate === null ? changed : withCaRotation(changed, caUpdate, { view, deps }),
  )
  const object = { kind: 'cluster', id: cluster.id, claims: cluster.claims, body }
  await context.write([{ kind: 'update', object, ifVersion: version }])
  request.res.writeHead(200, { 'content-length': 0 }).end()
}

/** `GET /swarm/unlockkey`. As in Docker, the key is empty while autolock is off. */
export async function getUnlockKey(context: ApiContext, request: RequestContext): Promise<void> {
  const cluster = requireCluster(await context.linearizableView())
  sendJson(request, 200, { UnlockKey: cluster.body.Secrets.UnlockKey?.Key ?? '' })
}

/** Returns the changes that start a rotation of the gossip key. The leader completes it. */
export function gossipKeyRotationChanges(
  { catalog }: ClusterView,
  { deps }: ApiContext,
  isUrgent: boolean,
): Change[] {
  const key = randomBytes(32).toString('base64')
  return beginKeyChange(catalog, key, deps.clock.nowMs(), isUrgent)
}

/** `POST /mesh/gossip-key/rotate`. */
export async function rotateGossipKey(context: ApiContext, request: RequestContext): Promise<void> {
  await context.write(gossipKeyRotationChanges(await context.linearizableView(), context, false))
  request.res.writeHead(200, { 'content-length': 0 }).end()
}

function requireCluster(view: ClusterView): Stored<Cluster> {
  const cluster = findCluster(view)
  if (cluster === null) throw notFound('cluster', '')
  return cluster
}

/** Clients send back the spec that they read. It may omit fields, but must not change any. */
function rejectChangedSettings(cluster: Cluster, submitted: unknown): void {
  if (typeof submitted !== 'object' || submitted === null || Array.isArray(submitted)) {
    throw badRequest('invalid swarm spec: expected object')
  }
  const current: Readonly<Record<string, unknown>> = { Name: 'default', ...cluster.Spec }
  const changed = Object.entries(submitted).find(
    ([key, value]) =>
      !['EncryptionConfig', 'Labels'].includes(key) &&
      !isZeroValue(value) &&
      !isEquivalent(current[key], value),
  )
  if (changed !== undefined)
    throw notImplemented(`changing the swarm's ${changed[0]} setting is not supported yet`)
}

/**
 * `POST /swarm/unlock` on a node that is not locked. A locked node runs `lockedApi` instead.
 *
 * @throws ApiError 409 always.
 */
export function rejectUnlock(context: ApiContext): never {
  context.requireManager()
  throw conflict('swarm is not locked')
}

const labelsSchema = z.looseObject({
  Labels: z
    .record(z.string().min(1).max(256), z.string().max(4096))
    .refine((labels) => Object.keys(labels).length <= 100, 'must be at most 100')
    .refine(
      (labels) => ['true', 'false'].includes(labels[allowPrivilegedLabel] ?? 'false'),
      `${allowPrivilegedLabel} must be true or false`,
    )
    .exactOptional(),
})

/** A spec without `Labels` keeps the current ones. */
function withLabels(cluster: Cluster, submitted: unknown): Cluster {
  const { Labels } = decode(labelsSchema, submitted, 'swarm spec')
  return Labels === undefined ? cluster : { ...cluster, Spec: { ...cluster.Spec, Labels } }
}

/** Applies the spec's autolock setting. Turning it on or rotating it generates a new unlock key. */
function withAutolock(cluster: Cluster, submitted: unknown, shouldRotate: boolean): Cluster {
  const wasLocked = (cluster.Secrets.UnlockKey?.Key ?? null) !== null
  const isLocked = parseAutolock(submitted) ?? wasLocked
  if (isLocked === wasLocked && !(isLocked && shouldRotate)) return cluster
  return withUnlockKey(cluster, isLocked ? generateUnlockKey() : null)
}

/** Returns undefined if the spec does not set `AutoLockManagers`. */
function parseAutolock(submitted: unknown): boolean | undefined {
  const { EncryptionConfig: config } = (submitted ?? {}) as { readonly EncryptionConfig?: unknown }
  if (config === undefined || config === null) return undefined
  if (typeof config !== 'object') throw badRequest('invalid EncryptionConfig: expected object')
  const { AutoLockManagers: isEnabled } = config as { readonly AutoLockManagers?: unknown }
  if (isEnabled === undefined || isEnabled === null) return undefined
  if (typeof isEnabled === 'boolean') return isEnabled
  throw badRequest('invalid EncryptionConfig.AutoLockManagers: expected boolean')
}

/** Deep equality that treats zero values as absent, since Go clients may send or omit them. */
function isEquivalent(left: unknown, right: unknown): boolean {
  if (isZeroValue(left) && isZeroValue(right)) return true
  if (!isObject(left) || !isObject(right)) return left === right
  return Object.keys({ ...left, ...right }).every((key) => isEquivalent(left[key], right[key]))
}

const isObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null
