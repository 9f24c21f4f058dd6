// The `backup-target` kind: where backups go. Only managers have these objects.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody, typedBody } from '../catalog-object.ts'

/** The catalog kind of backup targets. The id is the target's name. */
export const targetKind = 'backup-target'

declare module '../catalog-object.ts' {
  interface BodyByKind {
    readonly [targetKind]: BackupTarget
  }
}

/** A place that holds one restic repository for each kept volume, and one for the cluster's state. */
export interface BackupTarget {
  readonly Name: string
  /**
   * Where the backups go, as the operator wrote it: `s3:HOST/BUCKET`, `sftp:USER@HOST:PATH` or
   * `node:NAME`.
   */
  readonly Address: string
  /** The node that a `node:` address names. It may have been removed. */
  readonly StoreNode?: NodeId
  /** When the leader found that `StoreNode` was removed, and that no other node has its name. */
  readonly StoreRemovedAtMs?: number
  /** The last few nodes that earlier addresses named, the latest first. They may have the backups that are missing. */
  readonly FormerStoreNodes?: readonly NodeId[]
  /** The name of the secret with the credentials. Its current version is used. */
  readonly Secret?: string
  /** The keys that an SFTP server had when the target was added, as lines of `known_hosts`. */
  readonly HostKeys?: string
  /** The password from which that of each repository is derived. It never leaves the managers. */
  readonly Password: string
  /** An operator has given the password. */
  readonly IsPasswordGiven?: true
  /**
   * The target serves only restores. No run starts, because the cluster that this cluster is a copy
   * of may still use the target.
   */
  readonly IsReadOnly?: true
  /** When backups are taken by default: a cron expression, as for `mesh.job.schedule`. */
  readonly Schedule: string
  /** The time zone of `Schedule`: an IANA name such as `Europe/Berlin`. */
  readonly TimeZone: string
}

/** Whether meshd has generated a target's password. Before 1.4 that was not noted, so its form counts too. */
export const hasGeneratedPassword = ({ Password, IsPasswordGiven }: BackupTarget): boolean =>
  !IsPasswordGiven && /^[\da-f]{8}(?:-[\da-f]{8}){4}$/.test(Password)

/** Lists the targets in the order in which they were added. */
export const backupTargetsOf = (catalog: CatalogReader): BackupTarget[] =>
  catalog.list(targetKind).map((object) => typedBody(targetKind, object))

/** Looks up a target by its exact name. */
export const backupTargetByName = (
  catalog: CatalogReader,
  name: string,
): BackupTarget | undefined => getBody(catalog, targetKind, name)
