import type { ServiceView } from '../model/service.ts'
import { newestFirst, runningAtMs, type TaskView } from '../model/task.ts'
import type { NextDeadline } from './next-deadline.ts'
import { decideRestart } from './restart.ts'
import { outgoingOf, type Slot } from './slot.ts'
import { isOutdated } from './task-dirty.ts'
import { deadlineMs, isUpdating, type UpdateProgress } from './update-progress.ts'

/**
 * How long a task of a drained node may wait for its successor to run. The operator wants the node
 * empty: a successor that cannot be placed or has failed holds that up no longer than this.
 */
const successorPatienceMs = 60_000

/** A first successor that has a node is only slow, and gets as long as it would in an update. */
function waitLimitMs({ successor }: Slot, sinceMs: number | null, service: ServiceView): number {
  const isStarting = successor?.createdAtMs === sinceMs && successor.node !== null
  return isStarting ? Math.max(successorPatienceMs, deadlineMs(service)) : successorPatienceMs
}

export interface SlotInProgress {
  readonly place: Slot
  readonly progress: UpdateProgress
}

export interface UpdateParallelism {
  /** Places whose task may be replaced now. */
  readonly mayMove: ReadonlySet<Slot>
  /** Places of drained nodes that were given long enough. */
  readonly mustLeave: ReadonlySet<Slot>
}

/** Updates and drains together change at most `parallelism` places of a service at a time. */
export function takeTurns(
  service: ServiceView,
  all: readonly SlotInProgress[],
  { nowMs, wake }: { readonly nowMs: number; readonly wake: NextDeadline },
): UpdateParallelism {
  const waits = new Map(all.map(({ place }) => [place, successorSince(place, service)]))
  const dueAtMs = (place: Slot): number => {
    const sinceMs = waits.get(place) ?? null
    return (sinceMs ?? nowMs) + waitLimitMs(place, sinceMs, service)
  }
  const isOverdue = (place: Slot): boolean => nowMs >= dueAtMs(place)
  for (const [place, sinceMs] of waits) {
    if (sinceMs !== null && !isOverdue(place)) wake.noLaterThan(dueAtMs(place))
  }
  // Where one finds no node, the others would wait for none.
  const isHopeless = all.some(
    ({ place: { successor } }) =>
      successor?.node === null && nowMs >= successor.createdAtMs + successorPatienceMs,
  )
  const leaving = all.flatMap(({ place }) => (place.leaving.length > 0 ? [place] : []))
  const mustLeave = new Set(leaving.filter((place) => isHopeless || isOverdue(place)))
  const isMoving = (place: Slot): boolean =>
    place.successor !== null && waits.get(place) !== null && !isOverdue(place)
  const busy = all.filter(({ place, progress }) => progress.isBusy || isMoving(place))
  const free = Math.max(0, service.rollout.parallelism - busy.length)
  const waiting = all
    .filter(({ place }) => awaitsItsTurn(place, service, nowMs) && !mustLeave.has(place))
    .sort(byNeed)
  return { mayMove: new Set(waiting.slice(0, free).map(({ place }) => place)), mustLeave }
}

function awaitsItsTurn(place: Slot, service: ServiceView, nowMs: number): boolean {
  if (place.successor !== null || place.isBlocked === true) return false
  if (place.leaving.length > 0) return true
  if (place.outdated.length === 0 || !isUpdating(service)) return false
  const [youngest] = newestFirst(place.tasks)
  const isFirstTry = youngest === undefined || outgoingOf(place).includes(youngest)
  return isFirstTry || decideRestart(place.tasks, service, nowMs).kind !== 'never'
}

/** Places that serve nobody lose nothing; where it failed already it may well fail again. */
function byNeed(left: SlotInProgress, right: SlotInProgress): number {
  return (
    Number(hasFailed(left)) - Number(hasFailed(right)) ||
    Number(isServing(left)) - Number(isServing(right)) ||
    left.place.slot - right.place.slot
  )
}

const hasFailed = ({ progress }: SlotInProgress): boolean => progress.failure !== null

const isServing = ({ place }: SlotInProgress): boolean =>
  outgoingOf(place).some((task) => task.state === 'running')

/**
 * Since when a drained task's successor was to run, the first one where several failed; null where
 * nobody waits for one.
 */
function successorSince({ tasks, leaving, successor }: Slot, service: ServiceView): number | null {
  if (successor?.state === 'running') return null
  const left = leaving.length > 0 ? leaving : justDrained(tasks, successor)
  if (left.length === 0) return null
  const leftAtMs = Math.max(...left.map((task) => task.createdAtMs))
  const later = tasks.filter(
    (task) =>
      task.createdAtMs >= leftAtMs && !left.includes(task) && !isOutdated(task, service, undefined),
  )
  return later.length === 0 ? null : Math.min(...later.map((task) => task.createdAtMs))
}

/** The task that had to stop before its successor could start. */
function justDrained(tasks: readonly TaskView[], successor: TaskView | null): TaskView[] {
  if (successor === null) return []
  // An abandoned successor that never ran can be younger than the drained task.
  const [before] = newestFirst(
    tasks.filter(
      (task) =>
        task !== successor && (runningAtMs(task) !== null || task.stopCause === 'node-drained'),
    ),
  )
  return before?.stopCause === 'node-drained' ? [before] : []
}
