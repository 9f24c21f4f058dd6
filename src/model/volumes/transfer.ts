// The state of a move, a restore or a failover. The leader advances it in the catalog, and the
// destination reports its work by gossip. Field names are stored, or sent to other nodes.
import type { NodeId } from '#mesh/base/ids.ts'
import type { Remedy } from '../remedies.ts'
import { jsonEqual } from '../json-equal.ts'

/**
 * A transfer's source that is a folder in the directory of the volume `Name` on a node. Nothing
 * writes to it.
 */
export interface CopyOnNode {
  readonly Kind: 'copy'
  readonly Node: NodeId
  readonly Name: string
  /** `_data`, a folder that was set aside, or `restore-point/ID`. */
  readonly Folder: string
}

/** Where the data comes from. Only the volumes of a restore can have sources of different kinds. */
export type TransferSource =
  /** The volume's home. */
  | { readonly Kind: 'node' }
  | CopyOnNode
  /** The volume had no data at the time to which the others of its task return. */
  | { readonly Kind: 'empty' }
  | {
      readonly Kind: 'backup'
      /** The id of the backup target. */
      readonly Target: string
      readonly Repository: string
      /** The id of restic's snapshot. */
      readonly Snapshot: string
      /** When the backup was taken. RFC 3339. */
      readonly TakenAt: string
    }

/** What a manager knows of a backup, so that the destination need not ask restic. */
export interface BackupContents {
  readonly Bytes: number
  /** `UID.GID` of the `userns-remap` under which it was taken; empty without that. */
  readonly IdRange: string
}

/** Why a volume is transferred. Only a `failover` continues while the home is down. */
export type TransferCause = 'move' | 'drain' | 'restore' | 'failover'

/**
 * How far the transfer of a volume has come.
 *
 * - `copying`: the destination fills `incoming` while the tasks run.
 * - `stopping`: the tasks stop. From a node, the destination then copies the rest and installs it.
 * - `installing`: only in a restore. The tasks have ended, and the destination replaces `_data`.
 *
 * One write then changes the home, raises the epoch and removes the transfer. After an
 * interruption, a new attempt begins with `copying`.
 */
export type TransferPhase = 'copying' | 'stopping' | 'installing'

/** What a repeated attempt of a transfer knows of the earlier attempts. */
export interface Resumption {
  /** The id of the first attempt, by which operators know the transfer. */
  readonly FirstId: string
  /** When this attempt began. RFC 3339. */
  readonly StartedAt: string
  /** The most bytes that an earlier attempt has reported as copied. */
  readonly CopiedBytes: number
  /** The attempts in a row that have not copied more. */
  readonly Failures: number
  /** The attempts that were interrupted after they had stopped the tasks. */
  readonly Holds: number
}

/** A transfer in progress. All volumes that move together have an equal one, apart from `Source`, `Contents` and `Device`. */
export interface Transfer {
  /**
   * The id of this attempt. Each attempt has its own, so that no node or leader takes a late report
   * of an earlier attempt for current.
   */
  readonly Id: string
  /** What is known of the earlier attempts. Absent in the first attempt. */
  readonly Resumed?: Resumption
  /** Since when the transfer waits for a node. RFC 3339. */
  readonly WaitingAt?: string
  readonly Source: TransferSource
  /** Of a source that is a backup, if they are known. */
  readonly Contents?: BackupContents
  /** The directory that a spec names for this volume. The destination takes a path from nothing else. */
  readonly Device?: string
  readonly To: NodeId
  readonly Cause: TransferCause
  readonly Phase: TransferPhase
  /** When the transfer began. RFC 3339. */
  readonly StartedAt: string
  /** When the phase `stopping` began. RFC 3339. */
  readonly HeldAt?: string
  /** The images of the services, which the destination pulls first. No other worker receives them. */
  readonly Images?: readonly { readonly Image: string; readonly RegistryAuth?: string }[]
  /** The destination refuses volumes that together use this many bytes or more. */
  readonly MaxBytes?: number
}

/** The id that all attempts of a transfer share. */
export const firstIdOf = ({ Id, Resumed }: Transfer): string => Resumed?.FirstId ?? Id

/** How the latest transfer of a volume ended. */
export interface TransferOutcome extends Pick<Transfer, 'Id' | 'To' | 'Cause'> {
  /** The id of the first attempt, if there were several. */
  readonly FirstId?: string
  /** When the transfer ended. RFC 3339. */
  readonly EndedAt: string
  /** Why the transfer failed. Absent if it succeeded. */
  readonly Error?: string
  readonly Remedy?: Remedy
}

/** A replica with its own volume that is away, so that a drain stops no other replica of its service. */
export interface AwaitedMember {
  /** The name of its service. */
  readonly Service: string
  readonly Slot: number
}

/** Returns the name that `service ps` shows for a replica, such as `db.2`. */
export const replicaName = ({ Service, Slot }: AwaitedMember): string => `${Service}.${Slot}`

/** Why a volume is still on its drained home. It is removed when the drain ends. */
export interface DrainState {
  readonly Reason: string
  /** The volume's task keeps running until this replica is back. */
  readonly WaitsFor?: AwaitedMember
  /** The destinations at which a move has failed since the last retry. */
  readonly Tried?: readonly NodeId[]
  readonly Failures?: number
  /** When the destinations of `Tried` get another attempt. RFC 3339. */
  readonly RetryAt?: string
  /** The size limit under which the moves have failed. A new limit ends the wait for the retry. */
  readonly MaxBytes?: number
}

/** A volume's part in the restore of a stack. It keeps the tasks stopped until the leader removes it. */
interface StackRestore {
  readonly Stack: string
  /** The data that was chosen, with which a repeated command continues. */
  readonly Source: TransferSource
  /** The volume has that data, or other data that an operator has chosen for it since. */
  readonly IsDone: boolean
  /** The volume has such other data. The tasks may start on it, but a repeated command replaces it. */
  readonly HasOtherData?: boolean
  /** It was done once since the tasks stopped. Unlike `IsDone`, this outlasts the choice of another time. */
  readonly HasChanged: boolean
}

/** Returns the fields which record that a volume has the data of `source`, if a stack's restore holds it. */
export function markRestored(
  { StackRestore }: TransferFields,
  source: TransferSource,
): TransferFields {
  if (StackRestore === undefined) return {}
  const HasOtherData = !jsonEqual(source, StackRestore.Source)
  return { StackRestore: { ...StackRestore, IsDone: true, HasOtherData, HasChanged: true } }
}

/** The fields of a volume that transfers write. */
export interface TransferFields {
  readonly Transfer?: Transfer
  readonly LastTransfer?: TransferOutcome
  readonly StackRestore?: StackRestore
  readonly Drain?: DrainState
  /** By node id: the epoch of a copy that a move or a restore has left there. The node keeps it for a week. */
  readonly OldCopies?: Readonly<Record<string, number>>
}
