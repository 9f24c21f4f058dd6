// Rotation of the gossip key while gossip continues, in the three steps of memberlist's keyring:
// install the new key for decryption (`spread`), make it the primary key that encrypts (`seal`),
// and remove the old key. Each step lasts long enough to reach every connected node. A node that
// was offline fetches the keyring from a manager before it gossips.
import { assert } from '#mesh/base/assert.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import type { Cluster } from '../docker.ts'
import { clusterOf, updateCluster, type ClusterSettings } from './cluster.ts'

const normalStepMs = 15_000
/**
 * Used when a removed node knows the key. Speed then matters more than a slow node's lost packets.
 */
const urgentStepMs = 1500
/** The rotation interval of SwarmKit's key manager. */
const maxKeyAgeMs = 12 * 3600 * 1000

/** Returns the keyring with the primary key first, or null if this node has not received it yet. */
export function gossipKeys(catalog: CatalogReader): readonly string[] | null {
  const cluster = clusterOf(catalog)
  return cluster?.secrets?.GossipKeys ?? cluster?.body.GossipKeys ?? null
}

/**
 * Starts a rotation to `key`, and abandons one that is in progress. A node that is one step behind
 * may still encrypt with the previous key, so that key stays until `key` becomes the primary.
 */
export function beginKeyChange(
  catalog: CatalogReader,
  key: string,
  atMs: number,
  isUrgent = false,
): Change[] {
  const cluster = clusterOf(catalog)
  assert(cluster !== null, 'the cluster is bootstrapped')
  const { GossipKeys, GossipKeyChange: change } = cluster.body.Secrets
  const [primary = key, ...others] = GossipKeys
  const former = change?.Step === 'spread' ? others.slice(1) : others
  const stepMs = isUrgent ? urgentStepMs : (change?.StepMs ?? normalStepMs)
  return [updateKeyring(cluster, { keys: [primary, key, ...former], step: 'spread', stepMs, atMs })]
}

/** Returns the change that advances a key rotation, or no change if the next step is not due. */
export function nextKeyChangeStep(catalog: CatalogReader, nowMs: number): Change[] {
  const cluster = clusterOf(catalog)
  if (cluster === null) return []
  const { GossipKeys, GossipKeyChange: change } = cluster.body.Secrets
  // The absolute value keeps a clock that was set back from stalling the rotation.
  if (change === undefined || Math.abs(nowMs - change.AtMs) < change.StepMs) return []
  const { StepMs: stepMs } = change
  const [first = '', second = first] = GossipKeys
  switch (change.Step) {
    case 'spread':
      return [updateKeyring(cluster, { keys: [second, first], step: 'seal', stepMs, atMs: nowMs })]
    case 'seal':
      return [updateKeyring(cluster, { keys: [first], step: null, stepMs, atMs: nowMs })]
  }
}

/**
 * Whether the key is due for rotation. Its age is in the catalog, so it survives a leader change.
 */
export function isKeyExpiring(catalog: CatalogReader, nowMs: number): boolean {
  const cluster = clusterOf(catalog)
  if (cluster === null) return false
  const { GossipKeyChange: change, GossipKeysAtMs: sinceMs = 0 } = cluster.body.Secrets
  return change === undefined && Math.abs(nowMs - sinceMs) >= maxKeyAgeMs
}

interface Keyring {
  readonly keys: readonly string[]
  readonly step: 'spread' | 'seal' | null
  readonly stepMs: number
  readonly atMs: number
}

function updateKeyring(cluster: ClusterSettings, { keys, step, stepMs, atMs }: Keyring): Change {
  const { body } = cluster
  const { GossipKeyChange: _, ...secrets } = body.Secrets
  const Secrets: Cluster['Secrets'] = {
    ...secrets,
    GossipKeys: keys,
    GossipKeysAtMs: atMs,
    ...(step !== null && { GossipKeyChange: { Step: step, AtMs: atMs, StepMs: stepMs } }),
  }
  return updateCluster(cluster, { ...body, Secrets })
}
