// The `backup-access` kind: the password of one folder of a volume's repository. The leader keeps these
// objects current. A worker holds only those that name it, and only in memory. It never gets a target's
// credentials. Managers need no such object, because they derive every password from the target.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '../catalog-object.ts'
import { repositoryId } from './repository.ts'

/**
 * The catalog kind that grants nodes the password of one backup folder. The id is the
 * `repositoryId` of the target and the folder.
 */
export const accessKind = 'backup-access'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [accessKind]: {
      /**
       * The nodes that get the password: the volume's home, and any node that restores from the
       * folder.
       */
      readonly Nodes: readonly NodeId[]
      readonly Password: string
    }
  }
}

/** Everything that a manager needs to open one restic repository. */
export interface RepositoryAccess {
  /** The address of the target. */
  readonly Address: string
  /** The node that stores the backups. Only for a `node:` target. */
  readonly StoreNode?: NodeId
  /** The server's SSH keys, as lines of `known_hosts`. Only for an SFTP target. */
  readonly HostKeys?: string
  /** Nothing may be written, not even a repaired index. */
  readonly IsReadOnly?: true
  /** The folder on the target. */
  readonly Repository: string
  /** The folder's own password. */
  readonly Password: string
  /** The password comes from one that meshd has generated, so it needs no slow key. */
  readonly IsPasswordRandom?: true
  /** The data of the target's secret, in Base64. */
  readonly Credentials?: string
}

/** Returns the password of a folder, if `node` has been granted it. */
export function grantedPassword(
  catalog: CatalogReader,
  target: string,
  folder: string,
  node: NodeId,
): string | undefined {
  const body = getBody(catalog, accessKind, repositoryId(target, folder))
  return body?.Nodes.includes(node) === true ? body.Password : undefined
}
