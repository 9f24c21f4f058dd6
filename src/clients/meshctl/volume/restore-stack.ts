// `volume restore` for a stack.
import { humanDuration } from '#model/formats/units.ts'
import type { StackRestorePlan } from '#model/responses/recovery.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { readNodeError } from '#model/node-errors.ts'
import { awaitsUndo } from '#model/remedies.ts'
import { CommandError, exitCodes } from '../session/command-error.ts'
import { confirm, printWarnings, type Session } from '../session/session.ts'
import { describeEffect, describeSources, warningsOf } from './describe-restore.ts'
import { chooseImages, withSavedImages } from './restore-images.ts'
import type { RestoreFlags } from './restore-mount.ts'
import { requireAcceptedSizes } from './shrunken-run.ts'
import { followVolumes, namesOf, waitForTasks } from './wait-transfer.ts'

/**
 * Shows the plan for a stack, starts it, and waits until the tasks run again. The leader carries
 * the restore out, so it goes on without this command.
 *
 * @throws CommandError if the operator does not confirm, or a volume is not restored.
 */
export async function restoreStack(
  session: Session,
  reference: string,
  plan: StackRestorePlan,
  flags: RestoreFlags,
): Promise<void> {
  const { Parts } = plan
  for (const line of describePlan(plan, flags.as !== undefined)) session.io.out(`${line}\n`)
  printWarnings(session, { Warnings: [...new Set(Parts.flatMap(warningsOf)), ...plan.Warnings] })
  requireAcceptedSizes(Parts, flags)
  const images = chooseImages(session, Parts, flags)
  if (Parts.length > 0 && flags.yes !== true) await confirm(session, 'Continue?')

  await withSavedImages(session, images, () => carryOut(session, reference, plan, flags))
}

async function carryOut(
  session: Session,
  reference: string,
  shown: StackRestorePlan,
  { as: As, node: Node }: RestoreFlags,
): Promise<void> {
  const { client, io } = session
  const { Stack, Parts } = shown
  let plan = shown
  if (Parts.length > 0) {
    const body = {
      As,
      Node,
      Confirmed: Parts.flatMap(({ Backups }) => Backups),
      ConfirmedNodes: Object.fromEntries(Parts.map((it) => [it.VolumeIDs[0] ?? '', it.NodeID])),
    }
    const started = await client.call('POST /mesh/volumes/{}/restore', reference, { body })
    // The new volumes of a copy have got their ids only now.
    if (As !== undefined) plan = started as StackRestorePlan
  }

  const filters = { id: plan.Volumes.map(({ ID }) => ID) }
  const volumes = await followVolumes(session, filters, (listed) =>
    listed.every(({ StackRestore }) => StackRestore === undefined || StackRestore.IsIncomplete),
  )
  const failed = volumes.filter((volume) => !isRestored(plan, volume))
  if (failed.length > 0) throw failureOf(Stack, { reference, As }, volumes, failed)
  await waitForTasks(session, volumes)
  io.out(`Restored stack ${Stack}: ${namesOf(volumes)}.\n`)
}

/** One line with names, or no line if there are none. */
const lineOf = (title: string, names: readonly string[]): string[] =>
  names.length === 0 ? [] : [`${title}: ${names.join(', ')}.`]

function describePlan(
  { Stack, Parts, Volumes, LeftAlone }: StackRestorePlan,
  isCopy: boolean,
): string[] {
  const inState = (state: string): string[] =>
    Volumes.flatMap(({ Name, State }) => (State === state ? Name : []))
  const namesIn = (ids: readonly string[]): string =>
    Volumes.flatMap(({ ID, Name }) => (ids.includes(ID) ? Name : [])).join(', ')
  const lines = [
    ...lineOf(`Only stack ${Stack} changes. It gets`, isCopy ? inState('planned') : []),
    ...lineOf('Already restored', inState('restored')),
    ...lineOf('Still being restored', inState('running')),
    ...Parts.flatMap((part) => [
      ...describeSources(part),
      `  ${describeEffect(part, namesIn(part.VolumeIDs))}`,
    ]),
    ...lineOf(
      `Left alone, because ${isCopy ? 'both stacks share them, or ' : ''}the stack has no backup of them`,
      LeftAlone,
    ),
  ]

  const times = Parts.flatMap(({ Backups }) => Backups.map(({ TakenAt }) => Date.parse(TakenAt)))
  const spreadMs = Math.max(...times) - Math.min(...times)
  if (Parts.length > 1 && spreadMs > 0) {
    const spread = humanDuration(spreadMs).toLowerCase()
    lines.push(`The backups are ${spread} apart, so a write of that time may be in only some.`)
  }
  return [...lines, 'The tasks stay stopped until all these volumes are restored.']
}

function isRestored(plan: StackRestorePlan, volume: VolumeReport): boolean {
  const { ID, StackRestore, LastTransfer } = volume
  if (StackRestore !== undefined) return StackRestore.IsDone
  const wasRestored = plan.Volumes.some((it) => it.ID === ID && it.State === 'restored')
  return wasRestored || (LastTransfer !== undefined && LastTransfer.Error === undefined)
}

function failureOf(
  stack: string,
  { reference, As }: { readonly reference: string; readonly As: string | undefined },
  volumes: readonly VolumeReport[],
  failed: readonly VolumeReport[],
): CommandError {
  // The volumes of one task share a transfer, so they have one cause, and one command keeps them all.
  const groups = [...Map.groupBy(failed, (it) => it.LastTransfer?.ID ?? it.ID).values()]
  const causes = groups.map((group) => ({
    subject: namesOf(group),
    ...readNodeError(
      group[0]?.LastTransfer?.Error ?? '',
      group[0]?.LastTransfer?.Remedy,
      'remove the cause',
    ),
  }))
  const why = causes.map((it) => `${it.subject}: ${it.why}`).join('; ')
  const remedies = [...new Set(causes.map(({ hint }) => hint))].join('; ')
  const ifDamaged = `if a backup is damaged, add --at with an earlier time of \`meshctl backup ls ${reference}\``

  if (volumes.every(({ StackRestore }) => StackRestore === undefined)) {
    const isUndone = !failed.some(({ LastTransfer }) => awaitsUndo(LastTransfer?.Remedy))
    const outcome = isUndone ? 'its tasks start on unchanged data' : 'so did its undo'
    const what = `the restore of stack ${stack} failed, and ${outcome}`
    const hint = `${remedies}, and repeat the command; ${ifDamaged}`
    return new CommandError(exitCodes.error, { what, why, hint })
  }
  const command = `meshctl volume restore ${reference}${As === undefined ? '' : ` --as ${As}`}`
  const restored = namesOf(volumes.filter((volume) => !failed.includes(volume))) || 'none'
  const keep = groups.map(
    ([it]) => `\`meshctl volume restore ${it?.Reference} --from ${it?.Home}\``,
  )
  const orKeep =
    As === undefined
      ? `; to start on data of different times instead, run ${keep.join(' and ')}`
      : ''
  return new CommandError(exitCodes.error, {
    what: `the tasks of stack ${stack} stay stopped. Restored: ${restored}. Not restored: ${namesOf(failed)}`,
    why,
    hint: `${remedies}, and continue with \`${command}\`; ${ifDamaged}${orKeep}`,
  })
}
