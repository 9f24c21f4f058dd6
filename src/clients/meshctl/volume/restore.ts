// `volume restore`.
import { humanBytes } from '#model/formats/units.ts'
import type {
  ChosenBackup,
  ChosenCopy,
  VolumeRestorePlan,
  VolumeRestoreRequest,
} from '#model/responses/recovery.ts'
import { describeAge, parseBackupTime } from '../flags/backup-time.ts'
import { usageError } from '../session/command-error.ts'
import { confirm, printWarnings, type Session } from '../session/session.ts'
import { restoreMount, type RestoreFlags } from './restore-mount.ts'
import { waitForSetup, waitForTransfer } from './wait-transfer.ts'

/**
 * Returns the volumes of a task to one of their copies, or restores one into a new volume.
 *
 * @throws CommandError if the operator does not confirm, or the transfer fails.
 */
export async function restoreVolume(
  session: Session,
  reference: string,
  flags: RestoreFlags,
): Promise<void> {
  if (await restoreMount(session, reference, flags, describeBackup)) return
  const { client, io } = session
  if ([flags.from, flags.at, flags.empty].filter(Boolean).length > 1) {
    throw usageError('choose the data with only one of --from, --at and --empty')
  }

  const request = {
    From: flags.from,
    Empty: flags.empty,
    Only: flags.only,
    At: parseBackupTime(flags.at, io.nowMs()),
    Target: flags.target,
    As: flags.as,
    Node: flags.node,
  }
  const plan = await client.call('POST /mesh/volumes/{}/restore', reference, { body: request })
  for (const line of describeSources(plan)) io.out(`${line}\n`)
  io.out(`${describeEffect(plan, flags.as)}\n`)
  const isolation = `if ${plan.Home} is only cut off from the cluster, its task still runs and may take writes, which the new home will not have. Switch that machine off first if you can`
  printWarnings(session, { Warnings: [...plan.Warnings, ...(plan.IsHomeDown ? [isolation] : [])] })
  if (flags.yes !== true) await confirm(session, 'Continue?')

  const { TransferID, VolumeIDs } = await startConfirmed(
    session,
    'restore',
    reference,
    request,
    plan,
  )
  const volumes = await (TransferID === undefined
    ? waitForSetup(session, VolumeIDs)
    : waitForTransfer(session, TransferID))
  const home = volumes[0]?.Home
  const names = volumes.map(({ Name }) => Name).join(', ')
  io.out(`${flags.empty ? 'Emptied' : 'Restored'} ${names}${home ? ` on ${home}` : ''}.\n`)
}

/** Starts a restore or a failover with exactly the backups and the node that its plan has named. */
export function startConfirmed(
  { client }: Session,
  route: 'restore' | 'failover',
  reference: string,
  request: VolumeRestoreRequest,
  { Backups: Confirmed, NodeID }: VolumeRestorePlan,
): Promise<VolumeRestorePlan> {
  const body = { ...request, Node: NodeID || undefined, Confirmed }
  return client.call(`POST /mesh/volumes/{}/${route}`, reference, { body })
}

/** One line with the age and the origin of a backup. */
export const describeBackup = (backup: ChosenBackup, now: string): string =>
  `The backup of ${backup.Volume} is ${describeAge(backup.TakenAt, now)}: ` +
  `${backup.Snapshot} on ${backup.Target}, ${backup.IsVerified ? 'verified' : 'not verified'}${describeSize(backup)}.`

const describeSize = ({ Bytes }: ChosenBackup): string =>
  Bytes === undefined ? '' : `, ${Bytes === 0 ? 'empty' : humanBytes(Bytes)}`

function describeDiskCopy({ Volume, ID, Kind, At, HasData }: ChosenCopy, now: string): string {
  if (Kind === 'live') return `The copy of ${Volume} is the live one: ${ID}.`
  if (!HasData) return `The copy of ${Volume} is empty: ${ID}.`
  if (At === '') return `The age of the copy of ${Volume} is not known yet: ${ID}.`
  return `The copy of ${Volume} is ${describeAge(At, now)}, by its last write: ${ID}.`
}

/** One line for each volume of a plan, with the age of the data that it gets. */
export const describeSources = ({ Backups, Copies, Emptied, Now }: VolumeRestorePlan): string[] => [
  ...Backups.map((backup) => describeBackup(backup, Now)),
  ...Copies.map((copy) => describeDiskCopy(copy, Now)),
  ...Emptied.map((name) => `Volume ${name} starts without data.`),
]

function describeEffect(plan: VolumeRestorePlan, as: string | undefined): string {
  const { Node, Home, Backups, Copies, IsCopied, IsHomeDown } = plan
  const services = plan.Services.join(', ')
  if (Home === '' && IsCopied) {
    const content = Backups[0]?.IsDump ? ', as the file `dump`' : ''
    const name = as ?? [...Backups, ...Copies][0]?.Volume
    return `It is restored into the new volume ${name} on ${Node}${content}.`
  }
  if (Node === Home && !IsHomeDown && Node !== '') {
    if (!IsCopied && Copies.length > 0) return `${Node} stays the home, with the data that it has.`
    const kept = Backups.length + Copies.length > 0 ? 'for seven days' : 'until you remove it'
    const restart = services && ` This stops and starts ${services}.`
    return `It replaces the data on ${Node}, which is set aside ${kept}. Later writes are lost.${restart}`
  }
  const start = `${Node || 'A node that fits'} becomes the home${services && `, and ${services} starts there`}.`
  if (Home === '') return start
  if (IsHomeDown) return `${start} Later writes are lost. If ${Home} returns, it keeps its copy.`
  return `${start} Later writes are lost. ${Home} keeps its copy${IsCopied ? ' for seven days' : ''}.`
}
