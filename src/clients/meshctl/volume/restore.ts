// `volume restore` and `volume failover`.
import type {
  ChosenBackup,
  VolumeRestorePlan,
  VolumeRestoreRequest,
} from '#model/responses/recovery.ts'
import { describeAge, parseBackupTime } from '../flags/backup-time.ts'
import { confirm, printWarnings, type Session } from '../session/session.ts'
import { restoreMount } from './restore-mount.ts'
import { waitForTransfer } from './wait-transfer.ts'

interface RestoreFlags {
  readonly at?: string
  readonly as?: string
  readonly node?: string
  readonly target?: string
  readonly yes?: boolean
}

/** Replaces a volume's data with a backup, or restores that into a new volume. */
export async function restoreVolume(
  session: Session,
  reference: string,
  flags: RestoreFlags,
): Promise<void> {
  if (await restoreMount(session, reference, flags, describeBackup)) return
  return run(session, 'restore', reference, flags)
}

/** Restores the volumes of a task whose node is down on another node. */
export function failOverVolume(
  session: Session,
  reference: string,
  node: string | undefined,
  flags: RestoreFlags,
): Promise<void> {
  return run(session, 'failover', reference, { ...flags, ...(node !== undefined && { node }) })
}

/** @throws CommandError if the operator does not confirm, or the transfer fails. */
async function run(
  session: Session,
  cause: 'restore' | 'failover',
  reference: string,
  flags: RestoreFlags,
): Promise<void> {
  const { client, io } = session
  const request = {
    At: parseBackupTime(flags.at, io.nowMs()),
    Target: flags.target,
    As: flags.as,
    Node: flags.node,
  }
  const plan = await client.recovery.restoreVolume(cause, reference, request)
  for (const backup of plan.Backups) io.out(`${describeBackup(backup, plan.Now)}\n`)
  io.out(`${describeEffect(cause, plan, flags.as)}\n`)
  const isIsolated = cause === 'failover'
  const isolation = `if ${plan.Home} is only cut off from the cluster, its task still runs and may take writes, which the new home will not have. Switch that machine off first if you can`
  printWarnings(session, { Warnings: [...plan.Warnings, ...(isIsolated ? [isolation] : [])] })
  if (flags.yes !== true) await confirm(session, 'Continue?')
  await waitForTransfer(session, await startConfirmed(session, cause, reference, request, plan))
  io.out(`Restored ${flags.as ?? namesOf(plan)} on ${plan.Node}.\n`)
}

/** Starts exactly what a plan has described, and returns the id of the transfer. */
export async function startConfirmed(
  { client }: Session,
  cause: 'restore' | 'failover',
  reference: string,
  request: VolumeRestoreRequest,
  { Backups: Confirmed, NodeID, Home }: VolumeRestorePlan,
): Promise<string> {
  const Node = cause === 'restore' && Home !== '' ? undefined : NodeID
  const started = await client.recovery.restoreVolume(cause, reference, {
    ...request,
    Node,
    Confirmed,
  })
  return started.TransferID ?? ''
}

const namesOf = ({ Backups }: VolumeRestorePlan): string =>
  Backups.map(({ Volume }) => Volume).join(', ')

/** One line with the age and the origin of a backup. */
export const describeBackup = (backup: ChosenBackup, now: string): string =>
  `The backup of ${backup.Volume} is ${describeAge(backup.TakenAt, now)}: ` +
  `${backup.Snapshot} on ${backup.Target}, ${backup.IsVerified ? 'verified' : 'not verified'}.`

function describeEffect(cause: string, plan: VolumeRestorePlan, as: string | undefined): string {
  const { Node, Home, Services, Backups } = plan
  const services = Services.join(', ')
  if (Home === '') {
    const content = Backups[0]?.IsDump ? ', as the file `dump`' : ''
    return `It is restored into the new volume ${as ?? namesOf(plan)} on ${Node}${content}.`
  }
  if (cause === 'restore') {
    const restart = services && ` This stops and starts ${services}.`
    return `It replaces the data on ${Node}, which is set aside for seven days. Later writes are lost.${restart}`
  }
  const start = services && `, and ${services} starts there`
  return `${Node} becomes the home${start}. Later writes are lost. If ${Home} returns, it keeps its copy.`
}
