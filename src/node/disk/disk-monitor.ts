import { afterRunning } from '#mesh/base/clock.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import type { MeshError } from '#mesh/base/mesh-error.ts'
import { reserveBytes } from '#mesh/node/consensus/disk-quota.ts'
import { noSpaceCodes } from '#mesh/storage/disk-reserve.ts'
import { describeDiskFault, diskFaultRemedy } from '#model/cluster/disk-fault.ts'
import type { DiskFault } from '#model/observed.ts'

/** The operations on the data directory. They reject with the errors of the file system. */
export interface MonitoredDisk {
  readonly path: string
  freeBytes(): Promise<number>
  /** Writes a small file, and syncs it. */
  probe(): Promise<void>
  fillReserve(): Promise<void>
}

export interface DiskMonitorDeps extends DriverDeps {
  readonly disk: MonitoredDisk
  /** Why the Raft log cannot be written, or null. */
  readonly stallError: () => MeshError | null
  readonly onChange: (fault: DiskFault | null) => void
}

const checkPeriodMs = 1000
const checksPerProbe = 5
/**
 * Free space from which the checks between two probes are skipped. No disk fills this much in that
 * time.
 */
const ampleBytes = 8 * 2 ** 30
/**
 * Duration of a check after which the disk counts as hanging. A busy disk can take seconds for a
 * sync. Time in which the daemon gets no CPU does not count.
 */
const hangTimeoutMs = 10_000
/**
 * Free space at which a full disk counts as usable again. It is above the limit for a full disk, so
 * that the state does not flap.
 */
const recoveredBytes = 1.25 * reserveBytes
const minBytesForRefill = 2 * reserveBytes

/** Reports and logs whether the disk of the data directory is full, hangs or rejects writes. */
export class DiskMonitor implements AsyncDisposable {
  readonly #deps: DiskMonitorDeps
  readonly #stopChecks: () => void
  #check: Promise<void> | null = null
  #checks = 0
  #isAmple = false
  #measured: DiskFault['kind'] | null = null
  #reported: DiskFault['kind'] | null = null
  #isStopped = false

  constructor(deps: DiskMonitorDeps) {
    this.#deps = deps
    this.#stopChecks = deps.clock.every(checkPeriodMs, () => {
      this.#report()
      if (this.#isAmple && this.#measured === null && this.#checks % checksPerProbe !== 0) {
        this.#checks++
      } else this.#startCheck()
    })
    this.#startCheck()
  }

  /** Stops the checks, and waits for a write in progress. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#isStopped = true
    this.#stopChecks()
    await this.#check
  }

  #startCheck(): void {
    if (this.#check !== null) return
    const cancelTimeout = afterRunning(this.#deps.clock, hangTimeoutMs, () => {
      this.#measured = 'hanging'
      this.#report()
    })
    this.#check = this.#measure().then((kind) => {
      cancelTimeout()
      this.#check = null
      this.#measured = kind
      this.#report()
    })
  }

  async #measure(): Promise<DiskFault['kind'] | null> {
    const { disk } = this.#deps
    try {
      const freeBytes = await disk.freeBytes()
      this.#isAmple = freeBytes >= ampleBytes
      if (freeBytes < (this.#measured === 'full' ? recoveredBytes : reserveBytes)) return 'full'
      if (this.#checks++ % checksPerProbe !== 0 && this.#measured === null) return null
      await disk.probe()
      if (freeBytes >= minBytesForRefill) await disk.fillReserve()
      return null
    } catch (error) {
      const { code = '' } = error as NodeJS.ErrnoException
      if (noSpaceCodes.includes(code)) return 'full'
      // Other errors, such as a lack of descriptors, say nothing about the disk.
      return ['EIO', 'EROFS'].includes(code) ? 'failing' : null
    }
  }

  #report(): void {
    const { disk, log, stallError, onChange } = this.#deps
    const stall = stallError()?.fault.code
    const kindOfStall = stall === 'storage/full' ? 'full' : 'hanging'
    const kind = this.#measured ?? (stall ? kindOfStall : null)
    if (kind === this.#reported || this.#isStopped) return
    this.#reported = kind
    const fault = kind && { kind, path: disk.path }
    if (fault === null) log.info({}, `the disk of ${disk.path} is usable again`)
    else log.error({}, `${describeDiskFault(fault)}; ${diskFaultRemedy(fault)}`)
    onChange(fault)
  }
}
