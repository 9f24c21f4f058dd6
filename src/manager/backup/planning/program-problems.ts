// Which nodes need rsync, restic and rclone for the cluster's backups.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { backupSubjectsOf } from '#model/backup/planning/coverage.ts'
import { proxyNeedOf, type ProgramNeed, type ProgramProblems } from '#model/backup/programs.ts'
import type { BackupTarget } from '#model/backup/target.ts'
import { nodeById } from '#model/node.ts'
import type { NodeError } from '#model/node-errors.ts'

/** Returns a function that lists what a node needs for the backups on these targets. */
export function programNeedsOf(
  catalog: CatalogReader,
  targets: readonly BackupTarget[],
): (node: NodeId) => ProgramNeed[] {
  const subjects = backupSubjectsOf(catalog, targets).filter(({ isCovered }) => isCovered)
  return (node) => {
    const needs = new Set<ProgramNeed>()
    const isManager = nodeById(catalog, node)?.role === 'manager'
    for (const { target, volume, settings } of subjects) {
      if (isManager || volume?.home === node) needs.add('restic')
      if (volume?.home === node && settings.method !== 'live') needs.add('rsync')
      if (target.StoreNode === node) needs.add('rclone')
      if (isManager && target.StoreNode === undefined) needs.add(proxyNeedOf(target))
    }
    return [...needs]
  }
}

/** Returns the problems of the nodes that matter to the backups on these targets. */
export function relevantProblems(
  catalog: CatalogReader,
  targets: readonly BackupTarget[],
  reports: ReadonlyMap<NodeId, ProgramProblems>,
): (NodeError & { readonly node: NodeId })[] {
  const needsOf = programNeedsOf(catalog, targets)
  return [...reports].flatMap(([node, problems]) => {
    const remedyByText = new Map(
      needsOf(node).map((need) => [problems[need], problems.remedies?.[need]]),
    )
    return [...remedyByText].flatMap(([text, remedy]) => (text ? { node, text, remedy } : []))
  })
}
