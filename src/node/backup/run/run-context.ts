// What the steps of a run share.
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { sleep, type Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Log } from '#mesh/base/log.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { BackupRepository, BackupRun } from '#model/backup/repository.ts'
import { advise, dataRemedies, type Remedy } from '#model/remedies.ts'
import { deadline, type Deadline } from '#platform/runtime/deadline.ts'
import type { TaskAccess } from '../../containers/task-access.ts'
import { removeTree, usableBytes } from '../../copy/programs.ts'
import { isHostFolder, type Place } from '../../data/place.ts'
import { findScratchRoot } from '../../data/scratch-folders.ts'
import type { ImageBackup } from '../image-backups.ts'
import { backupFault } from '../restic-errors.ts'
import type { Restic } from '../restic.ts'
import type { BackupCopies } from './backup-copies.ts'
import type { VolumeEngine } from './volume-engine.ts'

/** A repository that takes part in a backup run, with that run. */
export type RunItem = BackupRepository & { readonly Run: BackupRun }

/** The backup of the cluster's state. Only managers use it. */
export interface StateFile {
  readonly name: string
  readonly maxBytes: number
  encode(): Promise<readonly Uint8Array[]>
  /**
   * Checks the content of a restored backup of the state.
   *
   * @throws If the content is not a snapshot that this meshd can restore.
   */
  check(content: Buffer): void
  /** Saves the pushed images that the state needs; see `saveImages`. */
  saveImages(restic: Restic, backup: ImageBackup): Promise<void>
}

/** The parts of the daemon that runs use. */
export interface RunDeps {
  readonly self: NodeId
  readonly clusterId: string
  readonly catalog: () => CatalogReader
  /** The container engine. Null with the `process` runtime, which has no volumes. */
  readonly engine: VolumeEngine | null
  readonly taskAccess: (task: string) => Promise<TaskAccess>
  readonly state: StateFile
  readonly clock: Clock
  readonly log: Log
}

/** The dependencies and the state that the steps of one backup run share. */
export interface BackupContext extends RunDeps {
  /** Aborts when the leader withdraws the run, or the daemon stops. */
  readonly signal: AbortSignal
  /** An earlier daemon, node or run may have done a part of the work. */
  readonly isResumed: boolean
  /** Deletes the run's scratch folders at its end. */
  readonly scope: AsyncDisposableStack
  /**
   * Opens a folder of a repository, by default that of its run.
   *
   * @throws MeshError if this node has no access to it.
   */
  readonly open: (item: RunItem, folder?: string) => Restic
  /** Asks the leader to keep the tasks of these volumes stopped until disposal. */
  readonly requestStop: (items: readonly RunItem[]) => Disposable
  readonly copies: BackupCopies
  /** Tells the leader that this node can finish its copies. Resolves once all nodes of the run can. */
  readonly awaitInstant: () => Promise<void>
  /** Tells the leader that the run pauses no more tasks, so that other replicas may have theirs. */
  readonly reportUploading: () => void
}

/** Creates the error of a run that has nothing to back up. */
export const emptyFault = (reason: string, remedy?: Remedy): MeshError =>
  new MeshError({ code: 'backup/empty', reason, ...advise(remedy) })

/**
 * Returns the node's container engine.
 *
 * @throws MeshError with the `process` runtime, which has none.
 */
export function requireEngine({ engine }: RunDeps): VolumeEngine {
  if (engine === null) throw backupFault('this node has no container engine')
  return engine
}

/** Returns the deadline of a step of the run. Its error names the step. */
export const stepDeadline = (
  { clock, signal }: BackupContext,
  limitMs: number,
  step: string,
): Deadline =>
  deadline(clock, limitMs, signal, () =>
    backupFault(`${step} did not end within ${limitMs / 60_000} minutes`),
  )

/** Returns a folder on the disk that takes a place's copy or dump. */
export const diskOf = async (place: Place, context: BackupContext): Promise<string> =>
  isHostFolder(place) ? requireEngine(context).volumes.dataRoot() : place.paths.directory

/** Creates an empty folder on the disk of a volume. It is removed at the end of the run. */
export async function createScratch(
  context: BackupContext,
  volume: string,
  name: 'staged' | 'restored',
): Promise<string> {
  const dataRoot = await requireEngine(context).volumes.dataRoot()
  const root = await findScratchRoot(dataRoot, volume)
  const remove = (): Promise<void> => removeTree(root)
  await remove()
  context.scope.defer(remove)
  // With `userns-remap`, an unprivileged user mounts a trial restore.
  await mkdir(root, { mode: 0o711, recursive: true })
  await mkdir(join(root, name), { mode: 0o700 })
  return join(root, name)
}

const megabytes = (bytes: number): string => `${Math.ceil(Math.max(0, bytes) / 1e6)} MB`

/**
 * Checks that the disk that holds `path` has room for `bytes` more.
 *
 * @throws MeshError if they would take the disk's reserve.
 */
export async function requireSpace(
  path: string,
  bytes: number,
  what: string,
  remedy: Remedy = dataRemedies.freeSpace,
): Promise<void> {
  const usable = await usableBytes(path)
  if (bytes <= usable) return
  throw backupFault(
    `not enough disk space: ${what} needs ${megabytes(bytes)}, and only ${megabytes(usable)} can be spared at ${path}`,
    remedy,
  )
}

const pollMs = 200

/**
 * Calls `look` until it returns a value.
 *
 * @throws MeshError with the text `failure` after `timeoutMs`.
 */
export async function poll<T>(
  { clock, signal }: BackupContext,
  timeoutMs: number,
  failure: string,
  look: () => Promise<T | undefined> | T | undefined,
): Promise<T> {
  const deadlineMs = clock.monotonicMs() + timeoutMs
  for (;;) {
    signal.throwIfAborted()
    const found = await look()
    if (found !== undefined) return found
    if (clock.monotonicMs() >= deadlineMs) {
      throw backupFault(`${failure} after ${timeoutMs / 60_000} minutes`)
    }
    await sleep(clock, pollMs, signal)
  }
}
