// Counts the processes of tasks that the kernel has killed for lack of memory. The engine's `oom` events
// cannot do that: with cgroups v1, there is none if the machine runs out of memory, and every container
// gets one if a parent cgroup does.
// See `test/findings/docker-oom-flag-on-bystander.sh`.
import type { DriverDeps } from '#mesh/base/log.ts'
import type { ContainerStatus } from '#model/container-status.ts'
import { maxOomServices, oomRetentionMs, type OomKills } from '#model/observed.ts'
import type { TaskView } from '#model/task.ts'
import { sigkillExitCode } from '../task/task-result.ts'
import type { OomCounters } from './oom-counters.ts'

export interface OomMonitorDeps extends DriverDeps {
  readonly counters: OomCounters
  /** Receives the kills of the last day when they have changed. */
  readonly onChange: (kills: readonly OomKills[]) => void
}

/** What an `OomMonitor` needs to know of a task. */
export interface OomSubject extends Pick<TaskView, 'id' | 'serviceId'> {
  /** The memory limit of its spec, or 0. */
  readonly limitBytes: number
}

interface WatchedTask {
  readonly task: OomSubject
  readonly pid: number
  readonly readKills: () => number | null
  /** The last value of its container's counter. */
  kills: number
}

/** The kills of one service under one limit. */
interface KillHistory extends Omit<OomKills, 'count'> {
  /** The number of kills by the start of their period. */
  readonly periods: Map<number, number>
}

/** Kills are kept in periods of this length, which bounds the history of a service. */
const periodMs = 10 * 60_000
/** How long a kill that no running task accounts for may explain the exit of a task. */
const maxExitDelayMs = 30_000
/** Least time between two reports, because each one is gossiped to all nodes. */
const minReportPauseMs = 30_000

/**
 * Assigns the machine's OOM kills to tasks, and keeps them for a day.
 *
 * The counter of a running container shows the kills of its child processes. That counter ends with
 * the container, so an exit counts if it looks like a kill, and the machine has a recent kill that
 * no running task accounts for.
 */
export class OomMonitor {
  readonly #deps: OomMonitorDeps
  /** The tasks whose containers have not been seen to exit, by id. */
  readonly #watched = new Map<string, WatchedTask>()
  /** By service and limit. The history with the latest kill is last. */
  readonly #histories = new Map<string, KillHistory>()
  #machineKills: number | null
  /** The recent kills of the machine that no task accounts for. */
  #unassigned = 0
  #unassignedUntilMs = 0
  #isChanged = false
  #reportDueMs = 0

  constructor(deps: OomMonitorDeps) {
    this.#deps = deps
    this.#machineKills = deps.counters.ofMachine()
  }

  /** Looks for new kills, and reports changes. Without a kill on the machine, it reads one file. */
  check(): void {
    this.#readCounters()
    this.#expire()
    this.#report()
  }

  /**
   * Follows the inspections of a task's container; null means that it has none.
   *
   * @param isStopping - The agent stops the task, and may have sent SIGKILL itself.
   */
  onInspected(task: OomSubject, container: ContainerStatus | null, isStopping: boolean): void {
    this.#readCounters()
    if (container?.exitCode === null) {
      if (this.#watched.get(task.id)?.pid !== container.pid) this.#watch(task, container)
      return
    }

    if (!this.#watched.delete(task.id) || container === null) return
    // The engine's flag also covers a child process whose parent has then exited by itself.
    const hasSigkill = container.exitCode === sigkillExitCode && !isStopping
    if (container.isOutOfMemory || hasSigkill) this.#claim(task, 1)
  }

  /** Forgets a task. Its kills are kept. */
  forget(taskId: string): void {
    this.#watched.delete(taskId)
  }

  /** Begins to follow a container. Its kills from before this daemon's start have no time, and do not count. */
  #watch(task: OomSubject, { id, pid }: ContainerStatus): void {
    const readKills = this.#deps.counters.ofContainer(pid, id)
    const kills = readKills() ?? 0
    this.#claim(task, kills)
    this.#watched.set(task.id, { task, pid, readKills, kills })
  }

  #readCounters(): void {
    const { counters, clock } = this.#deps
    const nowMs = clock.monotonicMs()
    if (nowMs >= this.#unassignedUntilMs) this.#unassigned = 0

    const before = this.#machineKills
    this.#machineKills = counters.ofMachine() ?? before
    if (before === null || this.#machineKills === null || this.#machineKills === before) return
    this.#unassigned += this.#machineKills - before
    this.#unassignedUntilMs = nowMs + maxExitDelayMs

    for (const watched of this.#watched.values()) {
      const kills = watched.readKills() ?? 0
      if (kills <= watched.kills) continue
      this.#count(watched.task, kills - watched.kills)
      watched.kills = kills
    }
  }

  /** Gives a task at most `kills` of the kills that no task accounts for. */
  #claim(task: OomSubject, kills: number): void {
    const claimed = Math.min(kills, this.#unassigned)
    if (claimed > 0) this.#count(task, claimed)
  }

  #count({ id, serviceId: service, limitBytes }: OomSubject, kills: number): void {
    const { clock, log } = this.#deps
    this.#unassigned -= kills
    log.warn({ task: id, kills, limitBytes }, 'the kernel killed a process for lack of memory')

    const key = `${service} ${limitBytes}`
    const lastAtMs = Math.round(clock.nowMs())
    const periods = this.#histories.get(key)?.periods ?? new Map<number, number>()
    const startMs = lastAtMs - (lastAtMs % periodMs)
    periods.set(startMs, (periods.get(startMs) ?? 0) + kills)

    this.#histories.delete(key)
    this.#histories.set(key, { service, limitBytes, lastAtMs, periods })
    const [oldest = ''] = this.#histories.keys()
    if (this.#histories.size > maxOomServices) this.#histories.delete(oldest)
    this.#isChanged = true
  }

  #expire(): void {
    const nowMs = this.#deps.clock.nowMs()
    for (const [key, { periods }] of this.#histories) {
      for (const startMs of periods.keys()) {
        if (Math.abs(nowMs - startMs) < oomRetentionMs + periodMs) continue
        periods.delete(startMs)
        this.#isChanged = true
      }
      if (periods.size === 0) this.#histories.delete(key)
    }
  }

  #report(): void {
    const nowMs = this.#deps.clock.monotonicMs()
    if (!this.#isChanged || nowMs < this.#reportDueMs) return
    this.#isChanged = false
    this.#reportDueMs = nowMs + minReportPauseMs

    const kills = Array.from(this.#histories.values(), ({ periods, ...rest }) => ({
      ...rest,
      count: [...periods.values()].reduce((sum, each) => sum + each, 0),
    }))
    this.#deps.onChange(kills)
  }
}
