import { execFile, type ChildProcess } from 'node:child_process'
import { afterRunning, type Clock } from '#mesh/base/clock.ts'
import type { Healthcheck } from '#model/container-spec.ts'
import { type ContainerState, lastLineOf } from '../container-engine.ts'
import { earlyCheckPauseMs } from '../early-checks.ts'

/** A health check, and the environment and directory of the task that it checks. */
export interface ProcessHealthOptions {
  readonly check: Healthcheck
  readonly env: Readonly<Record<string, string>>
  readonly cwd: string | undefined
  readonly clock: Clock
  readonly onChange: () => void
  /** See `ContainerRequest.hasEarlyChecks`. */
  readonly hasEarlyChecks?: boolean
}

const nsPerMs = 1e6
const defaultIntervalNs = 30e9
const defaultStartIntervalNs = 5e9
const defaultRetries = 3
const maxOutputBytes = 4096

/**
 * Runs the health check of a process task by Docker's rules: the first check comes after one
 * interval, failures in the start period do not count, and `Retries` failures in a row make the
 * task unhealthy.
 */
export class ProcessHealth {
  readonly #options: ProcessHealthOptions
  readonly #startedAtMs: number
  #status: ContainerState['health'] = 'starting'
  #output: string | null = null
  #failures = 0
  /** The monotonic time of the next regular check. */
  #dueAtMs = 0
  #child: ChildProcess | null = null
  #isClosed = false
  #cancel = (): void => {}

  constructor(options: ProcessHealthOptions) {
    this.#options = options
    this.#startedAtMs = options.clock.monotonicMs()
    this.#schedule()
  }

  get status(): ContainerState['health'] {
    return this.#status
  }

  /** The last line that the latest check printed. */
  get output(): string | null {
    return this.#output
  }

  close(): void {
    this.#isClosed = true
    this.#cancel()
    this.#kill()
  }

  get #isInStartPeriod(): boolean {
    const { check, clock } = this.#options
    const ageMs = clock.monotonicMs() - this.#startedAtMs
    return this.#status === 'starting' && ageMs < (check.StartPeriod ?? 0) / nsPerMs
  }

  #schedule(): void {
    if (this.#isClosed) return
    const { check, clock } = this.#options
    const intervalNs = this.#isInStartPeriod
      ? check.StartInterval || defaultStartIntervalNs
      : check.Interval || defaultIntervalNs
    this.#dueAtMs = clock.monotonicMs() + intervalNs / nsPerMs
    this.#awaitNextCheck()
  }

  /** Waits for the next regular check, or for an early check that comes before it. */
  #awaitNextCheck(): void {
    const { check, clock, hasEarlyChecks } = this.#options
    const nowMs = clock.monotonicMs()
    const isEarly = hasEarlyChecks === true && this.#status === 'starting'
    const earlyMs =
      (isEarly ? earlyCheckPauseMs(check, nowMs - this.#startedAtMs) : null) ?? Infinity
    const regularMs = Math.max(0, this.#dueAtMs - nowMs)
    this.#cancel = clock.after(Math.min(earlyMs, regularMs), () => this.#run(earlyMs < regularMs))
  }

  #run(isEarly: boolean): void {
    const { check, env, cwd, clock } = this.#options
    const [program = '', ...args] = commandOf(check)
    const options = {
      env: { ...env },
      cwd,
      maxBuffer: maxOutputBytes,
      killSignal: 'SIGKILL',
    } as const
    this.#child = execFile(program, args, options, (error, stdout, stderr) => {
      this.#cancel()
      this.#child = null
      if (this.#isClosed) return
      if (isEarly && error !== null) return this.#awaitNextCheck()
      this.#output = lastLineOf(`${stdout}${stderr}`)
      this.#recordResult(error === null)
      this.#schedule()
    })
    // The `timeout` option of execFile takes only whole milliseconds below 2^31.
    this.#cancel = afterRunning(clock, (check.Timeout || defaultIntervalNs) / nsPerMs, () =>
      this.#kill(),
    )
  }

  /**
   * Kills the running check. It also closes the pipes, which a child of the check may still hold
   * open.
   */
  #kill(): void {
    this.#child?.stdout?.destroy()
    this.#child?.stderr?.destroy()
    this.#child?.kill('SIGKILL')
  }

  #recordResult(isSuccess: boolean): void {
    if (isSuccess) {
      this.#failures = 0
      return this.#setStatus('healthy')
    }
    if (this.#isInStartPeriod) return
    this.#failures++
    const retries = this.#options.check.Retries || defaultRetries
    if (this.#failures >= retries) this.#setStatus('unhealthy')
  }

  #setStatus(status: ContainerState['health']): void {
    if (this.#status === status) return
    this.#status = status
    this.#options.onChange()
  }
}

/**
 * Whether the spec defines a test. An empty one means none, as there is no image to inherit from.
 */
export const hasHealthCheck = (check: Healthcheck | undefined): check is Healthcheck =>
  ['CMD', 'CMD-SHELL'].includes(check?.Test?.[0] ?? '')

function commandOf({ Test = [] }: Healthcheck): readonly string[] {
  const [kind, ...args] = Test
  return kind === 'CMD-SHELL' ? ['/bin/sh', '-c', args.join(' ')] : args
}
