import type { Disk } from '#mesh/base/disk.ts'
import { tryParseJson } from '#mesh/base/json.ts'
import type { DriverDeps } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { emptyCallRecord, extendCallRecord, type CallRecord } from '#model/calls/call-record.ts'
import { SerialLoop } from '#platform/runtime/serial-loop.ts'
import { callRecordSchema } from '#wire/call-record-schema.ts'
import type { OverlayNetwork } from '#wire/tables/network-table.ts'
import { callTimeoutSeconds } from '../call-rules.ts'
import type { RunCommand } from '../host-command.ts'
import { AddressNames } from './address-names.ts'
import { CallSets } from './call-sets.ts'

interface CallRecorderDeps extends DriverDeps {
  /** The data directory. */
  readonly disk: Pick<Disk, 'read' | 'replace' | 'remove'>
  readonly run: RunCommand
}

const path = 'calls.json'
const readPeriodMs = 300_000
/** The longest time for which the file lacks the latest times of known calls. */
const savePeriodMs = 3_600_000
/** How far back the kernel's sets reach. */
const kernelMemoryMs = callTimeoutSeconds * 1000

/** Moves the calls from the kernel's sets into this node's record, and keeps that record on disk. */
export class CallRecorder implements AsyncDisposable {
  readonly #deps: CallRecorderDeps
  readonly #sets: CallSets
  readonly #names = new AddressNames()
  readonly #reads: SerialLoop
  /** A loop of its own, so that a slow disk delays no change of the rules. */
  readonly #saves: SerialLoop
  readonly #stopTimer: () => void
  /** An earlier daemon has recorded the calls up to this time. */
  #recordedUntilMs: number
  #record: CallRecord
  #savedAtMs: number
  /** Whether the kernel has the sets. Null before the first rules. `inherited`: an earlier daemon may have left them. */
  #kernel: 'inherited' | 'present' | 'absent' | null = null
  /** Whether the last reading has failed. */
  #hasFailed = false
  #hasLeft = false

  private constructor(deps: CallRecorderDeps, saved: CallRecord | undefined) {
    this.#deps = deps
    this.#sets = new CallSets(deps.run)
    this.#record = saved ?? emptyCallRecord(deps.clock.nowMs())
    this.#recordedUntilMs = saved?.atMs ?? -Infinity
    this.#savedAtMs = this.#record.atMs
    this.#reads = new SerialLoop(deps.clock, 0, () => this.#readKernel())
    this.#saves = new SerialLoop(deps.clock, 0, () => this.#save())
    this.#stopTimer = deps.clock.every(readPeriodMs, () => void this.#reads.run())
  }

  /** Continues the saved record. A damaged record starts anew, and so does its time watched. */
  static async open(deps: CallRecorderDeps): Promise<CallRecorder> {
    const bytes = await deps.disk.read(path).catch(() => null)
    const saved = bytes && callRecordSchema.safeParse(tryParseJson(Buffer.from(bytes).toString()))
    if (saved?.success === false) {
      deps.log.warn({ path }, 'the record of calls is damaged; starting anew')
    }
    return new CallRecorder(deps, saved?.data)
  }

  /** Brings the record up to date, and returns it. */
  async read(): Promise<CallRecord> {
    await this.#reads.run()
    const atMs = this.#deps.clock.nowMs()
    return this.#hasFailed ? { ...this.#record, atMs, missedAtMs: atMs } : this.#record
  }

  /** Must resolve before the rules for `networks` are applied. A daemon's first rules, and those for no network, empty the sets. */
  async beforeRules(networks: readonly OverlayNetwork[]): Promise<void> {
    this.#names.setNetworks(networks, this.#deps.clock.nowMs())
    this.#kernel ??= networks.length > 0 ? 'inherited' : 'absent'
    if (this.#kernel === 'absent' || (this.#kernel === 'present' && networks.length > 0)) return
    await this.#reads.run()
    this.#kernel = 'absent'
  }

  /** Call it once the rules for `networks` are in force. */
  afterRules(networks: readonly OverlayNetwork[], wereReplaced: boolean): void {
    if (wereReplaced || this.#kernel !== 'present') this.#sets.reset()
    this.#kernel = networks.length > 0 ? 'present' : 'absent'
    this.#recordedUntilMs = -Infinity
  }

  /** Deletes the record, because the node leaves its cluster. */
  leave(): Promise<void> {
    this.#hasLeft = true
    return this.#saves.run()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopTimer()
    if (this.#hasLeft) return
    await this.#reads.run()
    await this.#saves.run()
  }

  async #readKernel(): Promise<void> {
    const atMs = this.#deps.clock.nowMs()
    const kernel = this.#kernel ?? 'absent'
    const reading = kernel === 'absent' ? null : await this.#sets.read(atMs)
    const fresh = reading?.calls.filter(({ lastAtMs }) => lastAtMs > this.#recordedUntilMs) ?? []

    const before = this.#record
    const elapsedMs = Math.min(Math.max(0, atMs - before.atMs), kernelMemoryMs)
    this.#hasFailed = reading === null && kernel === 'present'
    // Nothing is lost while the next reading can still find the calls.
    if (this.#hasFailed && elapsedMs + readPeriodMs < kernelMemoryMs) return

    this.#record = extendCallRecord(before, {
      atMs,
      watchedMs: this.#hasFailed ? 0 : elapsedMs,
      missedAtMs: this.#hasFailed || reading?.isFull ? atMs : null,
      calls: this.#names.name(fresh),
    })
    this.#names.forget(atMs - kernelMemoryMs)

    const isDue = Math.abs(atMs - this.#savedAtMs) >= savePeriodMs
    if (isDue || this.#record.calls.length !== before.calls.length) void this.#saves.run()
  }

  async #save(): Promise<void> {
    const { disk, log } = this.#deps
    this.#savedAtMs = this.#record.atMs
    try {
      if (this.#hasLeft) await disk.remove(path)
      else await disk.replace(path, Buffer.from(JSON.stringify(this.#record)))
    } catch (error) {
      log.warn({ path, reason: describeFault(error) }, 'cannot save the record of calls')
    }
  }
}
