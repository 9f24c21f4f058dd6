import { readdir } from 'node:fs/promises'
import type { Json } from '#mesh/base/json.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { StoredObject } from '#mesh/catalog/types.ts'
import type { RecordKey } from '#mesh/discovery/types.ts'
import { toJson } from '#model/catalog-object.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { transferRecordKey, type TransferRecord } from '#model/observed.ts'
import type { Transfer } from '#model/volumes/transfer.ts'
import { transfersOf } from '#model/volumes/transfer-groups.ts'
import { volumesOf, type VolumeView } from '#model/volumes/volume.ts'
import { SerialLoop } from '#platform/runtime/serial-loop.ts'
import { volumePaths } from '../volumes/volume-files.ts'
import { IncomingTransfer, type IncomingTransferDeps } from './incoming-transfer.ts'
import { sweepVolume, transferredFolders } from './sweep.ts'
import type { TransferContext } from './transfer-context.ts'

export interface TransferReceiverDeps
  extends TransferContext, Pick<IncomingTransferDeps, 'fillFromBackup'> {
  /** Gossips a record, or withdraws it with null. */
  readonly publish: (key: RecordKey, value: Json | null) => unknown
}

interface Job {
  readonly names: readonly string[]
  /** The node or the backup target that it reads. */
  readonly source: string | null
  readonly ended: AbortController
  record: TransferRecord
  publishedAtMs: number
  readonly startedAtMs: number
  /**
   * The change that the transfer has reported last. `progressAtMs` is when a report last differed.
   */
  change: Partial<TransferRecord>
  progressAtMs: number
  /** Resolves once nothing writes for this job any more. */
  done: Promise<void>
}

/**
 * Most transfers that copy to this node at once. Further transfers wait, while their tasks keep
 * running.
 */
const maxCopies = 2
/** Time without progress after which a copy holds up only the transfers from the same source. */
const maxIdleMs = 20_000
const progressPeriodMs = 500
const sweepPeriodMs = 10 * 60_000
const sweepRetryMs = 5000
const failedSweepRetryMs = 60_000
/** A transfer fails without progress for this long, or for as long as it has run before. */
const minStallMs = 30 * 60_000
const maxErrorLength = 600
const anonymousName = /^[0-9a-f]{64}$/

/**
 * Runs the transfers whose destination is this node, and sweeps up after those in which it took part.
 * It is level-triggered: the catalog says which exist, and each reports in a gossiped record.
 */
export class TransferReceiver implements AsyncDisposable {
  readonly #deps: TransferReceiverDeps
  /** The transfers that this node receives, by transfer id. */
  readonly #jobs = new Map<string, Job>()
  /** The names of the volumes of those transfers. */
  readonly #written = new Set<string>()
  /** The names of the volumes to sweep. */
  readonly #unswept = new Set<string>()
  /** The latest `OldCopies` entry of this node, by volume id. */
  readonly #oldCopies = new Map<string, number>()
  readonly #stopped = new AbortController()
  readonly #scope = new DisposableStack()
  readonly #sweeps: SerialLoop
  #sweeping: string | null = null
  #seen: readonly StoredObject[] | null = null
  /** When all volumes are swept next. 0 while a sweep has left something undecided. */
  #listingDueMs = 0

