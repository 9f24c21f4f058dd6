// The recent snapshots that each manager keeps in its data directory, encrypted like its log.
import { createHash } from 'node:crypto'
import { sleep } from '#mesh/base/clock.ts'
import type { Disk } from '#mesh/base/disk.ts'
import { SerialQueue } from '#mesh/base/fifo.ts'
import { errorMessage } from '#mesh/base/mesh-error.ts'
import type { CatalogReader, StoredObject } from '#mesh/catalog/types.ts'
import { EncryptedFile } from '#mesh/storage/encrypted-file.ts'
import { typedBody } from '#model/catalog-object.ts'
import { servicesOf } from '#model/service.ts'
import type { ApiDeps } from '../server/deps.ts'
import { releaseKind } from '#model/releases/release.ts'
import { restoredKinds } from './restore-plan.ts'
import { encodeSnapshot, takeSnapshot } from './snapshot-file.ts'

/** One saved snapshot. The name of its file holds all of this. */
export interface SavedSnapshot {
  readonly file: string
  /** The catalog index, which is also its id. */
  readonly index: number
  readonly takenAtMs: number
  readonly bytes: number
  readonly services: number
  /**
   * A hash over the revisions of the saved objects. It is equal for snapshots that would restore
   * the same state.
   */
  readonly digest: string
}

/** The parts of the daemon that the history reads. */
export interface SnapshotHistoryDeps extends Pick<ApiDeps, 'view' | 'clock' | 'log' | 'version'> {
  readonly node: Pick<ApiDeps['node'], 'role' | 'clusterId'>
  readonly disk: Disk
}

const directory = 'history'
const checkIntervalMs = 10_000
/** Highest average rate at which the history writes to disk. A large state is saved less often. */
const maxBytesPerMs = 50
const maxTotalBytes = 512 << 20
/**
 * Disk space that must stay free after a snapshot is saved. It is four times the reserve below
 * which a manager rejects changes.
 */
const minFreeBytes = 64 << 20

const hourMs = 3600_000
/** Keeps the last snapshot of each of the latest `count` periods that have one. */
const retention = [
  { periodMs: 1, count: 10 },
  { periodMs: hourMs / 6, count: 6 },
  { periodMs: hourMs, count: 12 },
  { periodMs: 24 * hourMs, count: 14 },
]

/**
 * Selects what to keep: the newest snapshot, and of those that `retention` names as many as fit.
 *
 * @param snapshots - Newest first.
 */
export function retainedSnapshots(
  snapshots: readonly SavedSnapshot[],
  maxBytes: number,
): SavedSnapshot[] {
  const wanted = new Set(
    retention.flatMap(({ periodMs, count }) => {
      const periods = Map.groupBy(snapshots, ({ takenAtMs }) => Math.floor(takenAtMs / periodMs))
      return [...periods.values()].slice(0, count).map(([last]) => last)
    }),
  )
  let bytes = 0
  return snapshots.filter(
    (one, at) => wanted.has(one) && ((bytes += one.bytes) <= maxBytes || at === 0),
  )
}

/** Saves a snapshot soon after each change that a restore could undo. */
export class SnapshotHistory implements AsyncDisposable {
  readonly #deps: SnapshotHistoryDeps
  readonly #queue = new SerialQueue()
  readonly #stopped = new AbortController()
  #error: string | null = null

  constructor(deps: SnapshotHistoryDeps) {
    this.#deps = deps
  }

  /** Why the latest snapshot could not be saved. */
  get error(): string | null {
    return this.#error
  }

  /** Looks for changes until disposal. It never rejects. */
  async run(): Promise<void> {
    const { signal } = this.#stopped
    for (let waitMs = checkIntervalMs; ;) {
      await sleep(this.#deps.clock, waitMs, signal)
      if (signal.aborted) return
      waitMs = Math.max(checkIntervalMs, (await this.capture()) / maxBytesPerMs)
    }
  }

  /**
   * Saves the current state unless the newest snapshot has it. A worker deletes its snapshots
   * instead, because they hold all secrets. A failure is logged.
   *
   * @returns The bytes that were encoded.
   */
  capture(): Promise<number> {
    return this.#queue.run(async () => {
      const work = { bytes: 0 }
      const previous = this.#error
      try {
        await (this.#deps.node.role === 'manager' ? this.#save(work) : this.#removeExcept([]))
        this.#error = null
      } catch (error) {
        this.#error = errorMessage(error)
        if (previous === null) {
          this.#deps.log.warn({ reason: this.#error }, 'cannot keep a snapshot of the cluster')
        }
      }
      return work.bytes
    })
  }

