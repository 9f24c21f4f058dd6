// Keeps the tasks of a stack in one run, if only the target has shown that a backup of the newest run is damaged.
import { hasFolder, isShrunken, repositoriesOf, type Backup } from '#model/backup/repository.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import type { ClusterView } from '#model/observed.ts'
import type { PreparedRestore } from './prepare-restore.ts'
import type { RestoreScope } from './restore-scope.ts'

/** The backup that a plan has chosen for a volume, and all that its repository lists. */
interface Choice {
  readonly name: string
  readonly backup: Backup
  readonly listed: readonly Backup[]
}

/**
 * Prepares the parts of a stack's restore. If one has to take an earlier run, it prepares them again with that run.
 *
 * @param prepare - Gets the `At` of each task that has to go back.
 */
export async function prepareInSameRun(
  view: ClusterView,
  prepare: (timeOf: (scope: RestoreScope) => string | undefined) => Promise<PreparedRestore[]>,
): Promise<PreparedRestore[]> {
  const limitsMs = new Map<string, number>()
  const timeOf = ({ owners }: RestoreScope): string | undefined => {
    const times = owners.flatMap(({ name }) => limitsMs.get(name) ?? [])
    return times.length === 0 ? undefined : formatRfc3339(Math.min(...times))
  }

  // Each round lowers a limit to the time of a listed backup, so the rounds end.
  for (let isLowered = false; ; isLowered = false) {
    const parts = await prepare(timeOf)
    const choices = choicesOf(view, parts)
    for (const ahead of choices) {
      for (const { backup } of choices.filter((it) => hasFallenBehind(it, ahead))) {
        if (backup.AtMs >= (limitsMs.get(ahead.name) ?? Infinity)) continue
        limitsMs.set(ahead.name, backup.AtMs)
        isLowered = true
      }
    }
    if (!isLowered) return parts
  }
}

function choicesOf({ catalog }: ClusterView, parts: readonly PreparedRestore[]): Choice[] {
  return parts
    .flatMap(({ plan }) => plan.Backups)
    .flatMap(({ Volume: name, Target, Repository, TakenAt }) => {
      const { Backups: listed = [] } =
        repositoriesOf(catalog).find((it) => it.Target === Target && hasFolder(it, Repository)) ??
        {}
      const backup = listed.find(({ AtMs }) => AtMs === Date.parse(TakenAt))
      return backup === undefined ? [] : { name, backup, listed }
    })
}

const inRunOf = ({ backup }: Choice, { listed }: Choice): Backup | undefined =>
  listed.find(({ Run }) => Run !== undefined && Run.ID === backup.Run?.ID)

/**
 * Whether a volume has passed over the run of another, which can follow it. A shrunken backup is no
 * reason to follow, because an emptied spool must not hold its database back.
 */
function hasFallenBehind(choice: Choice, ahead: Choice): boolean {
  const passedOver = inRunOf(ahead, choice)
  if (passedOver === undefined || isShrunken(passedOver)) return false
  return choice.backup.AtMs < ahead.backup.AtMs && inRunOf(choice, ahead) !== undefined
}
