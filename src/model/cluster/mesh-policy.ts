import { parseHostPort } from '#mesh/base/host-port.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { JsonObject } from '#mesh/base/json.ts'
import type {
  ClusterSecrets,
  InitialRoot,
  JoiningNode,
  MemberAddress,
  MeshPolicy,
} from '#mesh/catalog/policy.ts'
import type { CatalogReader, Change, StoredObject } from '#mesh/catalog/types.ts'
import { formatRfc3339 } from '../formats/rfc3339.ts'
import { deleteChange, memoize, newObject, toJson, typedBody } from '../catalog-object.ts'
import type { Cluster, Node } from '../docker.ts'
import { kindsWhere, project, projectObject } from '../kinds.ts'
import { nodeById, nodeClaims, nodeView, sanitizeDescription, type NodeView } from '../node.ts'
import { clusterCa, nextRotationStep, trustBundle } from './ca-rotation.ts'
import { clusterClaims, clusterOf, withUnlockKey } from './cluster.ts'
import { beginKeyChange, gossipKeys, isKeyExpiring, nextKeyChangeStep } from './keyring.ts'
import { explainJoinSkew } from './node-versions.ts'
import { nodePresetKind, presetLabelsOf } from './node-preset.ts'
import { grantsOf, scopeOf } from './projection.ts'
import { withNewSpec } from './spec-version.ts'

/**
 * Interprets Docker's objects for the mesh layer, which treats catalog bodies as opaque: which
 * nodes are members, their roles and addresses, and the cluster's keys.
 */
export const meshPolicy: MeshPolicy = {
  roleOf: (catalog, node) => nodeById(catalog, node)?.role ?? null,
  members: (catalog) => listMembers(catalog.list('node')),
  wasWorkerSince(catalog, node, atMs) {
    const view = nodeById(catalog, node)
    return view?.role === 'worker' && view.updatedAtMs > atMs
  },
  wasRemovedSince(catalog, node, atMs) {
    // A removal starts a gossip key rotation, so it also updates the cluster object.
    const [cluster] = catalog.list('cluster')
    return nodeById(catalog, node) === undefined && (cluster?.updatedAtMs ?? 0) > atMs
  },
  clusterCa,
  trustBundle,
  nextRotationStep,
  dataPathPort: (catalog) => clusterOf(catalog)?.body.DataPathPort ?? null,
  bootstrap: (ca, firstNode, atMs) => bootstrap({}, ca, firstNode, atMs),
  explainRefusal: explainJoinSkew,
  admit: (joiner, _atMs, catalog) => admit(joiner, catalog),
  forceNewCluster,
  gossipKeys,
  beginKeyChange,
  nextKeyChangeStep,
  isKeyExpiring,
  project,
  projectObject,
  grantsOf,
  scopeOf,
  unsavedKinds: kindsWhere(({ worker }) => worker !== 'hidden' && !worker.isSaved),
}

/** What `swarm init` chose for a new cluster. */
export interface NewCluster {
  readonly settings?: Pick<Cluster, 'Spec' | 'AddressPools' | 'DataPathPort'>
  /** The operator's CA, in place of a generated one. */
  readonly root?: InitialRoot
}

/** Returns the policy that bootstraps a cluster with these choices. */
export const meshPolicyFor = (choices: NewCluster): MeshPolicy => ({
  ...meshPolicy,
  bootstrap: (ca, firstNode, atMs) => bootstrap(choices, ca, firstNode, atMs),
})

function bootstrap(
  choices: NewCluster,
  ca: ClusterSecrets,
  first: JoiningNode,
  atMs: number,
): Change[] {
  const object = newObject('cluster', ca.clusterId, newCluster(choices, ca, atMs), clusterClaims)
  return [{ kind: 'create', object }, ...admit(first)]
}

/**
 * The spec of a new cluster. It has Docker's defaults, except for the Raft ticks, which are meshd's
 * and last 100 ms.
 */
export const defaultClusterSpec: JsonObject = {
  Name: 'default',
  Labels: {},
  Orchestration: { TaskHistoryRetentionLimit: 5 },
  Raft: {
    SnapshotInterval: 10_000,
    KeepOldSnapshots: 0,
    LogEntriesForSlowFollowers: 500,
    ElectionTick: 5,
    HeartbeatTick: 1,
  },
  Dispatcher: { HeartbeatPeriod: 5e9 },
  CAConfig: { NodeCertExpiry: 90 * 24 * 3600 * 1e9 },
  TaskDefaults: {},
  EncryptionConfig: { AutoLockManagers: false },
}

/** Builds the body of the cluster object. */
export function newCluster(
  { settings, root }: NewCluster,
  ca: ClusterSecrets,
  atMs: number,
): Cluster {
  const cluster: Cluster = {
    Spec: defaultClusterSpec,
    ...settings,
    CreatedAt: formatRfc3339(atMs),
    Secrets: {
      CaKeyPem: ca.caKeyPem,
      JoinSecrets: { Manager: ca.joinSecrets.manager, Worker: ca.joinSecrets.worker },
      GossipKeys: ca.gossipKeys,
      GossipKeysAtMs: atMs,
    },
    CaCertificatePem: ca.caCertificatePem,
    ...(root && root.signerPem !== root.rootPem && { CaIntermediatePem: root.signerPem }),
  }
  return ca.unlockKey === undefined ? cluster : withUnlockKey(cluster, ca.unlockKey)
}

