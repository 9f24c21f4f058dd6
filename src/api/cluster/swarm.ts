// Handlers for `/swarm`: the cluster object, join tokens, autolock and key rotation.
import { randomBytes } from 'node:crypto'
import { generateId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { caDigest, formatJoinToken } from '#mesh/identity/join-token.ts'
import { generateUnlockKey } from '#mesh/identity/keys.ts'
import { addressPoolsOf } from '#manager/allocator/subnets.ts'
import { updateChange } from '#model/catalog-object.ts'
import { withUnlockKey } from '#model/cluster/cluster.ts'
import { beginKeyChange } from '#model/cluster/keyring.ts'
import { withNewSpec } from '#model/cluster/spec-version.ts'
import { swarmIdLabel } from '#model/cluster/swarm-import.ts'
import type { Cluster } from '#model/docker.ts'
import type { ClusterView } from '#model/observed.ts'
import type { ApiCluster } from '#model/responses/objects.ts'
import { updateFromVersion, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { renderTlsInfo } from '../server/tls-info.ts'
import { conflict, notFound } from '../server/api-error.ts'
import { decodeLeniently } from '../server/decode.ts'
import type { ApiDeps } from '../server/deps.ts'
import { listObjects, type Stored } from '../server/lookup.ts'
import { renderMeta } from '../server/render.ts'
import { readJson } from '../server/request-body.ts'
import { queryFlag, requiredVersion, sendJson, sendUpdated } from '../server/request-context.ts'
import { updateCa } from './ca.ts'
import {
  mergeSwarmSpec,
  sectionOf,
  specWarnings,
  swarmSpecSchema,
  type SubmittedSwarmSpec,
} from './swarm-spec.ts'

/** Returns the cluster object, or null if this node's catalog does not have it. */
export function findCluster(view: ClusterView): Stored<Cluster> | null {
  return listObjects(view.catalog, 'cluster')[0] ?? null
}

/** Renders the public part of the cluster object. It contains no secrets. */
export function renderCluster(stored: Stored<Cluster>, deps: ApiDeps): ApiCluster {
  const { Pools, SubnetSize } = addressPoolsOf(stored.body)
  const swarmId = sectionOf(stored.body.Spec, 'Labels')[swarmIdLabel] as string | undefined
  return {
    ...renderMeta(stored),
    ...(swarmId && { ID: swarmId }),
    Spec: { Name: 'default', ...stored.body.Spec },
    TLSInfo: renderTlsInfo(stored.body),
    RootRotationInProgress: stored.body.CaRotation !== undefined,
    DefaultAddrPool: Pools,
    SubnetSize,
    DataPathPort: stored.body.DataPathPort ?? deps.dataPathPort,
  }
}

/** `GET /swarm`: the cluster object with its join tokens. */
export const inspectSwarm: ApiHandler<'GET /swarm'> = async (context, request) => {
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
 * `POST /swarm/update`: changes the settings, and rotates the join tokens, the unlock key or the CA.
 * The response has a body only if there are `Warnings`. Docker's CLI does not read it, so they are
 * logged too.
 */
export const updateSwarm: ApiHandler<'POST /swarm/update'> = async (context, request) => {
  context.requireManager()
  const { query } = request
  const version = requiredVersion(query)
  const body = await readJson(request.req)
  const { value: submitted, warnings } = decodeLeniently(swarmSpecSchema, body, 'swarm spec')
  const Warnings = await updateFromVersion(
    context,
    { version, find: requireCluster },
    (_cluster, view) => changeSwarm(context, view, submitted, query),
  )
  sendUpdated(request, [...warnings, ...Warnings])
}

/**
 * Applies a submitted spec to the cluster of `view`, and returns the warnings, which it also logs.
 *
 * @param query - The `rotate…` flags of `POST /swarm/update`.
 */
export async function changeSwarm(
  context: ApiContext,
  view: ClusterView,
  submitted: SubmittedSwarmSpec,
  query: URLSearchParams = new URLSearchParams(),
): Promise<string[]> {
  const cluster = requireCluster(view)
  const { Secrets } = cluster.body
  const { Worker, Manager } = Secrets.JoinSecrets
  const generateSecret = (): string => generateId(context.deps.random)
  const JoinSecrets = {
    Worker: queryFlag(query, 'rotateWorkerToken') ? generateSecret() : Worker,
    Manager: queryFlag(query, 'rotateManagerToken') ? generateSecret() : Manager,
  }

  const Spec = mergeSwarmSpec(cluster.body.Spec, submitted)
  const changed = withAutolock(
    { ...cluster.body, Spec, Secrets: { ...Secrets, JoinSecrets } },
    submitted.EncryptionConfig?.AutoLockManagers,
    queryFlag(query, 'rotateManagerUnlockKey'),
  )
  const { deps } = context
  const updated = await updateCa(changed, submitted, { view, deps })
  await context.write([updateChange(cluster, withNewSpec(updated.cluster))])

  const known = specWarnings(cluster.body.Spec)
  const Warnings = [
    ...specWarnings(Spec).filter((text) => !known.includes(text)),
    ...updated.warnings,
  ]
  for (const warning of Warnings) deps.log.warn({}, warning)
  return Warnings
}

/** `GET /swarm/unlockkey`. As in Docker, the key is empty while autolock is off. */
export const getUnlockKey: ApiHandler<'GET /swarm/unlockkey'> = async (context, request) => {
  const cluster = requireCluster(await context.linearizableView())
  sendJson(request, 200, { UnlockKey: cluster.body.Secrets.UnlockKey?.Key ?? '' })
}

/** Returns the changes that start an urgent rotation of the gossip key, for the removal of a node. The leader completes it. */
export function gossipKeyRotationChanges({ catalog }: ClusterView, { deps }: ApiContext): Change[] {
  const key = randomBytes(32).toString('base64')
  return beginKeyChange(catalog, key, deps.clock.nowMs(), true)
}

function requireCluster(view: ClusterView): Stored<Cluster> {
  const cluster = findCluster(view)
  if (cluster === null) throw notFound('cluster', '')
  return cluster
}

/**
 * `POST /swarm/unlock` on a node that is not locked. A locked node runs `inactiveApi` instead.
 *
 * @throws ApiError 409 always.
 */
export function rejectUnlock(context: ApiContext): never {
  context.requireManager()
  throw conflict('swarm is not locked')
}

/** Applies the spec's autolock setting. Turning it on or rotating it generates a new unlock key. */
function withAutolock(
  cluster: Cluster,
  wanted: boolean | undefined,
  shouldRotate: boolean,
): Cluster {
  const wasLocked = (cluster.Secrets.UnlockKey?.Key ?? null) !== null
  const isLocked = wanted ?? wasLocked
  if (isLocked === wasLocked && !(isLocked && shouldRotate)) return cluster
  return withUnlockKey(cluster, isLocked ? generateUnlockKey() : null)
}
