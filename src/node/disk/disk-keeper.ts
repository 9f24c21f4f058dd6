import { SerialQueue } from '#mesh/base/fifo.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { CleanupLimits } from '#model/disk/cleanup.ts'
import {
  describeDiskPressure,
  diskPressureRemedy,
  pressureOf,
  worstPressure,
  type DiskUsage,
} from '#model/disk/pressure.ts'
import { jsonEqual } from '#model/json-equal.ts'
import type { DiskPressure } from '#model/observed.ts'
import type { NodeCleanup } from '#model/responses/extensions.ts'
import { isUnreachable } from '../containers/engine-fault.ts'
import type { EngineCleaner } from './engine-cleaner.ts'
import type { EngineStorage } from './engine-storage.ts'

export interface DiskKeeperDeps extends DriverDeps {
  readonly dataDir: string
  /** The container engine's directories and its cleaner. Null with the `process` runtime. */
  readonly engine: {
    readonly storage: Pick<EngineStorage, 'directories'>
    readonly cleaner: Pick<EngineCleaner, 'clean'>
  } | null
  /**
   * Measures the disk of a directory. Resolves with null if this process cannot see the directory.
   */
  readonly measure: (path: string) => Promise<DiskUsage | null>
  /** How long an unused image is kept: the value of `--image-keep`. May be infinite. */
  readonly keepMs: number
  readonly onPressure: (pressure: DiskPressure | null) => void
}

type PressureLevel = DiskPressure['level'] | undefined

const checkPeriodMs = 2000
const cleanupPeriodMs = { normal: 5 * 60_000, short: 60_000, retry: 10_000 }
/**
 * Longest time for which unused images and ended containers are spared under high disk pressure.
 * What was in use this recently may be wanted again, or its log may still be read.
 */
const maxSpareMs = 10 * 60_000
/**
 * How long high disk pressure must last before it is reported. A pull can take a disk over the
 * limit for the moment until the next cleanup.
 */
const minHighMs = 10_000
const nothing: NodeCleanup = { Images: [], Containers: [], ReclaimedBytes: 0 }

/**
 * Watches how full the disks of the engine and of the data directory are, starts cleanups, and
 * reports the pressure that remains.
 */
export class DiskKeeper implements Disposable {
  readonly #deps: DiskKeeperDeps
  readonly #queue = new SerialQueue()
  readonly #stopped = new AbortController()
  readonly #stopChecks: () => void
  /** The reported level of each directory. */
  readonly #levels = new Map<string, PressureLevel>()
  #engineDirs: readonly string[] = []
  #isChecking = false
  #cleanupDueMs = 0
  /** The level of the engine's disks before the last cleanup. A change starts the next one. */
  #cleanedLevel: PressureLevel
  #hasPullFailed = false
  #reported: DiskPressure | null = null
  /** When the disks were last seen without pressure. */
  #relievedAtMs = -Infinity
  #error: string | null = null

  constructor(deps: DiskKeeperDeps) {
    this.#deps = deps
    this.#stopChecks = deps.clock.every(checkPeriodMs, () => this.#startCheck())
    this.#startCheck()
  }

  /** Why the last automatic cleanup failed. An engine that is down does not count. */
  get error(): string | null {
    return this.#error
  }

  /** Brings the next cleanup forward. After `no-space`, it removes unused images of any age. */
  onPull(outcome: 'pulled' | 'no-space'): void {
    this.#cleanupDueMs = 0
    this.#hasPullFailed ||= outcome === 'no-space'
  }

