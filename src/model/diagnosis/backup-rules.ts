// The rules for backups.
import { splitRemedy } from '#mesh/base/mesh-error.ts'
import type { BackupOverview, BackupReport, BackupStatus } from '../responses/backups.ts'
import type { Examination } from './observations.ts'
import { countOf, listOf, type Finding } from './report.ts'

const Check = 'backups'

const problems: Partial<Record<BackupStatus, string>> = {
  failed: 'failed',
  empty: 'failed',
  overdue: 'is overdue',
  unrestorable: 'failed its trial restore',
}

const warning = (names: readonly string[], Problem: string, Remedy: string): Finding[] =>
  names.length === 0 ? [] : [{ Check, Severity: 'warning', Nodes: [], Problem, Remedy }]

/** Reports backups that failed, were empty, are overdue or cannot be restored, and volumes at risk. */
export function checkBackups({ backups }: Examination): Finding[] {
  if (backups === null) return []
  const { reports, unserved, storedAtHome } = backups
  const addTarget = '`meshctl backup target add`'
  return [
    ...reports.flatMap(checkBackup),
    ...warning(
      unserved,
      `the mesh.backup labels of ${listOf(unserved)} have no effect`,
      reports.length === 0
        ? `add a target with ${addTarget}`
        : 'only kept volumes are backed up; see `meshctl volume ls`',
    ),
    ...warning(
      storedAtHome,
      `the only backups of ${listOf(storedAtHome)} are on the same node as the data`,
      `add a target elsewhere with ${addTarget}`,
    ),
  ]
}

/** Reports the problem of one repository, if it has one. */
export function checkBackup(report: BackupReport): Finding[] {
  const { Status, Problem: text, Volume, Name, Target, Node } = report
  if (text === undefined) return []
  const name = Volume?.Name ?? Name
  const command = `meshctl backup ${Status === 'unrestorable' ? 'verify' : 'run'} ${name}`
  const [reason, remedy] = splitRemedy(text, 'correct the cause')
  const subject = Volume ? `volume ${name}` : "the cluster's state"
  const Problem = `the backup of ${subject} on target ${Target} ${problems[Status]}: ${reason}`
  const Remedy = `${remedy}; then run \`${command}\``
  return [{ Check, Severity: 'error', Nodes: Node === undefined ? [] : [Node], Problem, Remedy }]
}

/** A cluster without a target is not unhealthy, so only this line says that it has no backups. */
export function summarizeBackups(backups: BackupOverview | null): readonly [boolean, string] {
  if (backups === null) return [false, 'needs a manager']
  const { reports, keptVolumes } = backups
  const targets = new Set(reports.map(({ Target }) => Target)).size
  if (targets === 0) {
    const note = `; ${countOf(keptVolumes, 'kept volume')} without a backup, see \`meshctl backup target add\``
    return [false, `no target${keptVolumes > 0 ? note : ''}`]
  }
  const covered = reports.filter(({ Status }) => Status !== 'off' && Status !== 'removed')
  const volumes = new Set(covered.flatMap(({ Volume }) => Volume?.ID ?? [])).size
  return [
    true,
    `the state and ${volumes} of ${countOf(keptVolumes, 'kept volume')}, on ${countOf(targets, 'target')}`,
  ]
}
