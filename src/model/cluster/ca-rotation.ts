// CA rotation without downtime, as a state machine in the cluster object that any leader can
// continue.
//
// 1. `trust`: every node adds the new root to its trust store.
// 2. `issue`: the new CA signs, and every node renews its certificate.
// 3. The old root is dropped, and new join tokens pin the new one.
//
// A step ends when all nodes have completed it. A node that misses the rotation can still
// reconnect, because the chain keeps the new CA's certificate cross-signed by the old one.
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import type {
  CaServer,
  ClusterCa,
  RotationContext,
  RotationMark,
  TrustBundle,
} from '#mesh/catalog/policy.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import type { CaRotationState, Cluster } from '../docker.ts'
import { clusterOf, updateCluster } from './cluster.ts'

/** How long a step waits for nodes that are down: about the time of a restart. */
const downNodeTimeoutMs = 15_000
/** How long a step waits for a node that is up but makes no progress. */
const maxStepMs = 300_000
/**
 * Shortest duration of a rotation step. It gives the ingress processes time to receive the step
 * from their daemons.
 */
const minStepMs = 2000
/** Bounds the chain to former CAs, and so the number of rotations that a node can miss. */
const maxFormerCerts = 4

/** The CA that a rotation switches to. `crossPem` is its certificate signed by the current CA. */
export interface NextRoot {
  readonly id: string
  readonly rootPem: string
  /**
   * The certificate that signs the nodes' certificates: the root itself, or an intermediate that
   * the root issued.
   */
  readonly signerPem: string
  /**
   * The new CA's certificate, cross-signed by the current CA. Empty if only an external CA has the
   * current key.
   */
  readonly crossPem: string
  readonly keyPem: string
}

/** Returns the cluster at the first step of a rotation to `next`. */
export function beginRotation(cluster: Cluster, next: NextRoot, atMs: number): Cluster {
  const { id, rootPem, signerPem, crossPem, keyPem } = next
  const CaRotation: CaRotationState = {
    Id: id,
    Step: 'trust',
    AtMs: atMs,
    CaCertificatePem: rootPem,
    ...(signerPem !== rootPem && { CaIntermediatePem: signerPem }),
    CrossPem: crossPem,
  }
  return { ...cluster, CaRotation, Secrets: { ...cluster.Secrets, NextCaKeyPem: keyPem } }
}

/** Returns the CA with which managers issue certificates now, or null on a worker. */
export function clusterCa(catalog: CatalogReader): ClusterCa | null {
  const settings = clusterOf(catalog)
  if (settings?.secrets === undefined) return null
  const { id, body: cluster } = settings
  const { CaKeyPem, NextCaKeyPem, JoinSecrets, GossipKeys } = settings.secrets
  const { NodeCertExpiry } = caConfigOf(cluster.Spec)
  const isIssuing = cluster.CaRotation?.Step === 'issue'
  return {
    clusterId: id,
    caCertificatePem: cluster.CaCertificatePem,
    caKeyPem: isIssuing ? (NextCaKeyPem ?? CaKeyPem) : CaKeyPem,
    joinSecrets: { manager: JoinSecrets.Manager, worker: JoinSecrets.Worker },
    gossipKeys: GossipKeys,
    signerPem: signerOf(cluster),
    chainPem: isIssuing ? nextChainOf(cluster) : chainOf(cluster),
    trustedPem: trustedRootsOf(cluster),
    servers: caServersOf(cluster.Spec, [signerOf(cluster), signingCaOf(cluster).CaCertificatePem]),
    lifetimeMs: NodeCertExpiry === undefined ? undefined : NodeCertExpiry / 1e6,
  }
}

/** An entry of `CAConfig.ExternalCAs`, as it is stored. */
export interface ExternalCaSetting {
  readonly Protocol: 'cfssl'
  readonly URL: string
  readonly Options?: Readonly<Record<string, string>>
  /** The CA that the server signs with. The server is used only while that is the cluster's. */
  readonly CACert: string
}

/** The stored fields of a swarm spec's `CAConfig`. */
export interface CaConfig {
  readonly NodeCertExpiry?: number
  readonly ExternalCAs?: readonly ExternalCaSetting[]
  readonly ForceRotate?: number
}

export const caConfigOf = (spec: Cluster['Spec']): CaConfig =>
  (spec['CAConfig'] as CaConfig | undefined) ?? {}

