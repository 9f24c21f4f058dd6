/** The interface through which the mesh reads nodes, the CA and gossip keys from the catalog. */
import type { NodeId, NodeRole } from '../base/ids.ts'
import type { JsonObject } from '../base/json.ts'
import type { CatalogReader, Change, ObjectRef, StoredObject } from './types.ts'

/** The secrets that a cluster is bootstrapped with. Managers need them to admit nodes. */
export interface ClusterSecrets {
  readonly clusterId: string
  readonly caCertificatePem: string
  readonly caKeyPem: string
  readonly joinSecrets: { readonly manager: string; readonly worker: string }
  /** AES-256 keys in base64. The first one encrypts. */
  readonly gossipKeys: readonly string[]
  /**
   * The key that unlocks a manager's stored state. Set if the cluster is bootstrapped with
   * autolock.
   */
  readonly unlockKey?: string
}

/** A cfssl server that signs node certificates. */
export interface CaServer {
  /** The URL of the server's `sign` endpoint. */
  readonly url: string
  /** cfssl's signing profile and signer label, if the defaults do not apply. */
  readonly profile?: string | undefined
  readonly label?: string | undefined
}

/** The CA that an operator supplies for a new cluster. */
export interface InitialRoot {
  readonly rootPem: string
  /**
   * The certificate that signs node certificates: the root itself, or an intermediate that the root
   * issued.
   */
  readonly signerPem: string
  /** The private key of `signerPem`. Empty if only the external CA servers have the key. */
  readonly caKeyPem: string
  readonly servers: readonly CaServer[]
}

/** The current state of the cluster's CA, which reflects any root rotation. */
export interface ClusterCa extends ClusterSecrets {
  /** The certificate that signs node certificates, with `caKeyPem`. It may be an intermediate. */
  readonly signerPem: string
  /** The intermediates that a node presents after its own certificate. */
  readonly chainPem: readonly string[]
  /** The roots that are currently trusted. */
  readonly trustedPem: readonly string[]
  /**
   * External CA servers. If there are any, they sign in place of `caKeyPem`, which may then be
   * empty.
   */
  readonly servers?: readonly CaServer[]
  /** The validity period of a certificate that `caKeyPem` signs. */
  readonly lifetimeMs?: number | undefined
}

/** The public part of the CA state, which every node needs. */
export interface TrustBundle {
  readonly trustedPem: readonly string[]
  /** The certificate that currently signs node certificates. */
  readonly signerPem: string
  /** The root rotation in progress, if any. */
  readonly rotation: RotationMark | null
}

/** The step that a root rotation has reached, or that a node has completed. */
export interface RotationMark {
  readonly id: string
  /** `trust`: the new root is trusted. `issue`: it also issues the certificates. */
  readonly step: 'trust' | 'issue'
}

/** The leader's inputs to a rotation step, besides the catalog. */
export interface RotationContext {
  readonly nowMs: number
  /** Returns the step that the node reports as completed. */
  readonly markOf: (node: NodeId) => RotationMark | null
  readonly isDown: (node: NodeId) => boolean
  /** New random secrets, which take effect when the rotation ends. */
  readonly joinSecrets: ClusterSecrets['joinSecrets']
}

/** The details of a node that is being admitted. */
export interface JoiningNode extends MemberAddress {
  readonly raftId: number
  readonly keyDigest: string
  /** The type of the node's TLS key, such as `ML-DSA-65`. */
  readonly keyType: string
  readonly availability: 'active' | 'pause' | 'drain'
  /** The `NodeDescription` of `src/model`, which the mesh does not interpret. */
  readonly description: JsonObject
}

/** The identity and addresses of a member, as recorded in the catalog. */
export interface MemberAddress {
  readonly node: NodeId
  readonly name: string
  readonly role: NodeRole
  readonly peerId: string
  readonly gossipAddress: string
  readonly controlAddress: string
  readonly dataPathAddress: string
  /** The node's IP address in the family that it does not advertise. The ports are the same. */
  readonly secondaryHost?: string
  /** The node's Raft id as a manager. If absent, it is that of its first incarnation. */
  readonly raftId?: number
  /** The digest of the node's TLS key at joining. It authenticates the node after a CA rotation. */
  readonly keyDigest?: string
  /**
   * Whether the node could not be dialled when it joined, as behind a NAT. Its addresses may then
   * belong to other machines.
   */
  readonly isOutboundOnly?: boolean
}

