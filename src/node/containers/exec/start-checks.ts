// The health checks that meshd runs itself while a container starts: the early checks of a task that
// clients may wait for, and `Healthcheck.StartInterval` for engines before 25, which ignore it.
import { Readable } from 'node:stream'
import { finished } from 'node:stream/promises'
import type { ContainerInspectInfo } from 'dockerode'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import { withDeadline } from '#platform/runtime/deadline.ts'
import type { ContainerRequest, ContainerState } from '../container-engine.ts'
import { earlyCheckPauseMs } from '../early-checks.ts'
import { defaultHealthRetries, lastHealthOutput } from '../health-log.ts'
import type { TaskAccess } from '../task-access.ts'

/** The first API version with `StartInterval` is 1.44. */
const startIntervalMinor = 44
/** Docker's default for the interval and for the timeout of a health check. */
const defaultDurationNs = 30e9
/** Shortest pause between two inspections while the engine itself checks at the start interval. */
const minInspectPauseMs = 1000
/** Longest pause between two inspections. A pause also delays the end of the process after `close`. */
const maxInspectPauseMs = 5000

type CheckRequest = Pick<ContainerRequest, 'settings' | 'hasEarlyChecks'>

interface ContainerChecks {
  /** The container gets early checks, also outside its start period. */
  readonly isEarly: boolean
  /** Its engine applies `StartInterval`. */
  readonly hasStartInterval: boolean
  /** The start interval of the spec in nanoseconds, or 0. An older engine does not store it. */
  readonly StartInterval: number
  /** The result of these checks, which stands until the engine has a result of its own. */
  verdict: Pick<ContainerState, 'health' | 'isHealthyEarly' | 'healthOutput'> | null
}

interface StartChecksDeps {
  readonly clock: Clock
  readonly inspect: (id: string) => Promise<ContainerInspectInfo | null>
  readonly access: (info: ContainerInspectInfo) => Promise<TaskAccess>
  readonly onVerdict: (id: string) => void
  /** Whether a copy pauses the container, or is about to. Engine 20.10 is slow to thaw one whose exec is starting. */
  readonly isPaused: (id: string) => boolean
}

/**
 * Runs the health check of a starting container by exec, until it passes or the engine has a result of
 * its own. A failure of these checks never counts, so only the engine's checks make a container unhealthy.
 * After a restart of the daemon, a container waits for the engine's verdict.
 */
export class StartChecks {
  readonly #deps: StartChecksDeps
  /** The containers that need these checks, by id. */
  readonly #checks = new Map<string, ContainerChecks>()

  constructor(deps: StartChecksDeps) {
    this.#deps = deps
  }

  /** Notes a new container, if it gets early checks or has a start interval that its engine ignores. */
  add(id: string, request: CheckRequest, apiMinor: number): void {
    const isEarly = request.hasEarlyChecks === true
    const hasStartInterval = apiMinor >= startIntervalMinor
    if (isEarly || (request.settings.Healthcheck?.StartInterval && !hasStartInterval)) {
      const StartInterval = request.settings.Healthcheck?.StartInterval ?? 0
      this.#checks.set(id, { isEarly, hasStartInterval, StartInterval, verdict: null })
    }
  }