/** Returns the external CA servers that sign with one of these certificates. */
export function caServersOf(spec: Cluster['Spec'], certificatesPem: readonly string[]): CaServer[] {
  return (caConfigOf(spec).ExternalCAs ?? [])
    .filter(({ CACert }) => certificatesPem.some((pem) => CACert.includes(pem.trim())))
    .map(({ URL, Options }) => ({
      url: URL,
      profile: Options?.['profile'],
      label: Options?.['label'],
    }))
}

/**
 * Returns the roots that a node must trust and the current rotation step. Works on a worker too.
 */
export function trustBundle(catalog: CatalogReader): TrustBundle | null {
  const cluster = clusterOf(catalog)?.body
  if (cluster === undefined) return null
  const { CaRotation: rotation } = cluster
  return {
    trustedPem: trustedRootsOf(cluster),
    signerPem: signerOf(cluster),
    rotation: rotation === undefined ? null : { id: rotation.Id, step: rotation.Step },
  }
}

/**
 * Returns the change that advances a rotation, or no change if its current step is not complete.
 */
export function nextRotationStep(catalog: CatalogReader, context: RotationContext): Change[] {
  const settings = clusterOf(catalog)
  if (settings?.secrets === undefined) return []
  const { body: cluster } = settings
  const { CaRotation: rotation } = cluster
  if (rotation === undefined || !isStepComplete(rotation, catalog, context)) return []
  if (rotation.Step === 'issue') {
    return [updateCluster(settings, completeRotation(cluster, rotation, context))]
  }
  const CaRotation = { ...rotation, Step: 'issue', AtMs: context.nowMs } as const
  return [updateCluster(settings, { ...cluster, CaRotation })]
}

function isStepComplete(
  rotation: CaRotationState,
  catalog: CatalogReader,
  context: RotationContext,
): boolean {
  // The absolute value keeps a clock that was set back from stalling the rotation.
  const elapsedMs = Math.abs(context.nowMs - rotation.AtMs)
  if (elapsedMs < minStepMs) return false
  const lagging = catalog
    .list('node')
    .map(({ id }): NodeId => nodeId(id))
    .filter((node) => !hasReached(context.markOf(node), rotation))
  if (lagging.length === 0 || elapsedMs >= maxStepMs) return true
  return elapsedMs >= downNodeTimeoutMs && lagging.every((node) => context.isDown(node))
}

const hasReached = (mark: RotationMark | null, { Id, Step }: CaRotationState): boolean =>
  mark?.id === Id && (mark.step === Step || Step === 'trust')

function completeRotation(
  cluster: Cluster,
  rotation: CaRotationState,
  { joinSecrets }: RotationContext,
): Cluster {
  const { CaRotation: _, CaIntermediatePem: _former, ...rest } = cluster
  const { NextCaKeyPem, ...secrets } = cluster.Secrets
  const { CaCertificatePem, CaIntermediatePem, CrossPem } = rotation
  return {
    ...rest,
    CaCertificatePem,
    ...(CaIntermediatePem !== undefined && { CaIntermediatePem }),
    CaFormerPem: [CrossPem, ...chainOf(cluster)].filter(Boolean).slice(0, maxFormerCerts),
    Secrets: {
      ...secrets,
      CaKeyPem: NextCaKeyPem ?? secrets.CaKeyPem,
      JoinSecrets: { Manager: joinSecrets.manager, Worker: joinSecrets.worker },
    },
  }
}

const trustedRootsOf = ({ CaCertificatePem, CaRotation }: Cluster): readonly string[] =>
  CaRotation === undefined ? [CaCertificatePem] : [CaCertificatePem, CaRotation.CaCertificatePem]

const signingCaOf = (cluster: Cluster): Cluster | CaRotationState =>
  cluster.CaRotation?.Step === 'issue' ? cluster.CaRotation : cluster

function signerOf(cluster: Cluster): string {
  const { CaIntermediatePem, CaCertificatePem } = signingCaOf(cluster)
  return CaIntermediatePem ?? CaCertificatePem
}

const chainOf = ({ CaIntermediatePem, CaFormerPem = [] }: Cluster): readonly string[] =>
  CaIntermediatePem === undefined ? CaFormerPem : [CaIntermediatePem, ...CaFormerPem]

function nextChainOf(cluster: Cluster): readonly string[] {
  const { CaIntermediatePem, CrossPem } = cluster.CaRotation ?? {}
  const added = [CaIntermediatePem, CrossPem].filter((pem): pem is string => Boolean(pem))
  return [...added, ...chainOf(cluster)].slice(0, added.length + maxFormerCerts - 1)
}
