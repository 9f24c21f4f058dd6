// Decides which backups of a run are dumps, and wakes the sleeping services that need one.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import type { BackupSubject } from '#model/backup/planning/coverage.ts'
import { isShrunken, type BackupRun } from '#model/backup/repository.ts'
import type { RunResult } from '#model/backup/run-record.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { backupSettingsOf } from '#model/labels/backup-labels.ts'
import type { ServiceView } from '#model/service.ts'
import { tasksOfService } from '#model/task.ts'
import { hasJustWoken, planWake } from '#model/traffic/sleep.ts'
import { isAsleep, trafficStateOf } from '#model/traffic/state.ts'
import type { VolumeUse } from '#model/volumes/users.ts'
import { volumesOfTask } from '#model/volumes/volume.ts'

/** The dumps of one run. */
export interface DumpPlan {
  /**
   * The dump command and its service, for each subject that is dumped. The other subjects get a
   * backup of their files, which do not change while no task runs.
   */
  readonly dumps: ReadonlyMap<BackupSubject, NonNullable<BackupRun['Dump']>>
  /**
   * The changes that wake sleeping services for their dump. They belong in the transaction that
   * starts the run, which keeps the services awake.
   */
  readonly wakes: readonly Change[]
}

/**
 * How long after a service's last known traffic a dump must begin to count as current. The leader
 * learns of traffic in rounds of this length.
 */
const idleMarginMs = 2000

const idOf = (change: Change): string => ('object' in change ? change.object.id : '')

const commandOf = ({ service }: VolumeUse): string | null => backupSettingsOf(service.labels).dump

/** Plans the dumps of the subjects that are backed up together. A stopped service is not asleep, and never wakes. */
export function planDumps(
  group: readonly BackupSubject[],
  catalog: CatalogReader,
  nowMs: number,
): DumpPlan {
  const woken = new Set<ServiceView>()
  for (const subject of group) {
    const { dumper } = subject
    if (dumper && needsWake(subject, dumper, catalog)) woken.add(dumper.service)
  }

  const dumps = new Map<BackupSubject, NonNullable<BackupRun['Dump']>>()
  for (const subject of group) {
    const { dumper: user } = subject
    if (user === undefined) continue
    if (!(woken.has(user.service) && getsTask(user)) && !hasTask(subject, user, catalog)) continue
    const { Sleep } = trafficStateOf(catalog, user.service.id)
    const isWaking = woken.has(user.service) || (Sleep !== undefined && hasJustWoken(Sleep, nowMs))
    const dump = { ServiceID: user.service.id, Command: commandOf(user) ?? '' }
    dumps.set(subject, isWaking ? { ...dump, IsWaking: true } : dump)
  }

  const wakes = [...woken].flatMap((it) => planWake(catalog, it, 'for a backup', nowMs))
  // Two services may need the same third one.
  return { dumps, wakes: [...new Map(wakes.map((it) => [idOf(it), it])).values()] }
}

/** Returns how a dump beside the files ends that `planDumps` has not planned. The last dump of a sleeping service is current. */
export function resultWithoutDump(
  { dumper, body }: BackupSubject,
  catalog: CatalogReader,
): RunResult {
  const isSleeping = dumper && isAsleep(trafficStateOf(catalog, dumper.service.id), dumper.service)
  if (isSleeping && body.Backups.length > 0) return { Result: 'succeeded' }
  return { Result: 'failed', Error: 'no task runs for mesh.backup.dump' }
}

/**
 * Whether waking the service is sure to start a task with this mount. A service that scales by load
 * wakes with its fewest slots, so the volume of a slot may get no task.
 */
const getsTask = ({ service, mount }: VolumeUse): boolean =>
  !mount.isPerSlot || service.mesh.traffic.scale === null

/** Whether a service sleeps, and no good dump has begun since its last traffic. */
function needsWake({ body }: BackupSubject, user: VolumeUse, catalog: CatalogReader): boolean {
  const state = trafficStateOf(catalog, user.service.id)
  if (state.Sleep === undefined || !isAsleep(state, user.service) || !getsTask(user)) return false
  const dump = body.Backups.find(({ IsDump }) => IsDump)
  if (dump === undefined || isShrunken(dump) || dump.MissingSinceMs !== undefined) return true
  return dump.AtMs <= (parseRfc3339(state.Sleep.IdleSince) ?? Infinity) + idleMarginMs
}

/**
 * Whether the service has a task on the subject's data, in which a dump can run. A sleeping service
 * counts as having none, because its tasks are about to stop.
 */
const hasTask = (
  { volume, body }: BackupSubject,
  { service }: VolumeUse,
  catalog: CatalogReader,
): boolean =>
  !isAsleep(trafficStateOf(catalog, service.id), service) &&
  tasksOfService(catalog, service.id).some(
    (task) =>
      task.isRunnable &&
      (task.node === body.Mount?.Node ||
        volumesOfTask(catalog, task).some(({ id }) => id === volume?.id)),
  )
