// What the steps of a restore point share.
import type { Clock } from '#mesh/base/clock.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import {
  restorePointsOf,
  type CopiedVolume,
  type RestorePointPhase,
} from '#model/volumes/restore-point.ts'
import { volumeById } from '#model/volumes/volume.ts'
import { copyFault } from '../copy/programs.ts'
import type { PauseContext } from '../data/pause.ts'
import { openPlace, type Place, type PlaceEngine } from '../data/place.ts'

/** What a step uses. `signal` aborts when the leader ends the phase. */
export interface StepContext {
  readonly catalog: () => CatalogReader
  readonly engine: PauseContext['engine'] & { readonly volumes: PlaceEngine }
  readonly clock: Clock
  readonly signal: AbortSignal
}

/** What is needed to find the data of a volume. */
export type NamedVolume = Pick<CopiedVolume, 'ID' | 'Name' | 'ExcludedParts'>

/** The phases in which a restore point has no copies. */
const endedPhases: readonly RestorePointPhase[] = ['skipped', 'aborted', 'restored']

/** Lists the ids of the restore points whose copies must stay. */
export const retainedIdsOf = (catalog: CatalogReader): Set<string> =>
  new Set(
    restorePointsOf(catalog).flatMap(([, { Id, Phase }]) =>
      endedPhases.includes(Phase) ? [] : Id,
    ),
  )

/**
 * Finds the data of a restore point's volume. It throws as `openPlace`.
 *
 * @param replacement - Set for a rollback. That also leaves alone what is excluded only now, such as the
 *   folder of a later stack.
 */
export function openCopiedVolume(
  { ID, Name, ExcludedParts = [] }: NamedVolume,
  { engine, catalog }: StepContext,
  replacement?: { readonly setAsideAs?: string },
): Promise<Place> {
  const volume = volumeById(catalog(), ID)
  if (volume === undefined) return Promise.reject(copyFault(`volume ${Name} was removed`))

  const added = (replacement && volume.body.ExcludedParts) ?? []
  const excluded = [...new Set([...ExcludedParts, ...added])]
  return openPlace(engine.volumes, volume, { ...replacement, excluded })
}
