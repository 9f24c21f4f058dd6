// The doctor's findings about restore points.
import { quote } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { quoteShellWord } from '../formats/shell-words.ts'
import { humanBytes } from '../formats/units.ts'
import { nodeById, nodesOf } from '../node.ts'
import type { ClusterView } from '../observed.ts'
import { isOnFullDisk } from '../releases/way-back.ts'
import { serviceById } from '../service.ts'
import { isExpiring } from '../volumes/folders.ts'
import {
  restorePointFolder,
  restorePointsOf,
  type RestorePoint,
  type RestorePointObstacle,
} from '../volumes/restore-point.ts'
import type { Finding } from './report.ts'

/** Words an obstacle, with a node's text as data. */
export const describeObstacle = ({ Reason, Err }: RestorePointObstacle): string =>
  Err === undefined ? Reason : `${Reason}: ${quote(Err)}`

/** The remedy for a rollback that a home could not finish. */
export const partialRollbackHint =
  'remove the cause, and repeat the rollback; or choose other data for that volume with `meshctl volume restore`'

const subjectOf = (catalog: CatalogReader, owner: string, { Stack }: RestorePoint): string =>
  Stack ? `stack ${Stack}` : `service ${serviceById(catalog, owner)?.name ?? owner}`

/** Reports each rollback with data that cannot go on, or has failed halfway. */
export function checkDataRollbacks(catalog: CatalogReader): Finding[] {
  return restorePointsOf(catalog).flatMap(([owner, point]): Finding[] => {
    const { Phase, Obstacle } = point
    if ((Phase !== 'installing' && Phase !== 'failed') || Obstacle === undefined) return []
    const subject = subjectOf(catalog, owner, point)
    if (Phase === 'failed') {
      const what = `the rollback of ${subject} has restored only a part of its data, because ${describeObstacle(Obstacle)}`
      return [{ severity: 'error', nodes: [], what, hint: partialRollbackHint }]
    }
    return [
      {
        severity: 'error',
        nodes: [],
        what: `${subject} stays stopped in its rollback with data, because ${describeObstacle(Obstacle)}`,
        hint: 'the rollback continues once that is repaired; for data that is lost, choose another copy with `meshctl volume restore`',
      },
    ]
  })
}

/** Reports each restore point that a full disk spares. */
export function checkSparedRestorePoints({ catalog, observed }: ClusterView): Finding[] {
  return restorePointsOf(catalog).flatMap(([id, point]): Finding[] => {
    const [volume] = point.Volumes
    if (point.Phase !== 'ready' || volume === undefined || !isOnFullDisk(observed, point)) return []

    const size = point.SizeBytes === undefined ? '' : ` of ${humanBytes(point.SizeBytes)}`
    const what = `${subjectOf(catalog, point.Owner ?? id, point)} keeps a restore point${size} on a full disk, because a rollback with --data may need it`
    const home = nodeById(catalog, volume.Home)?.name ?? volume.Home
    const copy = quoteShellWord(`${volume.Name}@${home}/${restorePointFolder(point)}`)
    const hint = `if you will not go back, \`meshctl volume rm ${copy}\` deletes it`
    return [{ severity: 'warning', nodes: [], what, hint }]
  })
}

/** Reports the copies that a rollback or a restore has set aside on a disk that fills. */
export function checkSetAsideCopies({ catalog, observed }: ClusterView): Finding[] {
  return nodesOf(catalog)
    .filter(({ id }) => observed.nodes.get(id)?.diskPressure !== undefined)
    .flatMap(({ id, name: node }) =>
      [...(observed.volumes.get(id) ?? [])].flatMap(([name, { folders = [] }]) =>
        folders.filter(isExpiring).map((folder): Finding => ({
          severity: 'warning',
          nodes: [node],
          what: `data that was set aside from ${name} takes room on a disk that fills`,
          hint: `if you do not need it, \`meshctl volume rm ${quoteShellWord(`${name}@${node}/${folder}`)}\` deletes it`,
        })),
      ),
    )
}