  constructor(deps: TransferReceiverDeps) {
    this.#deps = deps
    this.#sweeps = new SerialLoop(deps.clock, 0, () => this.#sweep())
    this.#scope.defer(
      deps.watchView(() => {
        // Listeners must not publish, and most changes concern no volume.
        if (deps.view().catalog.list('volume') !== this.#seen) queueMicrotask(() => this.#update())
      }),
    )
    this.#scope.defer(
      deps.clock.every(sweepRetryMs, () => {
        this.#failStalled()
        if (this.#jobs.size > 0) this.#update()
        if (deps.clock.monotonicMs() >= this.#listingDueMs) void this.#sweeps.run()
      }),
    )
    this.#update()
    void this.#sweeps.run()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#scope.dispose()
    this.#stopped.abort()
    await Promise.all([...this.#jobs.values()].map(({ done }) => done))
    await this.#sweeps.settled
  }

  #update(): void {
    if (this.#stopped.signal.aborted) return
    const { view, self } = this.#deps
    const { catalog } = view()
    this.#seen = catalog.list('volume')
    const wanted = transfersOf(catalog).filter(({ transfer }) => transfer.To === self)
    const wantedIds = new Set(wanted.map(({ transfer }) => transfer.Id))
    for (const [id, job] of this.#jobs) if (!wantedIds.has(id)) void this.#end(id, job)

    for (const { id, name, body } of volumesOf(catalog)) {
      const epoch = body.OldCopies?.[self]
      if (epoch === undefined || this.#oldCopies.get(id) === epoch) continue
      this.#oldCopies.set(id, epoch)
      this.#unswept.add(name)
    }
    if (this.#unswept.size > 0) void this.#sweeps.run()

    const copying = [...this.#jobs.values()].filter(({ record }) => isCopying(record))
    for (const { transfer, volumes } of wanted) {
      if (this.#jobs.has(transfer.Id) || volumes.some(({ name }) => this.#isBusy(name))) continue
      if (this.#hasSlot(transfer, volumes, copying)) copying.push(this.#start(transfer, volumes))
    }
  }

  #hasSlot(transfer: Transfer, volumes: readonly VolumeView[], copying: readonly Job[]): boolean {
    // No task starts until an interrupted installation on its home is undone.
    const mayUndo = volumes[0]?.home === this.#deps.self && (transfer.Resumed?.Holds ?? 0) > 0
    if (transfer.Phase !== 'copying' || mayUndo) return true
    const nowMs = this.#deps.clock.monotonicMs()
    const source = sourceOf(transfer, volumes)
    const ahead = copying.filter(
      (job) => job.source === source || nowMs - job.progressAtMs < maxIdleMs,
    )
    return ahead.length < maxCopies
  }

  /**
   * Fails the transfers whose copy has made no progress for too long. The later phases, in which
   * tasks are stopped, are limited by the leader.
   */
  #failStalled(): void {
    const { view, clock } = this.#deps
    for (const [id, job] of this.#jobs) {
      const idleMs = clock.monotonicMs() - job.progressAtMs
      if (idleMs < Math.max(minStallMs, job.progressAtMs - job.startedAtMs)) continue
      const running = transfersOf(view().catalog).find(({ transfer }) => transfer.Id === id)
      if (running?.transfer.Phase !== 'copying') continue
      const error = `it has made no progress for ${Math.floor(idleMs / 60_000)} minutes`
      this.#report(id, job, { stage: 'failed', error })
    }
  }

  #isBusy(name: string): boolean {
    return this.#sweeping === name || this.#unswept.has(name) || this.#written.has(name)
  }

  #start(transfer: Transfer, volumes: readonly VolumeView[]): Job {
    const job: Job = {
      names: volumes.map(({ name }) => name),
      source: sourceOf(transfer, volumes),
      change: {},
      ended: new AbortController(),
      record: { stage: 'preparing', copiedBytes: 0, totalBytes: 0, error: '' },
      publishedAtMs: -Infinity,
      startedAtMs: this.#deps.clock.monotonicMs(),
      progressAtMs: this.#deps.clock.monotonicMs(),
      done: Promise.resolve(),
    }
    this.#jobs.set(transfer.Id, job)
    for (const name of job.names) this.#written.add(name)
    this.#report(transfer.Id, job, {})
    job.done = new IncomingTransfer(transfer, volumes, {
      ...this.#deps,
      signal: AbortSignal.any([job.ended.signal, this.#stopped.signal]),
      report: (change) => this.#report(transfer.Id, job, change),
      promisedBytes: () =>
        [...this.#jobs.values()]
          .filter((other) => other !== job && isCopying(other.record))
          .reduce((sum, { record }) => sum + record.totalBytes - record.copiedBytes, 0),
    }).run()
    return job
  }

  #report(id: string, job: Job, change: Partial<TransferRecord>): void {
    const { clock, publish } = this.#deps
    // The leader may have acted on a failure already.
    if (job.record.stage === 'failed') return
    // A resumed copy counts from zero while it compares what has arrived.
    const copiedBytes = Math.max(job.record.copiedBytes, change.copiedBytes ?? 0)
    const record = { ...job.record, ...change, copiedBytes }
    if (!jsonEqual(change, job.change)) job.progressAtMs = clock.monotonicMs()
    job.change = change
    job.record = { ...record, error: record.error.slice(0, maxErrorLength) }
    const isProgress = change.stage === undefined && change.error === undefined
    if (isProgress && clock.monotonicMs() - job.publishedAtMs < progressPeriodMs) return
    job.publishedAtMs = clock.monotonicMs()
    publish(transferRecordKey(id), toJson(job.record))
    if (!isCopying(record)) this.#update()
  }

  async #end(id: string, job: Job): Promise<void> {
    if (job.ended.signal.aborted) return
    job.ended.abort()
    await job.done
    this.#jobs.delete(id)
    this.#deps.publish(transferRecordKey(id), null)
    for (const name of job.names) {
      this.#written.delete(name)
      this.#unswept.add(name)
    }
    this.#update()
  }

  async #sweep(): Promise<void> {
    const { engine, log, clock } = this.#deps
    const { signal } = this.#stopped
    const dataRoot = await engine.dataRoot().catch(() => null)
    if (dataRoot === null) this.#listingDueMs = 0
    else if (clock.monotonicMs() >= this.#listingDueMs) {
      this.#listingDueMs = clock.monotonicMs() + sweepPeriodMs
      for (const name of transferredFolders(this.#deps)) this.#unswept.add(name)
      const entries = await readdir(`${dataRoot}/volumes`, { withFileTypes: true }).catch(() => [])
      for (const entry of entries) {
        if ((entry.isDirectory() || entry.isSymbolicLink()) && !anonymousName.test(entry.name)) {
          this.#unswept.add(entry.name)
        }
      }
    }

    for (const name of this.#unswept) {
      this.#unswept.delete(name)
      // The end of its job, or the next listing, brings it back.
      if (dataRoot === null || signal.aborted || this.#written.has(name)) continue
      this.#sweeping = name
      try {
        const paths = volumePaths(dataRoot, name)
        if (!(await sweepVolume(this.#deps, name, paths, signal))) this.#listingDueMs = 0
      } catch (error) {
        log.warn({ volume: name, reason: describeFault(error) }, 'cannot clean up after a transfer')
        this.#listingDueMs = Math.min(this.#listingDueMs, clock.monotonicMs() + failedSweepRetryMs)
      }
      this.#sweeping = null
    }
    this.#update()
  }
}

function sourceOf({ Source }: Transfer, volumes: readonly VolumeView[]): string | null {
  if (Source.Kind === 'backup') return Source.Target
  return Source.Kind === 'copy' ? Source.Node : (volumes[0]?.home ?? null)
}

const isCopying = ({ stage }: TransferRecord): boolean =>
  stage === 'preparing' || stage === 'copying'