  /** Removes all unused images and all containers of ended tasks, of any age. Never rejects. */
  prune(isDryRun: boolean): Promise<NodeCleanup> {
    const { engine } = this.#deps
    if (engine === null) return Promise.resolve(nothing)
    const prune = async (): Promise<NodeCleanup> => {
      this.#engineDirs = await engine.storage.directories()
      const before = await this.#measureFree()
      const { signal } = this.#stopped
      const result = await engine.cleaner.clean({
        keepMs: 0,
        spareMs: 0,
        isShort: () => Promise.resolve(true),
        isDryRun,
        signal,
      })
      if (result === null) return { ...nothing, Error: 'it has no current catalog yet' }
      const gained = (await this.#measureFree()) - before
      const hasRemoved = !isDryRun && result.Images.length + result.Containers.length > 0
      this.#cleanupDueMs = 0
      return { ...result, ReclaimedBytes: hasRemoved ? Math.max(0, gained) : 0 }
    }
    return this.#queue.run(prune).catch((error) => ({ ...nothing, Error: describeFault(error) }))
  }

  /** Stops the checks and the cleanups. A removal that the engine has begun goes on. */
  [Symbol.dispose](): void {
    this.#stopChecks()
    this.#stopped.abort()
  }

  #startCheck(): void {
    if (this.#isChecking) return
    this.#isChecking = true
    void this.#queue.run(() => this.#check()).finally(() => (this.#isChecking = false))
  }

  async #check(): Promise<void> {
    const all = await this.#judge(this.#paths)
    const level = worstPressure(all.slice(0, this.#engineDirs.length))?.level
    const isDue = this.#deps.clock.monotonicMs() >= this.#cleanupDueMs
    if (!isDue && level === this.#cleanedLevel) return this.#report(all)
    // A cleanup can take minutes, and the scheduler should avoid the node meanwhile.
    if (level === 'critical') this.#report(all)
    this.#cleanedLevel = level
    await this.#clean()
    this.#report(await this.#judge(this.#paths))
  }

  get #paths(): string[] {
    return [...this.#engineDirs, this.#deps.dataDir]
  }

  async #clean(): Promise<void> {
    const { engine, clock, keepMs } = this.#deps
    if (engine === null) return
    const schedule = (periodMs: number): void => {
      const dueMs = clock.monotonicMs() + Math.min(periodMs, keepMs / 2)
      this.#cleanupDueMs = Math.min(this.#cleanupDueMs, dueMs)
    }
    this.#cleanupDueMs = Infinity
    schedule(cleanupPeriodMs.normal)
    try {
      this.#engineDirs = await engine.storage.directories()
      const level = await this.#engineLevel()
      if (level !== undefined) schedule(cleanupPeriodMs.short)
      const isShort = async () => (await this.#engineLevel('high')) !== undefined
      const order = { ...this.#takeLimits(level), isShort, signal: this.#stopped.signal }
      const result = await engine.cleaner.clean(order)
      if (result === null) schedule(cleanupPeriodMs.retry)
      else this.#setError(result.Error ?? null)
    } catch (error) {
      if (isUnreachable(error)) schedule(cleanupPeriodMs.retry)
      else this.#setError(describeFault(error))
    }
  }

  #takeLimits(level: PressureLevel): CleanupLimits {
    const keepMs = this.#hasPullFailed ? 0 : this.#deps.keepMs
    this.#hasPullFailed = false
    const spareMs = { high: Math.min(maxSpareMs, this.#deps.keepMs), critical: 0 }
    return { keepMs, spareMs: level === undefined ? Infinity : spareMs[level] }
  }

  #setError(reason: string | null): void {
    if (reason !== null && reason !== this.#error) {
      this.#deps.log.warn({ reason }, 'the cleanup of unused images failed')
    }
    this.#error = reason
  }

  /**
   * Logs and reports the worst pressure if it has changed.
   *
   * @param all - The pressure on each of `#paths`.
   */
  #report(all: readonly (DiskPressure | null)[]): void {
    const { clock, log, onPressure } = this.#deps
    for (const [at, path] of this.#paths.entries()) this.#levels.set(path, all[at]?.level)
    const pressure = worstPressure(all)
    if (pressure === null) this.#relievedAtMs = clock.monotonicMs()
    const isBrief = clock.monotonicMs() - this.#relievedAtMs < minHighMs
    if (pressure?.level === 'high' && this.#reported === null && isBrief) return
    if (jsonEqual(pressure, this.#reported) || this.#stopped.signal.aborted) return
    this.#reported = pressure
    if (pressure === null) log.info({}, 'the disks have enough free space again')
    else log.warn({}, `${describeDiskPressure(pressure)}; ${diskPressureRemedy(pressure)}`)
    onPressure(pressure)
  }

  async #engineLevel(former?: PressureLevel): Promise<PressureLevel> {
    return worstPressure(await this.#judge(this.#engineDirs, former))?.level
  }

  /**
   * Returns the disk pressure on each path. It measures one path at a time, so that a hanging disk
   * holds only one thread of the pool.
   */
  async #judge(paths: readonly string[], former?: PressureLevel): Promise<(DiskPressure | null)[]> {
    const all: (DiskPressure | null)[] = []
    for (const path of paths) {
      const usage = await this.#deps.measure(path)
      all.push(usage && pressureOf(path, usage, former ?? this.#levels.get(path)))
    }
    return all
  }

  /** Returns the free bytes on the disk that has the images. */
  async #measureFree(): Promise<number> {
    return (await this.#deps.measure(this.#engineDirs.at(-1) ?? ''))?.space.free ?? 0
  }
}
