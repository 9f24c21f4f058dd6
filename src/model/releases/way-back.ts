// The restore point that a rollback with data would take. A full disk spares it for a while.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { chooseRestorePoint } from '../data-rollback.ts'
import type { Observed } from '../observed.ts'
import { serviceById } from '../service.ts'
import { homesOf, restorePointsByOwner, type RestorePoint } from '../volumes/restore-point.ts'
import { releasesOf, type Release } from './release.ts'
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

/** Finds the restore point from before the last release that has succeeded. Failed hot fixes make later ones. */
export function findPointBeforeLastSuccess(
  catalog: CatalogReader,
  stack: string,
): RestorePoint | undefined {
  const release = releasesOf(catalog, stack).find(({ State }) => State === 'succeeded')
  if (release === undefined || release.Rollback) return undefined
  return findRestorePointFor(catalog, { kind: 'found', release, set: 'Before' })
}

/**
 * Finds the first of the releases that have failed in a row before a restore point was made, with its own restore
 * point. The later one may have what such a release did to the data.
 */
export function findEarlierFailure(
  catalog: CatalogReader,
  { Id, Stack = '' }: RestorePoint,
): { readonly release: Release; readonly point: RestorePoint } | undefined {
  const releases = releasesOf(catalog, Stack)
  const earlier = releases.slice(releases.findLastIndex((it) => it.RestorePoint === Id) + 1)
  const lastSuccess = earlier.findIndex(({ State }) => State === 'succeeded')
  const points = (restorePointsByOwner(catalog).get(Stack) ?? []).map(([, point]) => point)

  return earlier
    .slice(0, Math.max(lastSuccess, 0))
    .flatMap((release) => {
      const point = points.find((it) => it.Id === release.RestorePoint && it.Phase === 'ready')
      return point ? { release, point } : []
    })
    .at(-1)
}

/** Whether a home of a restore point reports that its disk is about to be full. */
export const isOnFullDisk = ({ nodes }: Observed, point: RestorePoint): boolean =>
  homesOf(point).some((home) => nodes.get(home)?.diskPressure?.level === 'critical')
