// What the page Volumes says about backups and other copies.
import type { BackupReport, BackupStatus, SkippedMount } from '#model/responses/backups.ts'
import type { CopyKind, VolumeCopy } from '#model/volumes/copies.ts'
import type { HealthLabel, Tone } from './health.ts'

const tones: Readonly<Record<BackupStatus, Tone>> = {
  ok: 'good',
  pending: 'idle',
  off: 'idle',
  removed: 'idle',
  failed: 'bad',
  empty: 'bad',
  shrunken: 'bad',
  overdue: 'bad',
  unrestorable: 'bad',
}

/** Lists the paths in a report's folder or volume that a label keeps out of its backups. */
export const excludedPartsOf = (
  { Volume }: BackupReport,
  gaps: readonly SkippedMount[],
): string[] => [
  ...new Set(
    gaps
      .filter((it) => it.IsExcluded && it.Mount.startsWith(`${Volume?.Name}/`))
      .map((it) => it.Mount),
  ),
]

/** Returns the status of a repository. A good backup says so if it holds less than its volume's files. */
export function healthOfBackup(report: BackupReport, gaps: readonly SkippedMount[]): HealthLabel {
  const { Status, Method } = report
  if (Status === 'ok' && Method === 'dump') return { tone: 'good', text: 'dump ok' }
  if (Status === 'ok' && excludedPartsOf(report, gaps).length > 0) {
    return { tone: 'idle', text: 'partial' }
  }
  return { tone: tones[Status], text: Status }
}

/** The names of the kinds that hold a volume's own data. Stray data only has the same name. */
export const copyNames: Readonly<Partial<Record<CopyKind, string>>> = {
  current: 'copy',
  former: 'former data',
  'set-aside': 'set-aside data',
  'restore-point': 'restore point',
  backup: 'backup',
}

/** Returns the newest copy of a volume's own data, besides the live one. The API lists the newest first. */
export const newestOtherCopyOf = (copies: readonly VolumeCopy[]): VolumeCopy | undefined =>
  copies.find((it) => it.Kind in copyNames && it.HasData && !it.IsOfEarlierVolume && !it.IsShrunken)
