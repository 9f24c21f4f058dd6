// What operators see of transfers: in the response of `GET /mesh/volumes`, and in `node ls`.
import type { NodeId } from '#mesh/base/ids.ts'
import { showNodeError } from '../node-errors.ts'
import type { Remedy } from '../remedies.ts'
import { humanBytes } from '../formats/units.ts'
import { nodeById } from '../node.ts'
import type { ClusterView, Observed, TransferRecord } from '../observed.ts'
import { stackRestoreState } from './stack-restore.ts'
import { transfersOf } from './transfer-groups.ts'
import { firstIdOf, type Transfer, type TransferCause } from './transfer.ts'
import type { VolumeView } from './volume.ts'

/** A transfer in progress. */
export interface TransferProgress {
  readonly ID: string
  readonly Cause: TransferCause
  /** The name of the destination. */
  readonly To: string
  readonly StartedAt: string
  /** When its tasks began to stop. */
  readonly HeldAt: string | undefined
  /** The current step in words, such as `copying` or `stopping the tasks`. */
  readonly Step: string
  /**
   * The bytes that have been copied, of all volumes of the transfer together. `TotalBytes` is 0
   * until it is known.
   */
  readonly CopiedBytes: number
  readonly TotalBytes: number
  /** The whole state in one phrase: `moving to n3: copying, 45 % of 1.2GiB`. */
  readonly Summary: string
}

/** The fields of a volume's report that concern transfers. */
export interface TransferReport {
  readonly Transfer?: TransferProgress
  /** The latest transfer that has ended. `Error` is absent if it succeeded. */
  readonly LastTransfer?: Pick<TransferProgress, 'ID' | 'Cause' | 'To'> & {
    readonly EndedAt: string
    readonly Error: string | undefined
    readonly Remedy?: Remedy
  }
  /** The restore of a stack that keeps the volume's tasks stopped. */
  readonly StackRestore?: {
    readonly Stack: string
    /** This volume is restored. */
    readonly IsDone: boolean
    /** The restore has failed for some volumes of the stack, and waits for an operator. */
    readonly IsIncomplete: boolean
  }
  /** Why the volume is still on its drained home. */
  readonly NotMoved?: string
}

/** The step of a transfer that its destination has not begun. */
export const waitingStep = 'waiting for the destination'

/** What the destination reports about a transfer, if anything. */
export const transferRecordOf = (
  observed: Observed,
  { Id, To }: Transfer,
): TransferRecord | undefined => observed.transfers?.get(To)?.get(Id)

const nameOf = ({ catalog }: ClusterView, id: NodeId): string => nodeById(catalog, id)?.name ?? id

export function reportTransfers(view: ClusterView, { body, home }: VolumeView): TransferReport {
  const { Transfer: transfer, LastTransfer: last, Drain: drain, StackRestore: hold } = body
  return {
    ...(transfer && { Transfer: progressOf(view, transfer, home) }),
    ...(last && {
      LastTransfer: {
        ID: last.FirstId ?? last.Id,
        Cause: last.Cause,
        To: nameOf(view, last.To),
        EndedAt: last.EndedAt,
        Error: last.Error,
        ...(last.Remedy && { Remedy: last.Remedy }),
      },
    }),
    ...(hold && {
      StackRestore: {
        Stack: hold.Stack,
        IsDone: hold.IsDone,
        IsIncomplete: stackRestoreState(view.catalog, hold.Stack) === 'incomplete',
      },
    }),
    ...(drain && !transfer && { NotMoved: drain.Reason }),
  }
}

function progressOf(view: ClusterView, transfer: Transfer, home: NodeId | null): TransferProgress {
  const { Cause, StartedAt, HeldAt, Source } = transfer
  const ID = firstIdOf(transfer)
  const record = transferRecordOf(view.observed, transfer)
  const { copiedBytes: CopiedBytes = 0, totalBytes: TotalBytes = 0, error = '' } = record ?? {}
  const To = nameOf(view, transfer.To)
  const down = [transfer.To, Cause === 'failover' ? null : home].find(
    (id) => id !== null && nodeById(view.catalog, id)?.state === 'down',
  )
  const Step = down ? `waiting for ${nameOf(view, down)}, which is down` : stepOf(transfer, record)
  const percent = Math.min(100, Math.floor((100 * CopiedBytes) / TotalBytes))
  const amount =
    Step === 'copying' && TotalBytes > 0 ? `, ${percent} % of ${humanBytes(TotalBytes)}` : ''
  const what = Source.Kind === 'node' ? `moving to ${To}` : `restoring on ${To}`
  const Summary = `${what}: ${Step}${amount}${error === '' ? '' : ` (${showNodeError(error, record?.remedy)})`}`
  return { ID, Cause, To, StartedAt, HeldAt, Step, CopiedBytes, TotalBytes, Summary }
}

function stepOf({ Phase, Source }: Transfer, record: TransferRecord | undefined): string {
  if (Phase === 'installing') return 'replacing the data'
  if (Phase === 'stopping') {
    return Source.Kind === 'node' ? 'stopping the tasks and copying the rest' : 'stopping the tasks'
  }
  if (record === undefined) return waitingStep
  if (record.isInterrupted === true) return 'waiting to try again'
  return record.stage === 'preparing' ? 'preparing' : 'copying'
}

/** Describes the moves away from a node, or returns null if there are none. */
export function describeMovesFrom(view: ClusterView, node: string): string | null {
  const moves = transfersOf(view.catalog).filter(
    ({ transfer, volumes }) => transfer.Source.Kind === 'node' && volumes[0]?.home === node,
  )
  const [first] = moves
  if (first === undefined) return null
  const others = moves.flatMap(({ volumes }) => volumes).length - 1
  const name = `volume ${first.volumes[0]?.name}${others > 0 ? ` (and ${others} more)` : ''}`
  return `${name} is ${progressOf(view, first.transfer, first.volumes[0]?.home ?? null).Summary}`
}

/** The error of a move that an operator has ended. */
export const cancelledError = 'it was cancelled'

/** The response of `POST /mesh/volumes/{reference}/move`. */
export interface MoveStarted {
  /** The id of the transfer. Empty if the volume is already on that node. */
  readonly ID: string
  /** The names of all volumes that move together. */
  readonly Volumes: readonly string[]
}
