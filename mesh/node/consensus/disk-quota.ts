import { afterRunning, sleep, withTimeout } from '../../base/clock.ts'
import type { DiskSpace } from '../../base/disk.ts'
import type { DriverDeps } from '../../base/log.ts'
import { MeshError } from '../../base/mesh-error.ts'
import { isDiskFull } from '../../storage/fs-disk.ts'

/** Space reserved for votes, for essential proposals, and for the snapshot that frees space. */
export const reserveBytes = 16 * 1024 * 1024
/** Below this much free space the log is compacted early, so that it does not fill the disk. */
const scarceThresholdBytes = 2 * reserveBytes
const checkIntervalMs = 2000
/**
 * Maximum age of the free space reading by which a proposal is admitted. Short, because another
 * program can fill the disk between checks.
 */
const maxCheckAgeMs = 50
/** Limits how long a hanging `statfs` can delay a proposal. */
const checkTimeoutMs = 200
const retryDelayMs = 500
/**
 * Time after which an unfinished write counts as hanging. A pause of the process, or its lack of
 * CPU, does not count.
 */
const hangTimeoutMs = 5000

export interface DiskQuotaDeps extends DriverDeps {
  readonly freeSpace: () => Promise<DiskSpace>
  /** Called each time that free space drops below the reserve, so that a leader can step down. */
  readonly onLow: () => void
  /** Called after each check that finds space scarce, so that an idle log is compacted too. */
  readonly onScarce: () => void
  /** Called when `stallError` may have changed. */
  readonly onStallChange: () => void
}

/**
 * Protects the Raft log from a full disk. New proposals are refused once the free space drops below
 * a reserve. A write that still fails with `ENOSPC` is retried, which stalls Raft until it fits.
 * A write that does not return stalls it too.
 */
export class DiskQuota {
  readonly #deps: DiskQuotaDeps
  readonly #stopChecks: () => void
  readonly #abort = new AbortController()
  #space: DiskSpace = { freeBytes: Infinity, where: '' }
  #isLow = false
  #isStalled = false
  #isHanging = false
  #cancelHangTimeout = (): void => {}
  #checkedAtMs = Number.NEGATIVE_INFINITY
  #pendingCheck: Promise<void> | null = null

  constructor(deps: DiskQuotaDeps) {
    this.#deps = deps
    void this.#check()
    this.#stopChecks = deps.clock.every(checkIntervalMs, () => void this.#check())
  }

  get isScarce(): boolean {
    return this.#space.freeBytes < scarceThresholdBytes
  }

  /**
   * Returns why a new proposal must be refused, or null. An essential one may use the reserve. A
   * hanging disk is no reason, because the proposal can wait for it.
   */
  async admissionError(isEssential: boolean): Promise<MeshError | null> {
    const isStale = this.#deps.clock.monotonicMs() - this.#checkedAtMs > maxCheckAgeMs
    const check = isStale ? this.#check() : this.#pendingCheck
    if (check !== null) await withTimeout(this.#deps.clock, checkTimeoutMs, check, () => {})
    return this.#isStalled || (this.#isLow && !isEssential) ? this.#fullError() : null
  }

  /** Returns `storage/full` while a write is waiting for space, `storage/hanging`, or null. */
  stallError(): MeshError | null {
    if (this.#isHanging) return new MeshError({ code: 'storage/hanging', where: this.#space.where })
    return this.#isStalled ? this.#fullError() : null
  }

  /**
   * Runs `action`, and retries it while the disk is full. Returns null if stopped before success.
   */
  async write<T>(action: () => Promise<T>): Promise<T | null> {
    while (!this.#abort.signal.aborted) {
      try {
        const written = await this.#timed(action)
        if (this.#isStalled) await this.#check()
        this.#setStalled(false)
        return written
      } catch (error) {
        if (!isDiskFull(error)) throw error
      }
      this.#setStalled(true)
      await this.#check()
      await sleep(this.#deps.clock, retryDelayMs, this.#abort.signal)
    }
    return null
  }

  stop(): void {
    this.#stopChecks()
    this.#cancelHangTimeout()
    this.#abort.abort()
  }

  async #timed<T>(action: () => Promise<T>): Promise<T> {
    this.#cancelHangTimeout = afterRunning(this.#deps.clock, hangTimeoutMs, () => {
      this.#deps.log.error({}, 'the disk hangs: raft log writes are stalled')
      this.#setHanging(true)
    })
    try {
      return await action()
    } finally {
      this.#cancelHangTimeout()
      this.#setHanging(false)
    }
  }

  #setHanging(isHanging: boolean): void {
    if (isHanging === this.#isHanging) return
    this.#isHanging = isHanging
    this.#deps.onStallChange()
  }

  #setStalled(isStalled: boolean): void {
    if (isStalled === this.#isStalled) return
    this.#isStalled = isStalled
    if (isStalled) this.#deps.log.error({}, 'the disk is full: raft log writes are stalled')
    this.#deps.onStallChange()
  }

  #fullError(): MeshError {
    return new MeshError({ code: 'storage/full', ...this.#space, reserveBytes })
  }

  /** Reads the free disk space. Concurrent callers share one check. */
  #check(): Promise<void> {
    this.#pendingCheck ??= this.#readFreeSpace().finally(() => {
      this.#pendingCheck = null
    })
    return this.#pendingCheck
  }

  async #readFreeSpace(): Promise<void> {
    const { freeSpace, clock, log, onLow } = this.#deps
    this.#checkedAtMs = clock.monotonicMs()
    try {
      this.#space = await freeSpace()
    } catch (error) {
      return log.warn({ err: error }, 'cannot read the free disk space')
    }
    if (this.isScarce) this.#deps.onScarce()
    const isLow = this.#space.freeBytes < reserveBytes
    if (isLow === this.#isLow || this.#abort.signal.aborted) return
    this.#isLow = isLow
    if (isLow) log.error({ ...this.#space, reserveBytes }, 'the disk is full: changes are refused')
    else log.info({ ...this.#space }, 'the disk has free space again')
    if (isLow) onLow()
  }
}
