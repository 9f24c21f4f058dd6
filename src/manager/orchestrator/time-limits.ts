// The time limits of a service's waits.
import { isInFuture } from '#mesh/base/clock.ts'
import type { ServiceView } from '#model/service.ts'
import type { ChangeSet } from './change-set.ts'

/** Whether `limitMs` have passed since a time. Otherwise it asks for a pass when they will have. */
export function hasLasted(
  changeSet: ChangeSet,
  service: ServiceView,
  sinceMs: number,
  limitMs: number,
): boolean {
  const { nowMs, leadsSinceMs } = changeSet
  const dueAtMs = (isInFuture(sinceMs, nowMs) ? leadsSinceMs : sinceMs) + limitMs
  if (nowMs >= dueAtMs) return true

  // A release waits also for services outside the pass, and a service also while its release is paused.
  changeSet.requeueAt(null, dueAtMs)
  changeSet.requeueAt(service.id, dueAtMs)
  return false
}
