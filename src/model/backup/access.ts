// The `backup-access` kind: what a node needs to open the repository of one volume. The leader keeps
// these objects current. A worker holds only those that name it, and only in memory. The repository
// of the cluster's state has no such object: managers derive its password from the target.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody, typedBody } from '../catalog-object.ts'

/** The kind of the catalog objects. The id is that of the repository. */
export const accessKind = 'backup-access'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [accessKind]: {
      /** The volume's home, and the node that restores from the repository, if there is one. */
      readonly Nodes: readonly NodeId[]
      /** The node of a `node:` target receives this object without `Access`. */
      readonly Access?: RepositoryAccess
    }
  }
}

/** Everything that restic needs to open one repository. */
export interface RepositoryAccess {
  /** The address of the target. */
  readonly Address: string
  /** Only for a `node:` target. */
  readonly StoreNode?: NodeId
  /** Only for an SFTP target. */
  readonly HostKeys?: string
  /** The name of the repository. */
  readonly Repository: string
  /** The repository's own password. */
  readonly Password: string
  /** The data of the target's secret, in Base64. */
  readonly Credentials?: string
}

/** Returns what opens the repository with this id, if `node` has been granted it. */
export function grantedAccess(
  catalog: CatalogReader,
  id: string,
  node: NodeId,
): RepositoryAccess | undefined {
  const body = getBody(catalog, accessKind, id)
  return body?.Nodes.includes(node) === true ? body.Access : undefined
}

/** Whether `node` may use a repository of this name. The node of a `node:` target asks this. */
export const mayUseRepository = (catalog: CatalogReader, name: string, node: NodeId): boolean =>
  catalog
    .list(accessKind)
    .some((it) => it.id.endsWith(`/${name}`) && typedBody(accessKind, it).Nodes.includes(node))
