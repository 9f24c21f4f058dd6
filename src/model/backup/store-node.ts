// What becomes of a `node:` target when its node is removed from the cluster.
import type { Problem } from '#mesh/base/mesh-error.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { typedBody, updateChange } from '../catalog-object.ts'
import { nodeById, nodesOf } from '../node.ts'
import { repositoriesOf } from './repository.ts'
import { backupTargetsOf, targetKind, type BackupTarget } from './target.ts'

const storeNameOf = ({ Address }: BackupTarget): string => Address.replace(/^node:/, '')

const remedyOf = (target: BackupTarget): string =>
  `join a machine named ${storeNameOf(target)}, or run \`meshctl backup target update ${target.Name} --address node:NAME\``

/** Returns the problem if the node of a target was removed, or else null. */
export function explainRemovedStore(catalog: CatalogReader, target: BackupTarget): Problem | null {
  if (target.StoreNode === undefined || nodeById(catalog, target.StoreNode)) return null
  const what = `node ${storeNameOf(target)}, which held the backups of target ${target.Name}, was removed from the cluster`
  return { what, hint: remedyOf(target) }
}

const maxFormerStores = 8
const whereTheyStay =
  'They stay on its disk, in the folder beside its data directory whose name ends in -backups'

/** Returns a warning for each target that loses backups with this node. */
export function storeRemovalWarnings(catalog: CatalogReader, node: string): string[] {
  return backupTargetsOf(catalog).flatMap((target) => {
    if (target.StoreNode === node) {
      return `node ${storeNameOf(target)} holds the backups of target ${target.Name}. ${whereTheyStay}. They cannot be restored, and new ones fail, until you ${remedyOf(target)}`
    }
    const lacksBackups = repositoriesOf(catalog).some(
      ({ Target, Backups }) =>
        Target === target.Name && Backups.some((it) => it.MissingSinceMs !== undefined),
    )
    if (!lacksBackups || !target.FormerStoreNodes?.some((it) => it === node)) return []
    return `node ${nodeById(catalog, node)?.name ?? node} was the address of target ${target.Name}, and may hold the only copies of its missing backups. ${whereTheyStay}. Copy them to ${target.Address}`
  })
}

/** Returns what a target remembers of its nodes when its address changes. */
export function formerStoresOf({
  StoreNode,
  FormerStoreNodes = [],
}: BackupTarget): Pick<BackupTarget, 'FormerStoreNodes'> {
  if (StoreNode === undefined) return {}
  const nodes = new Set([StoreNode, ...FormerStoreNodes])
  return { FormerStoreNodes: [...nodes].slice(0, maxFormerStores) }
}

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
    if (successor !== undefined && others.length === 0) {
      return [updateChange(stored, { ...target, StoreNode: successor.id })]
    }
    if (StoreRemovedAtMs !== undefined) return []
    return [updateChange(stored, { ...target, StoreRemovedAtMs: nowMs })]
  })
}
