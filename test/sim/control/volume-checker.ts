// The two rules for data. They read neither homes nor markers, so that they can check those.
import type { NodeId } from '#mesh/base/ids.ts'
import type { TaskView } from '#model/task.ts'
import type { ReportViolation } from '../seed-search.ts'
import type { FaultyEngine } from './faulty-engine.ts'

/** A machine as the checker sees it. */
interface MachineWithDisk {
  readonly id: NodeId
  readonly engine: FaultyEngine
}

/** The name of a task's own volume. `journal` is `ledger` after a rename. Of `store`, only slot 1 has one. */
function volumeOf({ serviceName, slot }: TaskView): string | null {
  if (serviceName === 'shards') return `shard-${slot}`
  if (serviceName === 'ledger' || serviceName === 'journal') return 'ledger'
  return serviceName === 'store' && slot === 1 ? 'store' : null
}

/**
 * Every container writes its task id to its volume when it starts. The next one must find that id,
 * and no other may be running, unless the operator has chosen other data since.
 */
export class VolumeChecker {
  readonly #report: ReportViolation
  /** By volume: the task that wrote last. */
  readonly #latest = new Map<string, string>()
  /** By task id: the volume of every task that was assigned. */
  readonly #volumes = new Map<string, string>()
  /** Tasks from before the operator's latest choice. They may still run on an isolated node. */
  readonly #superseded = new Set<string>()
  /** How many containers started on the data of an earlier one. */
  handovers = 0
  /** How many of those did so on another machine. */
  moves = 0
  /** By volume: the machine of the task that wrote last. */
  readonly #latestOn = new Map<string, NodeId>()

  constructor(report: ReportViolation) {
    this.#report = report
  }

  onTask(task: TaskView): void {
    const volume = task.node === null ? null : volumeOf(task)
    if (volume !== null) this.#volumes.set(task.id, volume)
  }

  /** The operator has adopted another copy, or an empty volume. */
  onChoice(volume: string): void {
    this.#latest.delete(volume)
    for (const [task, name] of this.#volumes) if (name === volume) this.#superseded.add(task)
  }

  /** A restore has ended, so the next container must find `data`. */
  onRestore(volume: string, data: string): void {
    this.#latest.set(volume, data)
  }

  onContainerStart(task: string, on: MachineWithDisk, machines: readonly MachineWithDisk[]): void {
    const name = this.#volumes.get(task)
    if (name === undefined) return
    for (const machine of machines) {
      for (const { taskId: other } of machine.engine.running) {
        if (other === task || this.#volumes.get(other) !== name) continue
        if (machine !== on && (this.#superseded.has(task) || this.#superseded.has(other))) continue
        this.#report('one writer', `${task} starts on ${name} beside ${other} on ${machine.id}`)
      }
    }
    if (this.#superseded.has(task)) return
    const volume = on.engine.disk.ensure(name)
    const latest = this.#latest.get(name)
    if (latest !== undefined) this.handovers++
    if (latest !== undefined && this.#latestOn.get(name) !== on.id) this.moves++
    this.#latestOn.set(name, on.id)
    if (latest !== undefined && volume.data !== latest) {
      const found = volume.data === '' ? 'nothing' : `the data of ${volume.data}`
      this.#report(
        'own data',
        `${task} finds ${found} in ${name} on ${on.id}, not that of ${latest}`,
      )
    }
    volume.data = task
    this.#latest.set(name, task)
  }
}
