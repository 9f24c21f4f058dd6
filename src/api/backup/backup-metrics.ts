import { backupReportsOf } from '#manager/backup/planning/status.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { lastBackupOf, lastVerifiedOf, type Backup } from '#model/backup/repository.ts'
import type { BackupReport, BackupStatus } from '#model/responses/backups.ts'
import { gaugeOver, type Metric } from '../server/exposition.ts'

const is =
  (...statuses: BackupStatus[]) =>
  ({ Status }: BackupReport) =>
    Number(statuses.includes(Status))

/**
 * Returns gauges for the age, size and failures of each repository that gets backups, as this
 * manager sees them.
 */
export function backupMetrics(catalog: CatalogReader, nowMs: number): Metric[] {
  const reports = backupReportsOf(catalog, nowMs).filter(
    ({ Status }) => Status !== 'off' && Status !== 'removed',
  )
  const gauge = gaugeOver(
    reports.map((report) => {
      const { Volume, Name: repository, Target: target } = report
      return { ...report, labels: { volume: Volume?.Name ?? repository, target, repository } }
    }),
  )
  const ageOf = (backup?: Backup): number | undefined =>
    backup && Math.max(0, Math.round((nowMs - backup.AtMs) / 1000))

  return [
    gauge('meshd_backup_age_seconds', 'Age of the newest good backup.', (it) =>
      ageOf(lastBackupOf([it])),
    ),
    gauge('meshd_backup_verified_age_seconds', 'Age of the newest verified backup.', (it) =>
      ageOf(lastVerifiedOf([it])),
    ),
    gauge(
      'meshd_backup_size_bytes',
      'Size of the data in the newest backup.',
      (it) => it.Backups[0]?.Bytes,
    ),
    gauge(
      'meshd_backup_failed',
      'Whether the last backup failed, was empty or has lost most of its size.',
      is('failed', 'empty', 'shrunken'),
    ),
    gauge(
      'meshd_backup_overdue',
      'Whether a backup that is due has not been taken.',
      is('overdue'),
    ),
    gauge(
      'meshd_backup_verify_failed',
      'Whether the last trial restore failed.',
      is('unrestorable'),
    ),
  ]
}
