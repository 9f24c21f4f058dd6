// `Healthcheck.StartInterval` for engines before 25, which ignore it and run the first health check
// only after a whole `Interval`.
import { Readable } from 'node:stream'
import { finished } from 'node:stream/promises'
import type { ContainerInspectInfo } from 'dockerode'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import { withDeadline } from '#platform/runtime/deadline.ts'
import type { ContainerState } from '../container-engine.ts'
import type { TaskAccess } from '../task-access.ts'

/** The first API version with `StartInterval` is 1.44. */
const startIntervalMinor = 44
/** Docker's default timeout of one health check. */
const defaultTimeoutNs = 30e9

interface StartChecksDeps {
  readonly clock: Clock
  readonly inspect: (id: string) => Promise<ContainerInspectInfo | null>
  readonly access: (info: ContainerInspectInfo) => Promise<TaskAccess>
  readonly onPassed: (id: string) => void
}

/**
 * Runs the health check of a starting container by exec, until it passes, the engine has a result of
 * its own, or the start period ends. A failure never counts. After a restart of the daemon, a
 * container waits for the engine's check.
 */
export class StartChecks {
  readonly #deps: StartChecksDeps
  /**
   * The start interval of each container that needs these checks, and whether a check has passed,
   * by container id.
   */
  readonly #checks = new Map<string, { readonly intervalMs: number; hasPassed: boolean }>()

  constructor(deps: StartChecksDeps) {
    this.#deps = deps
  }

  /** Notes a new container, unless it sets no start interval or its engine applies that. */
  add(id: string, intervalNs: number | undefined, apiMinor: number): void {
    if (intervalNs && apiMinor < startIntervalMinor) {
      this.#checks.set(id, { intervalMs: intervalNs / 1e6, hasPassed: false })
    }
  }

  /** Checks a container that has just started. It never rejects: the engine's own check follows. */
  async run(id: string): Promise<void> {
    const { clock, inspect, onPassed } = this.#deps
    const check = this.#checks.get(id)
    if (check === undefined) return
    const startedMs = clock.monotonicMs()
    while (this.#checks.has(id)) {
      const info = await inspect(id).catch(() => null)
      if (!info?.State.Running || info.State.Health?.Status !== 'starting') return
      if (clock.monotonicMs() - startedMs >= (info.Config.Healthcheck?.StartPeriod ?? 0) / 1e6) {
        return
      }
      check.hasPassed = await this.#passes(info).catch(() => false)
      if (check.hasPassed) return onPassed(id)
      await sleep(clock, check.intervalMs)
    }
  }

  /** Reports a container as healthy from the first check that passed until the engine has a result. */
  apply(state: ContainerState): ContainerState {
    const isHealthy = state.health === 'starting' && this.#checks.get(state.id)?.hasPassed === true
    return isHealthy ? { ...state, health: 'healthy' } : state
  }

  /** Forgets a container, and ends its checks. */
  remove(id: string): void {
    this.#checks.delete(id)
  }

  /** Ends all checks. */
  close(): void {
    this.#checks.clear()
  }

  #passes(info: ContainerInspectInfo): Promise<boolean> {
    const { Healthcheck, Shell } = info.Config as typeof info.Config & { Shell?: string[] | null }
    const [kind, ...words] = Healthcheck?.Test ?? []
    const Cmd = kind === 'CMD-SHELL' ? [...(Shell ?? ['/bin/sh', '-c']), ...words] : words
    const spec = { Cmd, Env: [], User: '', WorkingDir: '', AttachStdin: false, Terminal: null }
    const timeoutMs = (Healthcheck?.Timeout || defaultTimeoutNs) / 1e6
    return withDeadline(this.#deps.clock, timeoutMs, async (signal) => {
      const command = await (await this.#deps.access(info)).exec(spec, signal)
      await finished(Readable.from(command.output).resume())
      return (await command.exitCode()) === 0
    })
  }
}
