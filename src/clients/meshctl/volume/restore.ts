// `volume restore`.
import type { VolumeRestorePlan, VolumeRestoreRequest } from '#model/responses/recovery.ts'
import { parseBackupTime } from '../flags/backup-time.ts'
import { usageError } from '../session/command-error.ts'
import { confirm, printWarnings, type Session } from '../session/session.ts'
import { describeBackup, describeEffect, describeSources, warningsOf } from './describe-restore.ts'
import { chooseImages, withSavedImages } from './restore-images.ts'
import { restoreMount, type RestoreFlags } from './restore-mount.ts'
import { restoreNode } from './restore-node.ts'
import { restoreStack } from './restore-stack.ts'
import { requireAcceptedSizes } from './shrunken-run.ts'
import { waitForSetup, waitForTransfer } from './wait-transfer.ts'

/**
 * Returns the volumes of a task, a stack or a lost node to one of their copies, or restores one into a
 * new volume.
 *
 * @throws CommandError if the operator does not confirm, or the transfer fails.
 */
export async function restoreVolume(
  session: Session,
  reference: string,
  flags: RestoreFlags,
): Promise<void> {
  if (flags.images && flags.accept?.includes('backup:image')) {
    throw usageError(
      '--images returns the images, and --accept backup:image keeps them; choose one',
    )
  }
  const node = /^node\/(.+)/.exec(reference)?.[1]
  if (node !== undefined) return await restoreNode(session, node, flags)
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
  if ('Stack' in plan) return await restoreStack(session, reference, plan, flags)

  for (const line of describeSources(plan)) io.out(`${line}\n`)
  io.out(`${describeEffect(plan, flags.as)}\n`)
  printWarnings(session, { Warnings: warningsOf(plan) })
  requireAcceptedSizes([plan], flags)
  const images = chooseImages(session, [plan], flags)
  if (flags.yes !== true) await confirm(session, 'Continue?')

  await withSavedImages(session, images, async () => {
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
  })
}

/** Starts a restore or a failover with exactly the backups and the node that its plan has named. */
export async function startConfirmed(
  { client }: Session,
  route: 'restore' | 'failover',
  reference: string,
  request: VolumeRestoreRequest,
  { Backups: Confirmed, NodeID }: VolumeRestorePlan,
): Promise<VolumeRestorePlan> {
  const body = { ...request, Node: NodeID || undefined, Confirmed }
  const started = await client.call(`POST /mesh/volumes/{}/${route}`, reference, { body })
  // The API refuses to confirm a stack without `ConfirmedNodes`.
  return started as VolumeRestorePlan
}
