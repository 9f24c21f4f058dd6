// What the page Volumes says about backups and other copies.
import { isShrunken } from '#model/backup/repository.ts'
import type { NodeSummary } from '#model/cluster/watch.ts'
import type { ReportedFinding } from '#model/diagnosis/report.ts'
import type { ApiBackupTarget, JudgedBackup, SkippedMount } from '#model/responses/backups.ts'
import type { CopyKind, VolumeCopy } from '#model/volumes/copies.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import { bySeverity, isProblem, labelOf, type HealthLabel } from './health.ts'

/** What the API says about all backups. */
export interface BackupFacts {
  readonly reports: readonly JudgedBackup[]
  readonly gaps: readonly SkippedMount[]
  readonly targets: readonly ApiBackupTarget[]
}

/** Lists the paths in a folder or volume that a label keeps out of its backups. */
export const excludedPartsOf = (
  name: string | undefined,
  gaps: readonly SkippedMount[],
): string[] => [
  ...new Set(
    gaps.filter((it) => it.IsExcluded && it.Mount.startsWith(`${name}/`)).map((it) => it.Mount),
  ),
]

/** Returns the state of a repository. A good backup says so if it holds less than its volume's files. */
export function labelOfBackup(
  { Health, Method, Volume }: JudgedBackup,
  gaps: readonly SkippedMount[],
): HealthLabel {
  const isPartial = Method !== 'dump' && excludedPartsOf(Volume?.Name, gaps).length > 0
  return Health.Level === 'ok' && isPartial ? { tone: 'idle', text: 'partial' } : labelOf(Health)
}

/** Returns the state of a volume's worst backup, if that has a problem. */
export const backupProblemOf = (
  { ID }: VolumeReport,
  reports: readonly JudgedBackup[],
): HealthLabel | undefined =>
  reports
    .flatMap(({ Volume, Health }) => (Volume?.ID === ID ? labelOf(Health) : []))
    .filter(isProblem)
    .sort(bySeverity)[0]

/** Returns why a target cannot be used: the state of its node, or else the doctor's finding. */
export function problemOfTarget(
  { Name, StoreNode }: ApiBackupTarget,
  nodesById: ReadonlyMap<string, NodeSummary>,
  findings: readonly ReportedFinding[],
): (HealthLabel & { readonly note?: string }) | undefined {
  if (StoreNode !== undefined) {
    const node = nodesById.get(StoreNode)
    if (node === undefined) return { tone: 'bad', text: 'its node was removed' }
    if (node.State === 'down') return { tone: 'bad', text: `${node.Name} is down` }
  }
  const finding = findings.find(({ Topic }) => Topic === `backup-target/${Name}`)
  return finding && { tone: 'warn', text: 'check failed', note: finding.Problem }
}

/** The names of the kinds that can hold a volume's own data away from its home. Stray data only has the same name. */
const copyNames: Readonly<Partial<Record<CopyKind, string>>> = {
  current: 'copy',
  former: 'former data',
  'set-aside': 'set-aside data',
  backup: 'backup',
}

/** A copy for display, such as `partial backup on nas`. Its time is NaN until it is known. */
interface OtherCopy extends Pick<VolumeCopy, 'ID' | 'Unavailable'> {
  readonly text: string
  readonly atMs: number
}

/** Returns the newest copy of a volume's own data that survives the loss of its home. */
export function newestOtherCopyOf(
  volume: VolumeReport,
  { reports, gaps, targets }: BackupFacts,
): OtherCopy | undefined {
  const isAway = (target: string): boolean =>
    !targets.some(({ Name, StoreNode }) => Name === target && StoreNode === volume.HomeID)
  const backupName = (isDump: boolean | undefined): string => {
    if (isDump) return 'dump'
    return excludedPartsOf(volume.Name, gaps).length > 0 ? 'partial backup' : 'backup'
  }

  // The API lists the newest first.
  const listed = volume.Copies.filter(
    (it) => it.Kind in copyNames && it.HasData && !it.IsOfEarlierVolume && !it.IsShrunken,
  )
    .filter(({ Kind, Place, NodeID }) =>
      Kind === 'backup' ? isAway(Place) : NodeID !== volume.HomeID,
    )
    .map(({ ID, Kind, Place, At, IsDump, Unavailable }) => {
      const name = Kind === 'backup' ? backupName(IsDump) : copyNames[Kind]
      return { ID, Unavailable, text: `${name} on ${Place}`, atMs: Date.parse(At) }
    })

  // That list has only the newest backup, which may be on the home.
  const backups = reports
    .filter(({ Volume, Target }) => Volume?.ID === volume.ID && isAway(Target))
    .flatMap(({ Target, Backups }) =>
      Backups.filter(
        (it) => it.MissingSinceMs === undefined && it.Bytes !== 0 && !isShrunken(it),
      ).map(({ ID, AtMs, IsDump }) => ({
        ID,
        Unavailable: '',
        text: `${backupName(IsDump)} on ${Target}`,
        atMs: AtMs,
      })),
    )
  const [first] = listed
  const [backup] = backups.sort((a, b) => b.atMs - a.atMs)
  return first === undefined || (backup !== undefined && backup.atMs > first.atMs) ? backup : first
}