/** The worker for which an object is projected. */
export interface Viewer {
  readonly catalog: CatalogReader
  readonly worker: NodeId
  /** Whether `grantsOf` names the object for this worker. */
  readonly isGranted: boolean
}

/**
 * Interprets catalog objects for the mesh, which does not know their bodies. All methods are pure.
 * `src/model` implements it.
 */
export interface MeshPolicy {
  /** Returns the node's role, or null if the node was removed or never admitted. */
  roleOf(catalog: CatalogReader, node: NodeId): NodeRole | null
  members(catalog: CatalogReader): readonly MemberAddress[]
  /**
   * Whether the node was a worker at `atMs` or later. An older manager certificate is then stale.
   */
  wasWorkerSince(catalog: CatalogReader, node: NodeId, atMs: number): boolean
  /** Whether the node is absent from a catalog newer than `atMs`, which rules out a recent join. */
  wasRemovedSince(catalog: CatalogReader, node: NodeId, atMs: number): boolean
  /**
   * Returns the state of the CA with its secrets, or null if the catalog is a worker's projection.
   */
  clusterCa(catalog: CatalogReader): ClusterCa | null
  /**
   * Returns the public part of the CA state, which workers have too. Null until the catalog has
   * been received.
   */
  trustBundle(catalog: CatalogReader): TrustBundle | null
  /** Returns the changes for the next step of a root rotation, if due. The leader polls this. */
  nextRotationStep(catalog: CatalogReader, context: RotationContext): readonly Change[]
  /** Returns the data path port that joining nodes adopt, if the cluster has one. */
  dataPathPort?(catalog: CatalogReader): number | null
  /** Returns the first transaction of a new cluster. */
  bootstrap(secrets: ClusterSecrets, node: JoiningNode, atMs: number): readonly Change[]
  /** Returns why a node with this description may not join, or null. */
  explainRefusal?(catalog: CatalogReader, role: NodeRole, description: JsonObject): string | null
  /** Returns the changes that add a node. `catalog` may hold settings that were prepared for it. */
  admit(node: JoiningNode, atMs: number, catalog?: CatalogReader): readonly Change[]
  /** Returns the changes that make `survivor` the only manager, under a new Raft id. */
  forceNewCluster(
    catalog: CatalogReader,
    survivor: { readonly node: NodeId; readonly raftId: number },
  ): readonly Change[]
  /** Returns the gossip keys, of which the first encrypts. Returns null until they are known. */
  gossipKeys(catalog: CatalogReader): readonly string[] | null
  /** Returns the changes that start a rotation of the gossip key to `key`. */
  beginKeyChange(catalog: CatalogReader, key: string, atMs: number): readonly Change[]
  /**
   * Returns the changes for the next step of a gossip key rotation, if due. The leader polls this.
   */
  nextKeyChangeStep(catalog: CatalogReader, nowMs: number): readonly Change[]
  /** Whether the gossip key is old enough to be rotated. */
  isKeyExpiring(catalog: CatalogReader, nowMs: number): boolean
  /** Returns the objects that a worker may see, with their bodies reduced to the allowed fields. */
  project(catalog: CatalogReader, worker: NodeId): readonly StoredObject[]
  /** Returns one object as `project` does, or undefined if the worker may not see it. */
  projectObject(object: StoredObject, viewer: Viewer): StoredObject | undefined
  /** Returns the objects that the worker may see only because of this one, such as a task's secrets. */
  grantsOf(object: StoredObject, worker: NodeId): readonly ObjectRef[]
  /** Returns a value that changes when objects that did not change must be projected again. */
  scopeOf?(catalog: CatalogReader, worker: NodeId): string
  /** The kinds that a worker keeps only in memory, and leaves out of its saved projection. */
  readonly unsavedKinds: readonly string[]
}
