// The `cluster` kind: the only object that holds cluster-wide settings and secrets.
import type { ObjectVersion, CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { nameClaim, newObject, putChange, typedBody } from '../catalog-object.ts'
import type { Cluster } from '../docker.ts'
import { parseByteSize } from '../formats/units.ts'
import { allowPrivilegedLabel } from '../labels/container-options.ts'
import { rebalanceLabel } from '../labels/traffic-labels.ts'
import { withSameSpec } from './spec-version.ts'

/** The view of the cluster object. */
export interface ClusterSettings extends ObjectVersion {
  readonly id: string
  /** The number of tasks kept per slot, including the running one. Negative keeps all. */
  readonly taskHistoryLimit: number
  /** The heartbeat period that `--dispatcher-heartbeat` sets. See `lostAfterMs`. */
  readonly heartbeatMs: number
  /** Whether a manager needs the unlock key to start. Always false on a worker. */
  readonly isAutolocked: boolean
  /** Whether services may use devices, GPUs and privileged mode. Always false on a worker. */
  readonly allowsPrivileged: boolean
  /**
   * Whether the tasks of a service are rebalanced across nodes if it has no label `mesh.rebalance`.
   */
  readonly rebalances: boolean
  /** Whether volumes get a home. If not, tasks are placed as in Swarm. Always true on a worker. */
  readonly keepsVolumes: boolean
  /** A drain moves volumes that together use fewer bytes than this. */
  readonly volumeMoveLimit: number
  /**
   * The cluster's keys and join secrets. Undefined on a worker, because the projection omits them.
   */
  readonly secrets: Cluster['Secrets'] | undefined
  readonly body: Cluster
}

/** Swarm's default for `TaskHistoryRetentionLimit`. */
export const defaultTaskHistoryLimit = 5

/**
 * The label of the cluster that says whether tasks stay on the home node of their volumes (`home`,
 * the default), or are placed as in Swarm (`swarm`).
 */
export const volumePlacementLabel = 'mesh.volume.placement'

/** Swarm's default for `Dispatcher.HeartbeatPeriod`. */
const defaultHeartbeatMs = 5000
/** The label of the cluster that sets `volumeMoveLimit`, as a size such as `50g`. */
export const volumeMoveLimitLabel = 'mesh.volume.move-limit'
const defaultVolumeMoveLimit = 10 * 1024 ** 3

/**
 * The claims of the cluster object. A fixed name claim ensures that only one cluster object can
 * exist.
 */
export const clusterClaims: readonly string[] = [nameClaim('cluster', 'default')]

function clusterSettings(object: StoredObject): ClusterSettings {
  const body = typedBody('cluster', object)
  const orchestration = body.Spec?.['Orchestration'] as
    | { readonly TaskHistoryRetentionLimit?: number }
    | undefined
  const labels = body.Spec?.['Labels'] as Readonly<Record<string, string>> | undefined
  const dispatcher = body.Spec?.['Dispatcher'] as { readonly HeartbeatPeriod?: number } | undefined
  return {
    id: object.id,
    version: object.version,
    createdAtMs: object.createdAtMs,
    updatedAtMs: object.updatedAtMs,
    taskHistoryLimit: orchestration?.TaskHistoryRetentionLimit ?? defaultTaskHistoryLimit,
    heartbeatMs: Math.ceil((dispatcher?.HeartbeatPeriod ?? 0) / 1e6) || defaultHeartbeatMs,
    isAutolocked: typeof body.Secrets?.UnlockKey?.Key === 'string',
    allowsPrivileged: labels?.[allowPrivilegedLabel] === 'true',
    rebalances: labels?.[rebalanceLabel] === 'true',
    keepsVolumes: labels?.[volumePlacementLabel] !== 'swarm',
    volumeMoveLimit: parseByteSize(labels?.[volumeMoveLimitLabel] ?? '') ?? defaultVolumeMoveLimit,
    secrets: body.Secrets,
    body,
  }
}

/**
 * Returns the cluster's settings, or null until the cluster is bootstrapped and this node has
 * received its object.
 */
export function clusterOf(catalog: CatalogReader): ClusterSettings | null {
  const object = catalog.list('cluster')[0]
  return object === undefined ? null : clusterSettings(object)
}

/**
 * How long a node must be silent before it counts as lost: three heartbeat periods, as in Swarm.
 * Only then are its connections reset and its tasks replaced.
 */
export const lostAfterMs = (catalog: CatalogReader): number =>
  3 * (clusterOf(catalog)?.heartbeatMs ?? defaultHeartbeatMs)

/**
 * Builds the change that replaces the cluster's keys or CA, but not its spec. It applies only to the
 * version that was read.
 */
export function updateCluster(cluster: ClusterSettings, next: Cluster): Change {
  const { id, version } = cluster
  return putChange(newObject('cluster', id, withSameSpec(cluster, next), clusterClaims), version)
}

/** The autolock state, which a manager needs to encrypt its keys on disk. */
export interface UnlockKey {
  readonly serial: number
  /** The unlock key, or null if autolock is disabled. */
  readonly key: string | null
}

/**
 * Returns the cluster's unlock key and its serial number. It is null before the cluster exists, and
 * on a worker, whose projection has no secrets.
 */
export function unlockKeyOf(catalog: CatalogReader): UnlockKey | null {
  const secrets = clusterOf(catalog)?.secrets
  if (secrets === undefined) return null
  const { Serial: serial = 0, Key: key = null } = secrets.UnlockKey ?? {}
  return { serial, key }
}

/** Returns the cluster with a new unlock key. A null key disables autolock. */
export function withUnlockKey(cluster: Cluster, key: string | null): Cluster {
  const Serial = (cluster.Secrets.UnlockKey?.Serial ?? 0) + 1
  return {
    ...cluster,
    Spec: { ...cluster.Spec, EncryptionConfig: { AutoLockManagers: key !== null } },
    Secrets: { ...cluster.Secrets, UnlockKey: { Serial, Key: key } },
  }
}
