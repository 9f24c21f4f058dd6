// Restores the newest backup of each repository of a run into a scratch folder, and checks it.
import { chmod, realpath } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { describeFault, isFault } from '#mesh/base/mesh-error.ts'
import type { Backup, TrialCheck } from '#model/backup/repository.ts'
import type { RunResult } from '#model/backup/run-record.ts'
import { containsPath } from '#model/formats/posix-path.ts'
import { quoteShellWord } from '#model/formats/shell-words.ts'
import { backupSettingsOf } from '#model/labels/backup-labels.ts'
import { maskLastLine } from '#model/secrets/output-mask.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { volumeById } from '#model/volumes/volume.ts'
import { idRangeOf } from '../../containers/engine-volumes.ts'
import { backupFault, interruption, soundsUnreachable } from '../restic-errors.ts'
import { restoreForTrial } from '../restore.ts'
import { isInterruption, repeatInterrupted } from './repeat.ts'
import { createScratch, stepDeadline, requireEngine } from './run-context.ts'
import { remedyForExit } from './shell-command.ts'
import type { BackupContext, RunItem } from './run-context.ts'

/** One service's check of one restored volume. */
interface RestoredMount {
  readonly check: TrialCheck
  readonly folder: string
}

const maxCheckMs = 2 * 3_600_000

/**
 * Verifies the newest backups of one run, which pass or fail together. A backup whose
 * `mesh.backup.verify` cannot run, as after `stack rm`, is read but not marked as verified.
 *
 * @throws MeshError if one cannot be restored, or a `mesh.backup.verify` fails.
 */
export async function verifyBackups(
  items: readonly RunItem[],
  context: BackupContext,
): Promise<Map<RunItem, RunResult>> {
  const mounts: RestoredMount[] = []
  const complete = new Set<RunItem>()
  for (const item of items) {
    const [backup] = item.Backups
    if (backup === undefined) throw backupFault('there is no backup')
    const checked = await repeatInterrupted(context, () =>
      restore(item, backup, context).catch(async (error: unknown) => {
        if (isFault(error, 'backup/failed')) await requireTarget(item, context)
        throw error
      }),
    )
    mounts.push(...checked)
    if (checked.length > 0 || backupSettingsOf(item.Labels ?? {}).verify === null) {
      complete.add(item)
    }
  }

  for (const ofService of Map.groupBy(mounts, ({ check }) => check.ServiceID).values()) {
    await runCheck(ofService, context)
  }

  return new Map(
    items.map((item) => [
      item,
      { Result: 'succeeded', ...(complete.has(item) && { IsVerified: true }) },
    ]),
  )
}

/**
 * Throws an interruption if the target cannot be reached. A failure says something about a backup
 * only if its target still answers.
 */
async function requireTarget(item: RunItem, context: BackupContext): Promise<void> {
  try {
    await context.open(item).exists()
  } catch (error) {
    const reason = describeFault(error)
    if (isInterruption(error) || soundsUnreachable(reason)) throw interruption(reason)
  }
}

async function restore(
  item: RunItem,
  backup: Backup,
  context: BackupContext,
): Promise<RestoredMount[]> {
  const restic = context.open(item)
  if (item.Volume === undefined) {
    const { state } = context
    state.check(await restic.readFile(backup.ID, state.name, state.maxBytes))
    return []
  }

  const source = item.DumpOf && volumeById(context.catalog(), item.DumpOf.VolumeID)?.name
  const name = item.Mount?.Source ?? source ?? item.Volume.Name
  const scratch = await createScratch(context, name, 'restored')
  const entry = await restoreForTrial(restic, {
    snapshot: backup.ID,
    folder: scratch,
    idRange: idRangeOf(await requireEngine(context).volumes.dataRoot()),
    isOfMount: item.Mount !== undefined || isKeptFolder(item.Volume.Name),
    signal: context.signal,
  })
  if (entry !== (backup.IsDump ? 'dump' : '_data')) {
    throw backupFault(`backup ${backup.ID} does not hold what was recorded for it`)
  }

  // The check of a dump mounts this folder, and may run as any user.
  await chmod(scratch, 0o777)
  const folder = backup.IsDump ? scratch : join(scratch, '_data')
  const checks = (item.Run.Checks ?? []).filter(({ IsDump }) => IsDump === (backup.IsDump ?? false))
  const volume = volumeById(context.catalog(), item.Volume.ID)
  const file = volume?.body.IsFile ? basename(volume.name) : undefined
  const mountOf = async (check: TrialCheck): Promise<RestoredMount> => ({
    check,
    folder: backup.IsDump ? folder : await resolveWithin(folder, check.Subpath ?? file ?? ''),
  })
  return Promise.all(checks.map(mountOf))
}

/** Resolves a part of a restored folder. A link in a backup must not lead to the files of this node. */
async function resolveWithin(folder: string, subpath: string): Promise<string> {
  if (subpath === '') return folder
  const path = await realpath(join(folder, subpath)).catch(() => null)
  if (path !== null && containsPath(await realpath(folder), path)) return path
  throw backupFault(`the backup does not hold ${subpath}`)
}

async function runCheck(restored: readonly RestoredMount[], context: BackupContext): Promise<void> {
  const check = restored[0]?.check
  if (check === undefined) return
  const mounts = restored.map(({ folder, check: { Target } }) => ({ Source: folder, Target }))
  const input = `exec <${quoteShellWord(`${check.Target}/dump`)}\n`
  const Command = check.IsDump ? input + check.Command : check.Command
  using limit = stepDeadline(context, maxCheckMs, 'mesh.backup.verify')
  const [code, line] = await requireEngine(context).check(
    { ...check, Command, mounts },
    limit.signal,
  )
  if (code === 0) return
  const detail = line === null ? '' : `: ${maskLastLine(line, check.Env)}`
  throw backupFault(`mesh.backup.verify exited with ${code}${detail}`, remedyForExit(code))
}
