// The versions of meshd on a cluster's nodes, and the changes that they rule out.

import type { NodeRole } from '#mesh/base/ids.ts'
import type { JsonObject } from '#mesh/base/json.ts'
import { isOlderRelease, isTooFarApart, skewRule } from '#mesh/base/version-skew.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { typedBody } from '../catalog-object.ts'
import type { Node } from '../docker.ts'
import { clientAuthOptionsOf, storedEdgeSettings } from './edge.ts'

/** The version of meshd that a node reported last. */
export const meshVersionOf = ({ Description }: Node): string => Description.MeshVersion ?? 'unknown'

const nodeBodies = (catalog: CatalogReader): Node[] =>
  catalog.list('node').map((object) => typedBody('node', object))

const describeVersion = (node: Node): string =>
  `${node.Description.Hostname} runs ${meshVersionOf(node)}`

/** Names the nodes of an earlier release than `version`, with their versions. `role` narrows them. */
export const nodesOlderThan = (
  catalog: CatalogReader,
  version: string,
  role?: NodeRole,
): string[] =>
  nodeBodies(catalog)
    .filter(({ Spec }) => role === undefined || Spec.Role === role)
    .filter((node) => isOlderRelease(meshVersionOf(node), version))
    .map(describeVersion)

/**
 * Returns why a node of `version` cannot be a manager, or null. Once every manager runs a newer
 * release, the catalog may hold objects that the node would mishandle as the leader.
 */
export function explainManagerTooOld(catalog: CatalogReader, version: string): string | null {
  const managers = nodeBodies(catalog).filter(({ Spec }) => Spec.Role === 'manager')
  const [first] = managers
  if (first === undefined || !managers.every((it) => isOlderRelease(version, meshVersionOf(it)))) {
    return null
  }
  return `the node runs meshd ${version}, and every manager a newer version (${describeVersion(first)})`
}

/** The first release with detours. Delete the checks that use it in 0.9. */
const detoursSince = '0.7'

/** Returns why detours would not work between a joining node and all others, or null. */
export function explainMissingDetours(
  catalog: CatalogReader,
  { MeshVersion: version }: JsonObject,
): string | null {
  const isOld = typeof version === 'string' && isOlderRelease(version, detoursSince)
  const older = isOld ? 'the node runs an earlier one' : nodesOlderThan(catalog, detoursSince)[0]
  return older === undefined
    ? null
    : `a worker without open ports needs meshd ${detoursSince} on every node, but ${older}`
}

/** The first release with client certificates. Delete the checks that use it in 0.9. */
export const clientAuthSince = '0.7'

/**
 * Whether a node would serve requests without the client certificates that TLS options ask for. Version
 * 0.6 closes the routes that name options, but serves the other routes of their hosts, and ignores `default`.
 */
export function ignoresClientAuth(catalog: CatalogReader, nodeId: string): boolean {
  const node = catalog.get('node', nodeId)
  return (
    node !== undefined &&
    isOlderRelease(meshVersionOf(typedBody('node', node)), clientAuthSince) &&
    clientAuthOptionsOf(storedEdgeSettings(catalog)).length > 0
  )
}

/** Names the nodes that cannot check the client certificates of the edge, with their versions. */
export const nodesIgnoringClientAuth = (catalog: CatalogReader, role: NodeRole): string[] =>
  clientAuthOptionsOf(storedEdgeSettings(catalog)).length > 0
    ? nodesOlderThan(catalog, clientAuthSince, role)
    : []

/** Returns why the version of a joining node does not fit the nodes that are up, or null. */
export function explainJoinSkew(
  catalog: CatalogReader,
  role: NodeRole,
  { MeshVersion: version }: JsonObject,
): string | null {
  if (typeof version !== 'string' || version.length > 64) return null
  const distant = nodeBodies(catalog).find(
    (node) => node.Status.State !== 'down' && isTooFarApart(version, meshVersionOf(node)),
  )
  if (distant !== undefined) {
    return `the node runs meshd ${version}, but ${describeVersion(distant)}; ${skewRule}`
  }
  const outboundOnly = nodeBodies(catalog).find(({ Mesh }) => Mesh.OutboundOnly)
  if (outboundOnly !== undefined && isOlderRelease(version, detoursSince)) {
    return `the node runs meshd ${version}, which cannot reach the outbound-only node ${outboundOnly.Description.Hostname}; upgrade it first`
  }
  if (
    isOlderRelease(version, clientAuthSince) &&
    clientAuthOptionsOf(storedEdgeSettings(catalog)).length > 0
  ) {
    return `the node runs meshd ${version}, which cannot check the edge's client certificates; upgrade it first`
  }
  const tooOld = role === 'manager' ? explainManagerTooOld(catalog, version) : null
  return tooOld && `${tooOld}; upgrade it, or join it as a worker`
}
