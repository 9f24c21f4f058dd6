// Reads the state of a lost cluster from a backup target.
import { causeOf, describeFault, isFault, quote } from '#mesh/base/mesh-error.ts'
import type { RepositoryAccess } from '#model/backup/access.ts'
import { parseTargetAddress } from '#model/backup/address.ts'
import { stateRepositoryName, type Backup } from '#model/backup/repository.ts'
import { unlistedBackups } from '#model/backup/retention.ts'
import type { BackupTarget } from '#model/backup/target.ts'
import type { ClusterView } from '#model/observed.ts'
import type { RecoveryRequest } from '#model/responses/recovery.ts'
import { repositoryPassword, scanHostKeys } from '#node/backup/repository.ts'
import { outageAsInterruption } from '#node/backup/restic-errors.ts'
import type { Restic } from '#node/backup/restic.ts'
import { isInterruption } from '#node/backup/run/repeat.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import {
  decodeSnapshot,
  maxSnapshotBytes,
  stateFileName,
  type ClusterSnapshot,
} from '../cluster/snapshot-file.ts'
import { requireManagersOf } from '../cluster/snapshot.ts'
import type { ApiContext } from '../server/api-context.ts'
import { ApiError, badRequest, missing, unavailable } from '../server/api-error.ts'
import { findPlace } from '../volumes/lookup.ts'
import { matchesAt } from './choose-backup.ts'
import { savedTargetOf, type ReachedTarget } from './recovery-plan.ts'

/** The backup of a cluster's state that a recovery uses, and the way to its target. */
export interface SavedState {
  readonly backup: Backup
  readonly saved: ClusterSnapshot
  /** The target as the state describes it. */
  readonly target: BackupTarget
  readonly reached: ReachedTarget
  readonly accessTo: (folder: string) => RepositoryAccess
  readonly Warnings: string[]
}

const readTimeoutMs = 600_000
/** Most backups of the state that are tried. Consecutive ones may share their damaged data. */
const maxTriedBackups = 10

/**
 * Reads the newest backup of the state that fits the request and is not damaged.
 *
 * @throws ApiError 400 or 503 if the target cannot be read, 404 if it has no such backup, or 409.
 */
export async function readState(
  context: ApiContext,
  view: ClusterView,
  wanted: RecoveryRequest,
): Promise<SavedState> {
  const { Address, Confirmed, At } = wanted
  try {
    const { reached, accessTo } = await reachTarget(context, view, wanted)
    using limit = deadline(context.deps.clock, readTimeoutMs)
    const restic = context.deps.openRepository(accessTo(stateRepositoryName), limit.signal)

    const Warnings: string[] = []
    const onUnreadable = (_id: string, reason: string): void => {
      Warnings[0] = `a backup of the state that may be newer cannot be read: ${reason}`
    }
    const snapshots = await restic.snapshots({ onUnreadable })
    const all = unlistedBackups(
      { Name: stateRepositoryName, Backups: [], Outcomes: {} },
      snapshots.map((it) => ({ ...it, folder: stateRepositoryName })),
    )

    const choice = Confirmed ?? At
    const [newest, ...older] = all.filter((it) => matchesAt(it, choice))
    if (newest === undefined) {
      throw noState(Address, all.length > 0 ? `none matches ${choice}` : undefined)
    }
    const fallbacks = older.slice(0, maxTriedBackups - 1)
    const { backup, file } = await readFirst(restic, [newest, ...fallbacks], onUnreadable)

    const saved = decodeSnapshot(file, (version) => requireManagersOf(version, view.catalog))
    return { backup, saved, target: savedTargetOf(saved, reached), reached, accessTo, Warnings }
  } catch (error) {
    throw explainReadError(error, Address)
  }
}

async function reachTarget(
  context: ApiContext,
  view: ClusterView,
  { Address, Password, Credentials: credentials, IsDrill }: RecoveryRequest,
): Promise<Pick<SavedState, 'reached' | 'accessTo'>> {
  const address = parseTargetAddress(Address)
  if ('problem' in address) throw badRequest('invalid backup target', address.problem)

  const place = {
    Address,
    ...(address.kind === 'node' && {
      StoreNode: findPlace(view, address.node, context.deps.node.self),
    }),
    ...(address.kind === 'sftp' && { HostKeys: (await scanHostKeys(address)).join('\n') }),
  }
  const accessTo = (folder: string): RepositoryAccess => ({
    ...place,
    Repository: folder,
    Password: repositoryPassword(Password, folder),
    ...(credentials !== undefined && { Credentials: Buffer.from(credentials).toString('base64') }),
    ...(IsDrill && { IsReadOnly: true }),
  })
  return { reached: { ...place, Password, credentials }, accessTo }
}

/** Reads the first of these backups that can be read. An outage of the target passes over none. */
async function readFirst(
  restic: Restic,
  [backup, next, ...rest]: readonly [Backup, ...Backup[]],
  onUnreadable: (id: string, reason: string) => void,
): Promise<{ readonly backup: Backup; readonly file: Buffer }> {
  try {
    return { backup, file: await restic.readFile(backup.ID, stateFileName, maxSnapshotBytes) }
  } catch (error) {
    if (next === undefined || !isFault(outageAsInterruption(error), 'backup/failed')) throw error
    onUnreadable(backup.ID, quote(describeFault(error)))
    return readFirst(restic, [next, ...rest], onUnreadable)
  }
}

function explainReadError(error: unknown, address: string): ApiError {
  if (error instanceof ApiError) return error
  if (isFault(error, 'backup/no-repository')) return noState(address)
  if (isFault(error, 'backup/wrong-password')) {
    const hint = 'use the one that `meshctl backup target add` printed'
    return badRequest(`the password does not open the backups at ${address}`, undefined, hint)
  }
  const { why, hint } = causeOf(
    error,
    'check the address and the credentials, and that this node can reach the server',
  )
  const refuse = isInterruption(error) ? unavailable : badRequest
  return refuse(`cannot read the backups at ${address}`, quote(why), hint)
}

const noState = (address: string, why?: string): ApiError =>
  missing(
    `${address} has no backup of a cluster's state`,
    why,
    'use the address that was given to `meshctl backup target add`',
  )