  /** Lists this cluster's snapshots, newest first. */
  async list(): Promise<SavedSnapshot[]> {
    const { disk, node } = this.#deps
    return (await listSnapshotFiles(disk)).filter(({ file }) =>
      file.startsWith(`${node.clusterId}-`),
    )
  }

  /**
   * Returns a snapshot in the format of `cluster snapshot save`, or null if there is none of this id.
   *
   * @throws MeshError `storage/corrupt`.
   */
  async read(id: string): Promise<Uint8Array | null> {
    const kept = (await this.list()).find(({ index }) => String(index) === id)
    return kept ? openSnapshotFile(this.#deps.disk, kept.file).load() : null
  }

  /** Stops, and deletes all snapshots. For a node that leaves its cluster. */
  clear(): Promise<void> {
    this.#stopped.abort()
    return this.#queue.run(() => this.#removeExcept([]))
  }

  [Symbol.asyncDispose](): Promise<void> {
    this.#stopped.abort()
    return this.#queue.run(() => Promise.resolve())
  }

  async #save(work: { bytes: number }): Promise<void> {
    const { view, node, clock, disk, version } = this.#deps
    const kept = await this.list()
    const { catalog } = view()
    const digest = digestOf(catalog)
    // After a restart, the catalog is behind until the log has been applied.
    if (digest === kept[0]?.digest || catalog.index <= (kept[0]?.index ?? 0)) return

    const takenAtMs = Math.floor(clock.nowMs())
    const snapshot = takeSnapshot(catalog, { clusterId: node.clusterId, takenAtMs }, version)
    const index = snapshot.index
    const services = servicesOf(catalog).length
    const chunks = await encodeSnapshot(snapshot)
    const bytes = chunks.reduce((sum, chunk) => sum + chunk.length, 0)
    work.bytes = bytes

    const { freeBytes, where } = await disk.freeSpace()
    if (freeBytes - bytes < minFreeBytes) throw new Error(`the disk of ${where} is nearly full`)
    const file = [node.clusterId, index, takenAtMs, bytes, services, digest].join('-')
    await openSnapshotFile(disk, file).save(chunks)
    const all = [{ file, index, takenAtMs, bytes, services, digest }, ...kept]
    await this.#removeExcept(retainedSnapshots(all, Math.min(maxTotalBytes, freeBytes / 4)))
  }

  async #removeExcept(kept: readonly SavedSnapshot[]): Promise<void> {
    const { disk } = this.#deps
    for (const file of await disk.list(directory)) {
      if (!kept.some((one) => one.file === file)) await disk.remove(`${directory}/${file}`)
    }
  }
}

/** Lists the snapshots of a data directory, newest first. The order does not depend on a clock. */
export async function listSnapshotFiles(disk: Disk): Promise<SavedSnapshot[]> {
  const kept = (await disk.list(directory)).flatMap((file): SavedSnapshot[] => {
    const [, numbers, digest = ''] = /^\w+((?:-\d+){4})-(\w+)$/.exec(file) ?? []
    if (numbers === undefined) return []
    const [, index = 0, takenAtMs = 0, bytes = 0, services = 0] = numbers.split('-').map(Number)
    return [{ file, index, takenAtMs, bytes, services, digest }]
  })
  return kept.toSorted((a, b) => b.index - a.index)
}

/**
 * Opens the encrypted file of a saved snapshot.
 *
 * @param file - Its name, as in `SavedSnapshot`.
 */
export function openSnapshotFile(disk: Disk, file: string): EncryptedFile {
  const path = `${directory}/${file}`
  return new EncryptedFile({ disk, path, purpose: 'snapshot history', maxBytes: Infinity })
}

/**
 * Returns a text that changes when the object changes. It ignores the status of services and nodes,
 * so that a scheduled job does not displace snapshots.
 */
function revisionOf(object: StoredObject): string {
  const { kind, id, version } = object
  if (kind === releaseKind) return `${id} ${typedBody(kind, object).State}`
  if (kind === 'service') return `${id} ${typedBody(kind, object).SpecVersion?.Index}`
  return `${id} ${kind === 'node' ? JSON.stringify(typedBody(kind, object).Spec) : version}`
}

function digestOf(catalog: CatalogReader): string {
  const kinds = ['cluster', 'node', releaseKind, ...restoredKinds]
  const objects = kinds.flatMap((kind) => catalog.list(kind))
  return createHash('sha256').update(objects.map(revisionOf).join('\n')).digest('hex').slice(0, 16)
}
