// The `node` kind: its view, its claims, and the description of a joining node.
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { dialAddressOf, type NodeFamilies } from '#mesh/base/address-family.ts'
import { isJsonObject, type Json, type JsonObject } from '#mesh/base/json.ts'
import type { JoiningNode } from '#mesh/catalog/policy.ts'
import type {
  ObjectVersion,
  CatalogIndex,
  CatalogReader,
  StoredObject,
} from '#mesh/catalog/types.ts'
import { memoize, typedBody } from './catalog-object.ts'
import type { Node, NodeDescription } from './docker.ts'
import type { Platform, ResourceAmounts } from './task-spec.ts'

/** A node of the catalog, with defaults filled in. */
export interface NodeView extends ObjectVersion {
  readonly id: NodeId
  /** The name that an operator set, or else the hostname. */
  readonly name: string
  readonly hostname: string
  readonly role: 'manager' | 'worker'
  readonly availability: 'active' | 'pause' | 'drain'
  readonly labels: Readonly<Record<string, string>>
  readonly engineLabels: Readonly<Record<string, string>>
  readonly platform: Platform
  readonly resources: ResourceAmounts
  readonly runtime: 'docker' | 'process'
  readonly state: Node['Status']['State']
  readonly message: string
  /** The address of the host, without a port. */
  readonly address: string
  readonly mesh: Node['Mesh']
  readonly body: Node
}

/** The fields of a node that a placement constraint can name. */
export type NodeAttributes = Pick<
  NodeView,
  'id' | 'hostname' | 'role' | 'labels' | 'engineLabels' | 'platform' | 'address'
>

/** Returns the attributes of a stored node, or of a node from the API. */
export const nodeAttributesOf = (
  id: string,
  { Spec, Description, Status }: Pick<Node, 'Spec' | 'Description' | 'Status'>,
): NodeAttributes => ({
  id: nodeId(id),
  hostname: Description.Hostname,
  role: Spec.Role,
  labels: Spec.Labels ?? {},
  engineLabels: Description.Engine?.Labels ?? {},
  platform: { os: Description.Platform.OS, architecture: Description.Platform.Architecture },
  address: Status.Addr,
})

/** Returns the cached view of a node. It also accepts the reduced body of a worker's projection. */
export const nodeView: (object: StoredObject) => NodeView = memoize(buildNodeView)

function buildNodeView(object: StoredObject): NodeView {
  const body = typedBody('node', object)
  const { Spec: spec, Description: description, Status: status } = body
  return {
    ...nodeAttributesOf(object.id, body),
    version: object.version,
    createdAtMs: object.createdAtMs,
    updatedAtMs: object.updatedAtMs,
    name: spec.Name || description.Hostname,
    availability: spec.Availability,
    resources: {
      nanoCpus: description.Resources?.NanoCPUs ?? 0,
      memoryBytes: description.Resources?.MemoryBytes ?? 0,
    },
    runtime: description.Runtime,
    state: status.State,
    message: status.Message ?? '',
    mesh: body.Mesh,
    body,
  }
}

/** Lists all nodes in order of creation. */
export const nodesOf = (catalog: CatalogReader): NodeView[] => catalog.list('node').map(nodeView)

const nodesByRole: CatalogIndex = {
  kind: 'node',
  keyOf: (object) => typedBody('node', object).Spec.Role,
}

/** Lists the managers in order of creation. */
export const managersOf = (catalog: CatalogReader): NodeView[] =>
  catalog.lookup(nodesByRole, 'manager').map(nodeView)

/**
 * Returns the catalog claims of a node: only its Raft id, which must be unique. Swarm allows
 * duplicate node names.
 */
export const nodeClaims = (node: Node): string[] => [`raft/${node.Mesh.RaftId}`]

/** Looks up a node by its full id. Returns undefined if the node was removed or never joined. */
export function nodeById(catalog: CatalogReader, id: string): NodeView | undefined {
  const object = catalog.get('node', id)
  return object && nodeView(object)
}

/**
 * Builds a well-formed description from a join request. Any holder of a join token can send
 * arbitrary JSON, and the scheduler and API clients must be able to read the result. The node's
 * agent reports the full description later.
 */
export function sanitizeDescription({ name, description }: JoiningNode): NodeDescription {
  const { Platform, Resources, Engine, Runtime, MeshVersion } = description
  const platform = asObject(Platform)
  const resources = asObject(Resources)
  const engine = asObject(Engine)
  return {
    // Admission has validated `name`, so the description's own hostname is ignored.
    Hostname: name,
    Platform: {
      Architecture: asString(platform['Architecture']),
      OS: asString(platform['OS']),
    },
    Resources: {
      NanoCPUs: asAmount(resources['NanoCPUs']),
      MemoryBytes: asAmount(resources['MemoryBytes']),
    },
    Engine: {
      EngineVersion: asString(engine['EngineVersion']),
      Labels: asLabels(asObject(engine['Labels'])),
    },
    Runtime: Runtime === 'process' ? 'process' : 'docker',
    ...(typeof MeshVersion === 'string' && { MeshVersion }),
  }
}

const asObject = (value: Json | undefined): JsonObject => (isJsonObject(value) ? value : {})

const asString = (value: Json | undefined): string => (typeof value === 'string' ? value : '')

const asAmount = (value: Json | undefined): number =>
  typeof value === 'number' && value >= 0 && value <= Number.MAX_SAFE_INTEGER ? value : 0

const asLabels = (fields: JsonObject): Record<string, string> =>
  Object.fromEntries(
    Object.entries(fields).flatMap(([key, value]) =>
      typeof value === 'string' ? [[key, value]] : [],
    ),
  )

/** Returns the addresses of a node that tell whether it has IPv4, IPv6 or both. */
export const familiesOf = ({ mesh }: NodeView): NodeFamilies => ({
  gossipAddress: mesh.GossipAddress,
  secondaryHost: mesh.SecondaryHost,
})

/** Returns where `self` dials an advertised `host:port` of `peer`. See `dialAddressOf`. */
export const addressFrom = (self: NodeView | undefined, peer: NodeView, address: string): string =>
  dialAddressOf(address, familiesOf(peer), self && familiesOf(self))
