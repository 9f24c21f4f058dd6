// `volume restore` for a bind mount or a per-node volume that `mesh.backup.include` lists.
import type { ChosenBackup, MountRestorePlan } from '#model/responses/recovery.ts'
import { readRunError } from '#model/backup/backup-problem.ts'
import { runErrorOf } from '#model/backup/repository.ts'
import { waitForRun } from '../backup/backups.ts'
import { parseBackupTime } from '../flags/backup-time.ts'
import { CommandError, exitCodes, usageError } from '../session/command-error.ts'
import { confirm, printWarnings, type Session } from '../session/session.ts'
import { requireAcceptedSizes } from './shrunken-run.ts'

/** The flags of `volume restore`. */
export interface RestoreFlags {
  readonly from?: string
  readonly at?: string
  readonly as?: string
  readonly node?: string
  readonly target?: string
  readonly empty?: boolean
  readonly only?: boolean
  readonly yes?: boolean
  readonly images?: boolean
  readonly accept?: readonly string[]
}

/**
 * Restores the included mount `SOURCE@NODE`, or `SOURCE` if only one node has backups of it.
 *
 * @returns False if the reference names none or also a kept volume, or if a copy on a disk goes into a new volume.
 * @throws CommandError if the operator does not confirm, or the restore fails.
 */
export async function restoreMount(
  session: Session,
  reference: string,
  flags: RestoreFlags,
  describeBackup: (backup: ChosenBackup, now: string) => string,
): Promise<boolean> {
  const { client, io } = session
  const all = await client.call('GET /mesh/backups')
  const reports = all.filter(({ Volume, Mount, Node, Status }) =>
    Mount === undefined
      ? Status !== 'removed' && [Volume?.Name, `${Volume?.Name}@${Node}`].includes(reference)
      : [Volume?.Name, Mount.Source].includes(reference),
  )
  if (reports.length === 0 || reports.some(({ Mount }) => Mount === undefined)) return false

  const { from } = flags
  if (from !== undefined && !/^[\da-f]{8,64}$/.test(from)) {
    const source = reports[0]?.Mount?.Source ?? ''
    const isBindMount = source.startsWith('/')
    if (flags.as !== undefined && reference === source && !isBindMount) return false
    const copy = isBindMount
      ? ''
      : `; \`meshctl volume restore ${source} --from ${from} --as NAME\` puts a copy on a disk into a new volume`
    throw usageError(
      `${reference} is no kept volume, so --from takes only the ID of a backup${copy}`,
    )
  }

  // The id of a backup also tells its node.
  const holders = reports.filter(({ Backups }) =>
    Backups.some(({ ID }) => (from ?? flags.at)?.startsWith(ID)),
  )
  const names = (holders.length > 0 ? holders : reports).flatMap(({ Volume }) => Volume?.Name ?? [])
  const [Name = '', ...others] = new Set(names)
  if (others.length > 0) {
    throw usageError(
      `several nodes have backups of ${reference}; write ${[Name, ...others].join(' or ')}`,
    )
  }
  if (flags.empty) throw usageError(`${Name} is no kept volume, so it has only backups`)

  // Without `IsConfirmed`, the request only returns the plan.
  const At = parseBackupTime(from ?? flags.at, io.nowMs())
  const request = { Name, At, Target: flags.target, As: flags.as, Node: flags.node }
  const plan = await client.call('POST /mesh/backups/restore', { body: request })
  io.out(`${describeBackup(plan.Backup, plan.Now)}\n${describeEffect(plan, flags)}\n`)
  printWarnings(session, plan)
  requireAcceptedSizes([plan], flags)
  if (flags.yes !== true) await confirm(session, 'Continue?')

  const { Snapshot, Target } = plan.Backup
  const confirmed = { At: Snapshot, Target, Node: plan.NodeID, IsConfirmed: true }
  const [before] = await client.call('GET /mesh/backups', {
    query: { name: plan.Repository, target: Target },
  })
  if (before === undefined) throw usageError(`target ${Target} was removed`)
  await client.call('POST /mesh/backups/restore', { body: { ...request, ...confirmed } })

  const [, outcome] = await waitForRun(session, before, 'restore')
  if (outcome?.Result !== 'succeeded') {
    const error = runErrorOf(outcome)
    const cause = error ? readRunError(error, before) : { why: 'its target was removed' }
    throw new CommandError(exitCodes.error, { what: `the restore of ${Name} failed`, ...cause })
  }
  io.out(`Restored ${plan.Into} on ${plan.Node}.\n`)
  return true
}

function describeEffect({ Into, Node }: MountRestorePlan, { as }: RestoreFlags): string {
  if (as !== undefined) return `It is restored into the new volume ${Into} on ${Node}.`
  if (Into.startsWith('/')) {
    return `It is restored into ${Into} on ${Node}, which must be an empty folder.`
  }
  return `It replaces the data of volume ${Into} on ${Node}, which stays there as kept-TIME.`
}
