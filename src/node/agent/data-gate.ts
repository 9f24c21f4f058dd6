import type { Mount } from '#model/container-spec.ts'
import type { TaskView } from '#model/task.ts'
import { writtenSourcesOf } from '#model/volumes/mounts.ts'
import type { ContainerSummary } from '../containers/container-engine.ts'
import {
  findEarlierWriter,
  type DataCheck,
  type StoppingContainer,
  type TaskVolumes,
} from './task-data.ts'

/** A task of this node, as far as the gate needs it. `TaskController` implements it. */
export interface GatedTask {
  readonly id: string
  /** Whether the task's container runs, or that is not known. */
  readonly mayRun: boolean
  /** The mounts of its spec, with templates expanded. */
  readonly mounts: readonly Mount[]
}

const ready: DataCheck = { kind: 'ready', isEmpty: false }

/** Decides whether the container of a task may be created and started, from all tasks of the node. */
export class DataGate {
  readonly #volumes: TaskVolumes | undefined
  readonly #controllers: ReadonlyMap<string, GatedTask>
  #assigned: ReadonlyMap<string, TaskView> = new Map()
  /** Running containers without a controller, by task id, with what they mount writable. */
  #orphans = new Map<string, readonly string[]>()

  constructor(controllers: ReadonlyMap<string, GatedTask>, volumes: TaskVolumes | undefined) {
    this.#controllers = controllers
    this.#volumes = volumes
  }

  setTasks(tasks: readonly TaskView[]): void {
    this.#assigned = new Map(tasks.map((task) => [task.id, task]))
  }

  /** Sets the listed containers that have no controller. */
  setOrphans(containers: Iterable<ContainerSummary>): void {
    this.#orphans = new Map()
    for (const { taskId, writesTo } of containers) if (writesTo) this.#orphans.set(taskId, writesTo)
  }

  /** Forgets an orphaned container, because it has stopped or has got a controller. */
  forgetOrphan(taskId: string): void {
    this.#orphans.delete(taskId)
  }

  /** Whether this node is no longer the home of one of the task's volumes, as after a failover. */
  isOnFormerHome(task: TaskView): boolean {
    return this.#volumes?.check(task).kind === 'stop'
  }

  /** Whether a task may start, or continue if it has started. */
  checkStart(task: TaskView, mounts: readonly Mount[], hasStarted: boolean): DataCheck {
    if (mounts.length === 0) return ready
    const check = this.#volumes?.check(task) ?? ready
    if (check.kind === 'stop') return check
    if (hasStarted) return ready
    return check.kind === 'ready' && task.desired === 'running'
      ? this.#checkWriters(task, mounts)
      : check
  }

  /**
   * Whether a task's container may be created. That happens while its predecessor still runs,
   * unless the engine would then copy files into a volume that a stopping container uses.
   */
  async checkCreate(task: TaskView, mounts: readonly Mount[]): Promise<DataCheck> {
    const check = (await this.#volumes?.prepare(task, mounts)) ?? ready
    return check.kind === 'ready' && check.isEmpty ? this.#checkWriters(task, mounts) : check
  }

  #checkWriters(task: TaskView, mounts: readonly Mount[]): DataCheck {
    const sources = writtenSourcesOf(mounts)
    const earlier = sources.length > 0 && findEarlierWriter(task, sources, this.#stopping())
    if (!earlier) return ready
    const source = earlier.sources.find((one) => sources.includes(one))
    return {
      kind: 'wait',
      reason: `waiting until task ${earlier.taskId} has stopped: it uses ${source}`,
    }
  }

  #stopping(): StoppingContainer[] {
    const stopping: StoppingContainer[] = []
    for (const [taskId, sources] of this.#orphans) {
      stopping.push({ taskId, task: this.#assigned.get(taskId), sources })
    }
    for (const controller of this.#controllers.values()) {
      if (!controller.mayRun) continue
      const task = this.#assigned.get(controller.id)
      if (task?.isRunnable === true) continue
      stopping.push({ taskId: controller.id, task, sources: writtenSourcesOf(controller.mounts) })
    }
    return stopping
  }
}
