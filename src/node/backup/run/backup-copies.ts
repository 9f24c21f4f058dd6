// What a node remembers from one run to the next: the copies to build on, and the data that each snapshot has.
// It is only in memory, so after a restart each volume is copied and uploaded once more.
import { mkdir } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import QuickLRU from 'quick-lru'
import type { Clock } from '#mesh/base/clock.ts'
import { repositoryId, type BackupRepository } from '#model/backup/repository.ts'
import { maxClockStepMs } from '../../copy/changed-files.ts'
import { removeTrees } from '../../copy/commands.ts'
import { FolderCopy, type PlaceBaseline } from '../../data/folder-copy.ts'
import type { Place } from '../../data/place.ts'
import { exists } from '../../volumes/volume-files.ts'

/** A copy that waits for the next run. */
interface KeptCopy {
  /** The id and the epoch of its volume. */
  readonly owner: string
  readonly baseline: PlaceBaseline
  /** The wall clock and the monotonic clock when it was kept. */
  readonly atMs: number
  readonly monotonicMs: number
}

/** The snapshot that a repository got last, and the `TreeScan.digest` of its data. */
interface Upload {
  readonly id: string
  readonly digest: string
}

/** How long a kept copy waits. The next run is due within an hour, but may have to wait for others. */
const maxWaitMs = 90 * 60_000

/** How long a copy is built on. After that all is copied afresh, so that a missed change cannot stay for ever. */
const maxBaseAgeMs = 7 * 86_400_000

const maxUploads = 10_000

/** The copy that one run makes of a volume, as `_data` in its `root`. */
export class BackupCopy extends FolderCopy {
  readonly root: string
  readonly owner: string
  /** It has the files of an earlier run. restic then reads only those that have changed in it. */
  isBuiltOn = false
  /** It has no files. Its baseline only tells whether the targets have the data already. */
  isEmpty = false

  constructor(place: Place, root: string, owner: string) {
    super(place, join(root, '_data'))
    this.root = root
    this.owner = owner
  }

  /** Gives up the baseline of a copy without files, whose place has changed. */
  requireFiles(): void {
    if (this.isEmpty) this.baseline = null
    this.isEmpty = false
  }

  override async beginChange(signal: AbortSignal): ReturnType<FolderCopy['beginChange']> {
    this.requireFiles()
    // With `userns-remap`, an unprivileged user mounts a trial restore beside it.
    await mkdir(dirname(this.root), { mode: 0o711, recursive: true })
    await mkdir(this.root, { mode: 0o700, recursive: true })
    return super.beginChange(signal)
  }
}

/** The copies and the uploads of one node. Runs use it one at a time. */
export class BackupCopies {
  readonly #clock: Clock
  /** By `BackupCopy.root`. */
  readonly #kept = new Map<string, KeptCopy>()
  /** By the id of a repository. */
  readonly #uploads = new QuickLRU<string, Upload>({ maxSize: maxUploads })

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Notes which data a repository's new snapshot has. There is no digest if the data was changing. */
  noteUpload({ Target, Name }: BackupRepository, id: string, digest: string | undefined): void {
    if (digest !== undefined) this.#uploads.set(repositoryId(Target, Name), { id, digest })
  }

  /** Lets a repository's run upload its data, whether or not that has changed. */
  forgetUpload({ Target, Name }: BackupRepository): void {
    this.#uploads.delete(repositoryId(Target, Name))
  }

  /** Returns the digest of the data in the `Base` of a repository's run, if this daemon has stored that. */
  digestOfBase({ Target, Name, Run }: BackupRepository): string | undefined {
    const upload = this.#uploads.get(repositoryId(Target, Name))
    return upload?.id === Run?.Base ? upload?.digest : undefined
  }

  /**
   * Lets a new copy build on the one that was kept. It must be given to `release` afterwards.
   *
   * @param storedDigest - That of the data which every target of the run has. Such data needs no files.
   */
  async resume(copy: BackupCopy, storedDigest: string | undefined): Promise<void> {
    const kept = this.#kept.get(copy.root)
    this.#kept.delete(copy.root)
    if (kept?.owner === copy.owner && this.#isUsable(kept) && (await exists(copy.folder))) {
      copy.baseline = kept.baseline
      copy.isBuiltOn = true
    } else if (storedDigest !== undefined) {
      copy.baseline = {
        digest: storedDigest,
        sinceMs: Infinity,
        directories: new Set(),
        freshAtMs: 0,
      }
      copy.isEmpty = true
    }
  }

  /** Keeps the finished copies that the next run builds on, and deletes the others. */
  async release(
    copies: readonly BackupCopy[],
    isWanted: (copy: BackupCopy) => boolean,
  ): Promise<void> {
    const times = { atMs: this.#clock.nowMs(), monotonicMs: this.#clock.monotonicMs() }
    const unwanted = []
    for (const copy of copies) {
      const { root, owner, baseline } = copy
      if (baseline && !copy.isEmpty && isWanted(copy)) {
        this.#kept.set(root, { owner, baseline, ...times })
      } else unwanted.push(root)
    }
    await removeTrees(unwanted)
  }

  /** Whether a copy has waited in vain, as after a move or a change of the schedule. */
  get hasAbandoned(): boolean {
    return [...this.#kept.values()].some((it) => this.#isAbandoned(it))
  }

  /** Deletes the copies that have waited in vain. */
  removeAbandoned(): Promise<void> {
    const roots = [...this.#kept].flatMap(([root, it]) => (this.#isAbandoned(it) ? root : []))
    for (const root of roots) this.#kept.delete(root)
    return removeTrees(roots)
  }

  #isAbandoned({ monotonicMs }: KeptCopy): boolean {
    return this.#clock.monotonicMs() - monotonicMs > maxWaitMs
  }

  /** After a step of the clock, the times of files prove nothing. */
  #isUsable({ baseline, atMs, monotonicMs }: KeptCopy): boolean {
    const nowMs = this.#clock.nowMs()
    const stepMs = nowMs - atMs - (this.#clock.monotonicMs() - monotonicMs)
    return Math.abs(stepMs) <= maxClockStepMs && nowMs - baseline.freshAtMs <= maxBaseAgeMs
  }
}
