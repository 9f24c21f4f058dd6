// The versions of meshd on a cluster's nodes, and the changes that they rule out.

import type { NodeRole } from '#mesh/base/ids.ts'
import type { JsonObject } from '#mesh/base/json.ts'
import { isOlderRelease, isTooFarApart, skewRule } from '#mesh/base/version-skew.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { typedBody } from '../catalog-object.ts'
import type { Node } from '../docker.ts'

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
  const tooOld = role === 'manager' ? explainManagerTooOld(catalog, version) : null
  return tooOld && `${tooOld}; upgrade it, or join it as a worker`
}

/** The only type of key that meshd 1.1 generated. Such keys stay in use. */
export const oldKeyType = 'P-256'

const keyTypeOfNode = ({ Mesh }: Node): string => Mesh.KeyType ?? oldKeyType

/** Returns the host names of the nodes whose TLS key has this type. */
export const nodesWithKeyType = (catalog: CatalogReader, keyType: string): string[] =>
  nodeBodies(catalog)
    .filter((node) => keyTypeOfNode(node) === keyType)
    .map(({ Description }) => Description.Hostname)
