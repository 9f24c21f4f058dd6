// The restore point that a rollback with data would take. A full disk spares it for a while.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { chooseRestorePoint } from '../data-rollback.ts'
import type { Observed } from '../observed.ts'
import { serviceById } from '../service.ts'
import { homesOf, type RestorePoint } from '../volumes/restore-point.ts'
import { releasesOf } from './release.ts'
import { findRestorePointFor, findRollbackTarget } from './rollback-target.ts'

/** How long a full disk spares the restore point after its deploy has ended well. */
const sparedMs = 86_400_000

/** The restore point of a plain rollback with data. */
interface WayBack {
  readonly point: RestorePoint
  readonly sparedUntilMs: number
}

/** @param owner - The name of a stack, or the id of a service. */
export function findWayBack(catalog: CatalogReader, owner: string): WayBack | undefined {
  const service = serviceById(catalog, owner)
  if (service !== undefined) {
    const point = chooseRestorePoint(catalog, owner)
    const isOpen = service.updateStatus?.State.endsWith('completed') === false
    const endedAtMs = isOpen ? Infinity : (point?.FinishedAtMs ?? 0)
    return point && { point, sparedUntilMs: endedAtMs + sparedMs }
  }

  const target = findRollbackTarget(catalog, owner, { HasData: true })
  const point = target.kind === 'found' ? findRestorePointFor(catalog, target) : undefined
  const [{ State, EndedAtMs = 0 } = {}] = releasesOf(catalog, owner)
  const endedAtMs = State === 'succeeded' || State === 'went back' ? EndedAtMs : Infinity
  return point && { point, sparedUntilMs: endedAtMs + sparedMs }
}

/** Whether a home of a restore point reports that its disk is about to be full. */
export const isOnFullDisk = ({ nodes }: Observed, point: RestorePoint): boolean =>
  homesOf(point).some((home) => nodes.get(home)?.diskPressure?.level === 'critical')
