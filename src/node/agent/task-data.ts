// The agent's rules for tasks with data: their volumes must be the valid copy, and an earlier
// container must have stopped writing.
import type { Mount } from '#model/container-spec.ts'
import { holdsSlot, type TaskView } from '#model/task.ts'

/** Whether the container of a task may be created or started. */
export type DataCheck =
  /**
   * The task may go ahead. With `isEmpty`, creating a container would copy files of the image into
   * a kept volume.
   */
  | { readonly kind: 'ready'; readonly isEmpty: boolean }
  /** The task must wait. `reason` is empty for a wait that is short or that the leader explains. */
  | { readonly kind: 'wait'; readonly reason: string }
  /** The task must stop, because another node has become the home. This node keeps its copy. */
  | { readonly kind: 'stop' }

/** The kept volumes of this node. `VolumeKeeper` implements it. */
export interface TaskVolumes {
  start(): void
  /** Follows the catalog, which must be current. */
  follow(): void
  /** Checks in the catalog whether a task's kept volumes let it run on this node. */
  check(task: TaskView): DataCheck
  /**
   * Like `check`, but also checks the markers on disk, and sets up a volume that is new. It never
   * rejects.
   */
  prepare(task: TaskView, mounts: readonly Mount[]): Promise<DataCheck>
  close(): void
}

/** A container on this node that should stop, and may still run. */
export interface StoppingContainer {
  readonly taskId: string
  /** The container's task, or undefined if that is no longer in the catalog. */
  readonly task: TaskView | undefined
  /** The volumes and paths that it mounts writable. */
  readonly sources: readonly string[]
}

/**
 * Finds a container that must end before `task` starts, because both write to one volume or path: an
 * earlier one of its slot, or one that was removed. Tasks of a start-first update do not match,
 * because the earlier one should stop only when its successor runs.
 */
export function findEarlierWriter(
  task: TaskView,
  sources: readonly string[],
  stopping: readonly StoppingContainer[],
): StoppingContainer | undefined {
  const precedes = (other: TaskView | undefined): boolean =>
    other === undefined ||
    !holdsSlot(other) ||
    (other.serviceId === task.serviceId && other.slot === task.slot)
  return stopping.find(
    (other) =>
      other.taskId !== task.id &&
      precedes(other.task) &&
      other.sources.some((source) => sources.includes(source)),
  )
}
