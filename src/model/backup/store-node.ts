// What becomes of a `node:` target when its node is removed from the cluster.
import { withRemedy } from '#mesh/base/mesh-error.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { toJson, typedBody } from '../catalog-object.ts'
import { nodeById, nodesOf } from '../node.ts'
import { backupTargetsOf, targetKind, type BackupTarget } from './target.ts'

const storeNameOf = ({ Address }: BackupTarget): string => Address.replace(/^node:/, '')

const remedyOf = (target: BackupTarget): string =>
  `join a machine named ${storeNameOf(target)}, or run \`meshctl backup target update ${target.Name} --address node:NAME\``

/** Returns a text of `withRemedy` if the node of a target was removed, or else null. */
export function explainRemovedStore(catalog: CatalogReader, target: BackupTarget): string | null {
  if (target.StoreNode === undefined || nodeById(catalog, target.StoreNode)) return null
  const reason = `node ${storeNameOf(target)}, which held the backups of target ${target.Name}, was removed from the cluster`
  return withRemedy(reason, remedyOf(target))
}

/** Returns a warning for each target that loses its backups with this node. */
export const storeRemovalWarnings = (catalog: CatalogReader, node: string): string[] =>
  backupTargetsOf(catalog)
    .filter(({ StoreNode }) => StoreNode === node)
    .map(
      (target) =>
        `node ${storeNameOf(target)} holds the backups of target ${target.Name}. They stay on its disk, in the folder beside its data directory whose name ends in -backups. They cannot be restored, and new ones fail, until you ${remedyOf(target)}`,
    )

/**
 * Gives a target whose node was removed to the node that has joined under its name. A node that takes
 * the name later by a rename does not count, because a worker can rename itself.
 */
export function planStoreNodes(catalog: CatalogReader, nowMs: number): Change[] {
  return catalog.list(targetKind).flatMap((stored): Change[] => {
    const { StoreRemovedAtMs, ...target } = typedBody(targetKind, stored)
    if (explainRemovedStore(catalog, target) === null) return []
    const [successor, ...others] = nodesOf(catalog).filter(
      ({ name, createdAtMs }) =>
        name === storeNameOf(target) && createdAtMs >= (StoreRemovedAtMs ?? 0),
    )
    const change =
      successor !== undefined && others.length === 0
        ? { StoreNode: successor.id }
        : StoreRemovedAtMs === undefined && { StoreRemovedAtMs: nowMs }
    if (change === false) return []
    const body = toJson({ ...target, ...change })
    const object = { kind: targetKind, id: stored.id, claims: [], body }
    return [{ kind: 'update', object, ifVersion: stored.version }]
  })
}
