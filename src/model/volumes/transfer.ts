// The state of a move, a restore or a failover. The leader advances it in the catalog, and the
// destination reports its work by gossip. Field names are stored, or sent to other nodes.
import type { NodeId } from '#mesh/base/ids.ts'

/** Where the data comes from. */
export type TransferSource =
  /** The volume's home. */
  | { readonly Kind: 'node' }
  | {
      readonly Kind: 'backup'
      /** The id of the backup target. */
      readonly Target: string
      readonly Repository: string
      /** The id of restic's snapshot. */
      readonly Snapshot: string
      /** RFC 3339. */
      readonly TakenAt: string
    }

/** Only a `failover` continues while the home is down. */
export type TransferCause = 'move' | 'drain' | 'restore' | 'failover'

/**
 * - `copying`: the destination fills `incoming` while the tasks run.
 * - `stopping`: the tasks stop. From a node, the destination then copies the rest and installs it.
 * - `installing`: only from a backup. The tasks have ended, and the destination replaces `_data`.
 *
 * One write then changes the home, raises the epoch and removes the transfer.
 */
export type TransferPhase = 'copying' | 'stopping' | 'installing'

/** A transfer in progress. All volumes that move together have an equal one, apart from `Source`. */
export interface Transfer {
  readonly Id: string
  readonly Source: TransferSource
  readonly To: NodeId
  readonly Cause: TransferCause
  readonly Phase: TransferPhase
  /** RFC 3339. */
  readonly StartedAt: string
  /** The destination refuses volumes that together use this many bytes or more. */
  readonly MaxBytes?: number
}

/** How the latest transfer of a volume ended. */
export interface TransferOutcome extends Pick<Transfer, 'Id' | 'To' | 'Cause'> {
  /** RFC 3339. */
  readonly EndedAt: string
  /** Absent if it succeeded. */
  readonly Error?: string
  /** The destinations at which the current drain has failed. */
  readonly Tried?: readonly NodeId[]
}

/** The fields of a volume that transfers write. */
export interface TransferFields {
  readonly Transfer?: Transfer
  readonly LastTransfer?: TransferOutcome
  /** By node id: the epoch of a copy that a move has left there. The node keeps it for a week. */
  readonly OldCopies?: Readonly<Record<string, number>>
}

/** The steps of the destination, in their order. */
export const transferStages = ['preparing', 'copying', 'copied', 'installed', 'failed'] as const

/** The value of the gossiped record `transfer/<transfer id>`. Only that of `To` counts. */
export interface TransferRecord {
  readonly stage: (typeof transferStages)[number]
  readonly copiedBytes: number
  /** 0 until it is known. */
  readonly totalBytes: number
  /** Why it failed, or why a step is being repeated. */
  readonly error: string
  /** The failure does not depend on the destination, so a drain tries no other. */
  readonly isSourceFault?: boolean
}
