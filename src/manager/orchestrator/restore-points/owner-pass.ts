// One restore point in one pass, with the services and tasks that it concerns.
import { isInFuture } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { RestorePointRecord } from '#model/observed.ts'
import { releaseIdOf, releasesOf } from '#model/releases/release.ts'
import type { ServiceView } from '#model/service.ts'
import { mayRun, type TaskView } from '#model/task.ts'
import { reportOf, servicesOfOwner, type RestorePoint } from '#model/volumes/restore-point.ts'
import type { ChangeSet } from '../change-set.ts'
import { requestsBeforeStop } from '../probe-requests.ts'

/** What the rules for one restore point read. The owner's services are in the scope of the pass. */
export class OwnerPass {
  readonly changeSet: ChangeSet
  readonly owner: string
  readonly point: RestorePoint
  readonly services: readonly ServiceView[]

  constructor(changeSet: ChangeSet, owner: string, point: RestorePoint) {
    this.changeSet = changeSet
    this.owner = owner
    // A manager with a faster clock may have begun the phase.
    this.point = point.StepAtMs > changeSet.nowMs ? { ...point, StepAtMs: changeSet.nowMs } : point
    this.services = servicesOfOwner(changeSet.catalog, owner, point).map(
      (stored) => changeSet.service(stored.id) ?? stored,
    )
  }

  /** The tasks of the services, with the edits of the pass. */
  get tasks(): TaskView[] {
    return this.services.flatMap(({ id }) => this.changeSet.tasksOf(id))
  }

  /** Returns a node's report on the current phase. */
  reportOf(node: NodeId): RestorePointRecord | undefined {
    return reportOf(this.changeSet.observed, this.point, node)
  }

  /** Whether the phase has lasted for `limitMs` under this leader. Otherwise it asks for a pass at that time. */
  hasLasted(limitMs: number): boolean {
    const { nowMs, leadsSinceMs } = this.changeSet
    const sinceMs = Math.max(this.point.StepAtMs, leadsSinceMs)
    if (nowMs - sinceMs >= limitMs) return true
    this.changeSet.requeueAt(null, sinceMs + limitMs)
    return false
  }

  /** Whether `limitMs` have passed since a time, under any leader. Otherwise it asks for a pass at that time. */
  hasPassed(sinceMs: number, limitMs: number): boolean {
    const { nowMs } = this.changeSet
    if (nowMs - sinceMs >= limitMs || isInFuture(sinceMs, nowMs)) return true
    this.changeSet.requeueAt(null, sinceMs + limitMs)
    return false
  }

  /** Whether the leader has given a node up. */
  isDown(node: NodeId): boolean {
    return (this.changeSet.node(node)?.state ?? 'down') === 'down'
  }

  nameOf(node: NodeId): string {
    return this.changeSet.node(node)?.name ?? node
  }
}

/** Removes a restore point whose room is needed, and notes that in the release that has made it. */
export function removeForRoom(
  changeSet: ChangeSet,
  id: string,
  { Id, Stack = '' }: RestorePoint,
): void {
  changeSet.replaceRestorePoint(id, null)
  for (const stored of releasesOf(changeSet.catalog, Stack)) {
    if (stored.RestorePoint !== Id) continue
    const release = changeSet.releaseOf(releaseIdOf(stored)) ?? stored
    changeSet.replaceRelease({ ...release, HasLostRestorePoint: true })
  }
}

/** Whether a task waits only for the restore point, and for the stop of its predecessor. */
export const isPrepared = (task: TaskView): boolean =>
  task.isRunnable && task.state === 'ready' && requestsBeforeStop(task).length === 0

/** Whether the task that a stop-first task replaces may still run. */
export function awaitsPredecessor(changeSet: ChangeSet, { body }: TaskView): boolean {
  const predecessor = changeSet.task(body.StartsAfter ?? '')
  return predecessor !== undefined && mayRun(predecessor)
}
