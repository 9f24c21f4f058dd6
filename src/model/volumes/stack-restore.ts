// The volumes of a stack, and the hold that keeps their tasks stopped until all of them are restored.
import type { CatalogIndex, CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { memoize, typedBody } from '../catalog-object.ts'
import { servicesInStack, stackOfService } from '../service.ts'
import { repositoriesFor } from './copies.ts'
import { usesByName, usesOfHome } from './users.ts'
import { volumesNamed, volumesOf, volumeView, type VolumeView } from './volume.ts'

const volumesByRestoredStack: CatalogIndex = {
  kind: 'volume',
  keyOf: (object) => typedBody('volume', object).StackRestore?.Stack,
}

/** Lists the stacks whose restore holds volumes. */
export const stacksInRestore = (catalog: CatalogReader): readonly string[] =>
  catalog.keys(volumesByRestoredStack)

/** Lists the volumes that the restore of a stack holds. */
export const volumesInRestore = (catalog: CatalogReader, stack: string): VolumeView[] =>
  catalog.lookup(volumesByRestoredStack, stack).map(volumeView)

/** Whether a transfer is replacing the data of a volume. A move keeps the data. */
export const isBeingRestored = ({ body: { Transfer } }: VolumeView): boolean =>
  Transfer !== undefined && Transfer.Source.Kind !== 'node'

/**
 * Returns the state of a stack's restore.
 *
 * - `running`: a transfer is under way.
 * - `ended`: every volume is restored, or none has changed. The tasks may start.
 * - `incomplete`: only some volumes are restored. The tasks wait for an operator.
 */
export function stackRestoreState(
  catalog: CatalogReader,
  stack: string,
): 'running' | 'ended' | 'incomplete' {
  const { isRunning, isComplete, hasChanged } = progressOf(
    catalog.lookup(volumesByRestoredStack, stack),
  )
  if (isRunning) return 'running'
  return isComplete || !hasChanged ? 'ended' : 'incomplete'
}

/** Sums up the volumes of one restore. The report on each of them asks for it. */
const progressOf = memoize((objects: readonly StoredObject[]) => {
  const volumes = objects.map(volumeView)
  return {
    isRunning: volumes.some(isBeingRestored),
    isComplete: volumes.every(({ body }) => body.StackRestore?.IsDone),
    hasChanged: volumes.some(({ body }) => body.StackRestore?.HasChanged),
  }
})

/** Whether the restore of a stack has failed for this volume, and waits for an operator. */
export const isUnrestored = (
  catalog: CatalogReader,
  { body: { StackRestore } }: VolumeView,
): boolean =>
  StackRestore?.IsDone === false && stackRestoreState(catalog, StackRestore.Stack) === 'incomplete'

/**
 * Lists the volumes that a stack mounts, or that its restore holds. A volume that the stack only
 * reads is left out if a service outside the stack writes to it, because the data is that service's.
 */
export function volumesOfStack(catalog: CatalogReader, stack: string): VolumeView[] {
  const allUses = usesByName(catalog)
  return volumesOf(catalog).filter((volume) => {
    if (volume.body.StackRestore?.Stack === stack) return true
    const { name } = volume
    const uses = usesOfHome(allUses.get(name) ?? [], volume, volumesNamed(catalog, name))
    const writers = uses.filter(({ mount }) => mount.isWritable)
    const owners = writers.length > 0 ? writers : uses
    return owners.some(({ service }) => stackOfService(service) === stack)
  })
}

const isVolumeName = (catalog: CatalogReader, name: string): boolean =>
  volumesNamed(catalog, name).length > 0 ||
  usesByName(catalog).has(name) ||
  repositoriesFor({ catalog }, { id: null, name }).length > 0

/**
 * Returns the stack that a reference names, or undefined. A volume of the same name comes first,
 * because a command then changes less; `stack/NAME` always means the stack.
 */
export function stackNamedBy(catalog: CatalogReader, reference: string): string | undefined {
  const stack = reference.replace(/^stack\//, '')
  const exists =
    servicesInStack(catalog, stack).length > 0 || volumesInRestore(catalog, stack).length > 0
  return exists && !isVolumeName(catalog, reference) ? stack : undefined
}

/** Returns the command that restores a stack, or continues its restore. */
export const restoreStackCommand = (catalog: CatalogReader, stack: string): string =>
  `meshctl volume restore ${isVolumeName(catalog, stack) ? 'stack/' : ''}${stack}`