  /** Checks a container that has just started. It never rejects: the engine's own check follows. */
  async run(id: string): Promise<void> {
    const { clock, inspect } = this.#deps
    const checks = this.#checks.get(id)
    if (checks === undefined) return
    const startedMs = clock.monotonicMs()
    while (this.#checks.has(id)) {
      const info = await inspect(id).catch(() => null)
      if (!info?.State.Running || info.State.Health?.Status !== 'starting') return

      // The engine has merged the health check of the spec with the health check of the image.
      const { StartPeriod = 0, StartInterval = checks.StartInterval } =
        info.Config.Healthcheck ?? {}
      const ageMs = clock.monotonicMs() - startedMs
      const isInStartPeriod = ageMs < StartPeriod / 1e6
      const pauseMs = earlyCheckPauseMs({ StartPeriod, StartInterval }, ageMs)
      if (pauseMs === null || !(checks.isEarly || isInStartPeriod)) return

      const isLeftToEngine = checks.hasStartInterval && StartInterval > 0 && isInStartPeriod
      const isSkipped = isLeftToEngine || this.#deps.isPaused(id)
      const hasPassed = !isSkipped && (await this.#passes(info).catch(() => false))
      if (hasPassed) return this.#followEngine(info, checks)
      await sleep(clock, Math.max(pauseMs, isLeftToEngine ? minInspectPauseMs : 0))
    }
  }

  /** Gives a container the verdict of these checks, from the first success until the engine has a result. */
  apply(state: ContainerState): ContainerState {
    const verdict = state.health === 'starting' ? this.#checks.get(state.id)?.verdict : null
    return verdict ? { ...state, ...verdict } : state
  }

  /** Forgets a container, and ends its checks. */
  remove(id: string): void {
    this.#checks.delete(id)
  }

  /** Ends all checks. */
  close(): void {
    this.#checks.clear()
  }

  /**
   * Reports a success, and then counts the engine's failed checks. A success ends the start period, but
   * the engine does not know of this success, and would ignore failures while the task serves.
   */
  async #followEngine(
    { Id, Config }: ContainerInspectInfo,
    checks: ContainerChecks,
  ): Promise<void> {
    const { clock, inspect, onVerdict } = this.#deps
    const passedAtMs = clock.nowMs()
    checks.verdict = { health: 'healthy', isHealthyEarly: true }
    onVerdict(Id)

    const { Interval, Retries, StartPeriod } = Config.Healthcheck ?? {}
    if (!StartPeriod) return

    // The engine keeps only its last five results, so each is noted by the time at which it began.
    const failures = new Set<string>()
    const intervalMs = (Interval || defaultDurationNs) / 1e6
    const pauseMs = Math.min(Math.max(minInspectPauseMs, intervalMs), maxInspectPauseMs)
    while (this.#checks.has(Id)) {
      await sleep(clock, pauseMs)
      const { Running, Health } = (await inspect(Id).catch(() => null))?.State ?? {}
      if (!Running || Health?.Status !== 'starting') return

      for (const { Start } of Health.Log) if (Date.parse(Start) > passedAtMs) failures.add(Start)
      if (failures.size < (Retries || defaultHealthRetries)) continue
      checks.verdict = { health: 'unhealthy', ...lastHealthOutput(Health.Log) }
      return onVerdict(Id)
    }
  }

  /**
   * Runs the health check once. An exec cannot be killed, so a check that has timed out gets one more
   * interval to end. Otherwise hanging checks would pile up in the container.
   */
  #passes(info: ContainerInspectInfo): Promise<boolean> {
    const { clock, access } = this.#deps
    const { Healthcheck } = info.Config
    const Cmd = healthCommandOf(info)
    const spec = { Cmd, Env: [], User: '', WorkingDir: '', AttachStdin: false, Terminal: null }
    const timeoutMs = (Healthcheck?.Timeout || defaultDurationNs) / 1e6
    const intervalMs = (Healthcheck?.Interval || defaultDurationNs) / 1e6

    return withDeadline(clock, timeoutMs + intervalMs, async (signal) => {
      const command = await (await access(info)).exec(spec, signal)
      const startedMs = clock.monotonicMs()
      await finished(Readable.from(command.output).resume())
      const isInTime = clock.monotonicMs() - startedMs <= timeoutMs
      return isInTime && (await command.exitCode()) === 0
    })
  }
}

/** Returns the command of a container's health check. It is empty without a check. */
export function healthCommandOf({ Config }: ContainerInspectInfo): string[] {
  const { Healthcheck, Shell } = Config as typeof Config & { Shell?: string[] | null }
  const [kind, ...words] = Healthcheck?.Test ?? []
  return kind === 'CMD-SHELL' ? [...(Shell ?? ['/bin/sh', '-c']), ...words] : words
}