function admit(joiner: JoiningNode, catalog?: CatalogReader): Change[] {
  const plain = newNode(joiner)
  const id = plain.Description.Hostname.toLowerCase()
  const Labels = catalog && presetLabelsOf(catalog, id)
  const node = Labels ? { ...plain, Spec: { ...plain.Spec, Labels } } : plain
  const object = newObject('node', joiner.node, node, nodeClaims(node))
  const create: Change = { kind: 'create', object }
  // A preset is used once, so that it cannot label a later machine of the same name.
  const use = deleteChange(nodePresetKind, id, null)
  return Labels ? [create, use] : [create]
}

/** Makes the survivor the only manager. Entries that the others committed without it are lost. */
function forceNewCluster(
  catalog: CatalogReader,
  { node: survivor, raftId }: { readonly node: NodeId; readonly raftId: number },
): Change[] {
  const roles = catalog.list('node').flatMap((object): Change[] => {
    const node = typedBody('node', object)
    const body = object.id === survivor ? asSurvivor(node, raftId) : asDemoted(node)
    if (body === null) return []
    const changed = newObject('node', object.id, withNewSpec(body), nodeClaims(body))
    return [{ kind: 'update', object: changed, ifVersion: null }]
  })
  return [...roles, ...catalog.list('volume').flatMap(markVolume)]
}

/**
 * Marks a volume's home as possibly outdated after a forced recovery, and drops its transfer. To
 * repeat a transfer that has ended would replace the newer data at its destination.
 */
function markVolume(object: StoredObject): Change[] {
  const { Transfer, ...volume } = typedBody('volume', object)
  if (volume.Home === null && Transfer === undefined) return []
  const isInPlace = Transfer?.To === volume.Home
  const Destination = Transfer === undefined ? volume.ForcedRecovery?.Destination : Transfer.To
  const body = toJson({
    ...volume,
    // The home may have replaced only some volumes of its task. It does not fill them again.
    ...(isInPlace && Transfer.Phase === 'installing' && { Transfer }),
    ForcedRecovery: { Epoch: volume.Epoch, ...(Destination && !isInPlace && { Destination }) },
  })
  const { kind, id, claims } = object
  return [{ kind: 'update', object: { kind, id, claims, body }, ifVersion: null }]
}

const asSurvivor = (node: Node, raftId: number): Node => ({
  ...node,
  Spec: { ...node.Spec, Role: 'manager' },
  Mesh: { ...node.Mesh, RaftId: raftId },
})

/**
 * Turns a lost manager into a worker that is down. Returns null for a worker, which needs no
 * change.
 */
function asDemoted(node: Node): Node | null {
  if (node.Spec.Role !== 'manager') return null
  const { ManagerStatus: _, ...others } = node
  const Message = 'demoted when the cluster was recovered without it'
  return {
    ...others,
    Spec: { ...node.Spec, Role: 'worker' },
    Status: { ...node.Status, State: 'down', Message },
  }
}

/**
 * Builds the catalog body of a joining node. The state is `unknown` until the leader sees the node
 * in the membership.
 */
function newNode(joiner: JoiningNode): Node {
  return {
    Spec: { Labels: {}, Role: joiner.role, Availability: joiner.availability },
    Description: sanitizeDescription(joiner),
    Status: { State: 'unknown', Addr: parseHostPort(joiner.controlAddress)?.host ?? '' },
    ...(joiner.role === 'manager' && { ManagerStatus: { Addr: joiner.controlAddress } }),
    Mesh: {
      PeerId: joiner.peerId,
      RaftId: joiner.raftId,
      KeyDigest: joiner.keyDigest,
      KeyType: joiner.keyType,
      GossipAddress: joiner.gossipAddress,
      ControlAddress: joiner.controlAddress,
      DataPathAddress: joiner.dataPathAddress,
      ...(joiner.isOutboundOnly === true && { OutboundOnly: true }),
    },
  }
}

/**
 * Lists the addresses of all nodes. Cached, because it is called on every catalog change, and few
 * changes affect nodes.
 */
const listMembers = memoize((nodes: readonly StoredObject[]): readonly MemberAddress[] =>
  nodes.map((node) => memberAddress(nodeView(node))),
)

function memberAddress(node: NodeView): MemberAddress {
  return {
    node: node.id,
    name: node.name,
    role: node.role,
    peerId: node.mesh.PeerId,
    gossipAddress: node.mesh.GossipAddress,
    controlAddress: node.mesh.ControlAddress,
    dataPathAddress: node.mesh.DataPathAddress,
    ...(node.mesh.SecondaryHost && { secondaryHost: node.mesh.SecondaryHost }),
    raftId: node.mesh.RaftId,
    keyDigest: node.mesh.KeyDigest,
    ...(node.mesh.OutboundOnly && { isOutboundOnly: true }),
  }
}
