// The driver of restic, from 0.14 on.

import { mkdir, mkdtempDisposable, readFile } from 'node:fs/promises'
import { resolve } from 'node:path'
import type { Writable } from 'node:stream'
import split from 'split2'
import * as z from 'zod'
import { tryParseJson } from '#mesh/base/json.ts'
import { asData, describeFault, isFault, MeshError } from '#mesh/base/mesh-error.ts'
import { isAtLeast } from '#model/backup/programs.ts'
import type { ProgramJob } from '#platform/kernel/sandbox/program-job.ts'
import { deadline, untilAborted } from '#platform/runtime/deadline.ts'
import { runProgram, type ProgramOptions } from '#platform/runtime/run-program.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'
import { temporaryPrefix } from '#platform/runtime/temporary-folders.ts'
import { commitFile } from './durable-folder.ts'
import { requireProgram } from './program.ts'
import { directAddressOf, openSftpFolder } from './repository.ts'
import { inheritedVariables, prepareRestic, type Repository } from './repository.ts'
import {
  backupFault,
  cannotOpen,
  classifyFailure,
  describeErrors,
  explainAction,
  explainFailure,
  interruption,
  isListIncomplete,
} from './restic-errors.ts'
import {
  failedSnapshotOf,
  hasLostSftp,
  soundsInterrupted,
  unreadableSnapshots,
} from './restic-errors.ts'
import { maxDaemonPauseMs, type RepositoryLocks, type ResticLock } from './restic-locks.ts'

/** One backup in a repository. */
export interface ResticSnapshot {
  /** The snapshot's id: 64 hexadecimal digits. */
  readonly id: string
  readonly timeMs: number
  readonly tags: readonly string[]
  /** The absolute paths that it was taken from. */
  readonly paths: readonly string[]
}

/** What to back up. */
export interface ResticSource {
  /**
   * The files or folders to back up, as names in `cwd`. A snapshot keeps the owner of a folder only
   * if it is named from its parent.
   */
  readonly paths: readonly string[]
  readonly cwd: string
  /** The names or patterns of files to leave out. */
  readonly excludes?: readonly string[]
  /** The tags of the snapshot. They must have no commas. */
  readonly tags?: readonly string[]
  /** The time of the snapshot, which is cut to whole seconds. Default: now. */
  readonly timeMs?: number
  /** Reads every file, also one whose size and times are unchanged. */
  readonly isForced?: boolean
  readonly onProgress?: (doneBytes: number, totalBytes: number) => void
}

/** A backup that restic has stored. */
export interface ResticSummary {
  /** The id of the new snapshot. restic 0.14 gives only its first 8 digits. */
  readonly id: string
  readonly files: number
  readonly bytes: number
  /** Why the snapshot is incomplete, as when a file could not be read. */
  readonly error?: string
}

/** The options that apply to every run of restic on one repository. */
export interface ResticOptions {
  /** Where a backup caches indexes, which are encrypted. Default: no cache. */
  readonly cacheDir?: string | undefined
  /** Interrupts the current run, which then throws the signal's reason. */
  readonly signal?: AbortSignal | undefined
  /** Time limit of the commands that move no data. Default: two minutes. */
  readonly queryTimeoutMs?: number
  /**
   * Grants write leases, and removes abandoned locks. Without it, no lease is taken, and restic
   * alone decides which locks are stale.
   */
  readonly locks?: Pick<RepositoryLocks, 'hostname' | 'lease' | 'clear'> | undefined
  /** The function of `fast-key.ts`. Without it, a repository gets no fast key. */
  readonly addFastKey?: (
    repository: Repository,
    readMasterKey: () => Promise<Buffer>,
    signal: AbortSignal,
  ) => Promise<void>
  /** The function of `fast-key.ts`. Without it, or if it returns false, restic creates a repository. */
  readonly createRepository?: (repository: Repository, signal: AbortSignal) => Promise<boolean>
  /** The function of `target-session.ts`. Without it, `hasSnapshot` finds none. */
  readonly findSnapshot?: (
    repository: Repository,
    id: string,
    signal: AbortSignal,
  ) => Promise<boolean>
  /** Runs the restic program. Default: `runProgram`. */
  readonly run?: typeof runProgram
}

interface SnapshotQuery {
  /** Reads only the snapshots with these ids. */
  readonly id?: string | readonly string[]
  /** Gets the first 8 digits of each snapshot that exists and cannot be read, and restic's reason. */
  readonly onUnreadable?: (id: string, reason: string) => void
}

/** What `restic snapshots` has printed, and what it has left out. */
interface SnapshotListing {
  readonly entries: readonly unknown[]
  readonly skipped: ReturnType<typeof unreadableSnapshots>
}

interface ResticCall {
  readonly movesData?: boolean
  readonly cwd?: string
  /**
   * The folder for restic's cache. By default there is none, because a cache would hide damage from
   * a trial restore.
   */
  readonly cacheDir?: string | undefined
  /** The files of a task that it reads or writes. Default: none. */
  readonly files?: Pick<ProgramJob, 'access' | 'read' | 'write'>
  readonly input?: readonly Uint8Array[]
  readonly maxOutputBytes?: number
  /** Gets the output, which is then not returned. */
  readonly output?: ProgramOptions['output']
  /** Gets a copy of the error output. */
  readonly errors?: Writable
  /** Whether a run has failed although its exit code is 0. */
  readonly hasFailed?: (output: Buffer, errors: string) => boolean
}

const dataTimeoutMs = 24 * 3600_000
const flushTimeoutMs = 120_000
const defaultOutputBytes = 8 << 20
const maxWatchedLength = 8192
const lineLimits = { maxLength: 65_536, skipOverflow: true }
/**
 * Matches the error for an index file that restic cannot read. Version 0.14 does not name the file
 * that it cannot decrypt.
 */
const damagedIndex = /; restic: .*(?:index\/[\da-f]{8}|DecodeIndex|ciphertext verification failed)/
/**
 * Matches a restore's error for data that it cannot decrypt or verify. A home can add damaged
 * copies of a pack, and the restore of version 0.14 tries only one copy.
 */
const damagedData = /^ignoring error for .*(?:ciphertext verification failed|wrong data returned)/m
const damagedPack = /^(?:pack|Pack ID does not match, want) ([\da-f]{64})(?: contains|,)/
/**
 * The arguments that give all snapshots the same host name. restic finds a backup's parent by host
 * and path, and a volume may change its node.
 */
const hostArgs = ['--host', 'meshd']

/** The commands that lock a repository. */
const lockingCommands = new Set(['backup', 'check', 'forget', 'prune', 'rebuild-index'])
/**
 * Most locks that one attempt reads, because each costs a run of restic. A later attempt reads the
 * rest.
 */
const maxReadLocks = 8

/** Most unreadable snapshots that a listing passes over from restic 0.20 on, where each costs a run. */
const maxUnreadableSnapshots = 16

const lockEntry = z.object({ time: z.string(), exclusive: z.boolean(), hostname: z.string() })

const masterKey = z.object({ mac: z.object({ k: z.base64(), r: z.base64() }), encrypt: z.base64() })

const snapshotEntry = z.object({
  id: z.string().regex(/^[\da-f]{64}$/),
  time: z.string(),
  tags: z.array(z.string()).nullish(),
  paths: z.array(z.string()),
})

const backupLine = z.discriminatedUnion('message_type', [
  z.object({
    message_type: z.literal('status'),
    bytes_done: z.number().default(0),
    total_bytes: z.number().default(0),
  }),
  z.object({
    message_type: z.literal('summary'),
    snapshot_id: z.string().regex(/^[\da-f]{8,64}$/),
    total_files_processed: z.number(),
    total_bytes_processed: z.number(),
  }),
])

/**
 * Runs restic on one repository. Every method throws a MeshError with a `reason` for the operator
 * (see `describeFault`): `backup/program-missing`, `no-repository`, `wrong-password`, `locked`,
 * `interrupted` or `failed`.
 */
export class Restic {
  readonly #repository: Repository
  readonly #options: ResticOptions
  #program: Awaited<ReturnType<typeof requireProgram>> | undefined

  constructor(repository: Repository, options: ResticOptions = {}) {
    this.#repository = repository
    this.#options = options
  }

  /** Whether the repository exists. This also checks the credentials and the password. */
  async exists(): Promise<boolean> {
    try {
      await this.#run(['cat', 'config', '--no-lock'])
      return true
    } catch (error) {
      if (isFault(error, 'backup/no-repository')) return false
      throw error
    }
  }

  /** Creates the repository if it is missing. Two nodes that do so at once break it. */
  async ensure(): Promise<void> {
    if (!(await this.exists())) await this.#init()
  }

  /**
   * Makes the repository ready for a backup. It creates a missing one, and removes the locks whose
   * owners have ended. For a worker, the manager does both.
   *
   * @param isNew - The repository is probably missing. This only saves a run of restic.
   */
  async prepare({ isNew = false } = {}): Promise<void> {
    if (this.#repository.address === null) return this.#requestFromManager('add')
    // restic opens the result next, and knows the cause of a failure best.
    if (isNew) await this.#createWithFastKey().catch(() => false)
    await this.#clearLocks().catch((error: unknown) => {
      if (!isFault(error, 'backup/no-repository')) throw error
      return this.#init()
    })
  }

  /** Adds a fast key if the password allows that. A failure is ignored, because restic's own key stays. */
  async ensureFastKey(): Promise<void> {
    const { addFastKey, signal } = this.#options
    if (!addFastKey || !this.#repository.isPasswordRandom || this.#repository.isReadOnly) return

    const readMasterKey = async (): Promise<Buffer> =>
      Buffer.from(JSON.stringify(await this.#query(['cat', 'masterkey'], masterKey)))
    using limit = deadline(systemClock, flushTimeoutMs, signal)
    await addFastKey(this.#repository, readMasterKey, limit.signal).catch(() =>
      signal?.throwIfAborted(),
    )
  }

  /** Whether the target shows the file of a snapshot. That needs no restic. A failure counts as no. */
  async hasSnapshot(id: string): Promise<boolean> {
    const { findSnapshot, signal } = this.#options
    using limit = deadline(systemClock, flushTimeoutMs, signal)
    const isFound = await findSnapshot?.(this.#repository, id, limit.signal).catch(() => false)
    return isFound === true
  }

  /** Asks a store or a manager whether it takes more data. It throws their reason for cutting a backup. */
  async requireCapacity(): Promise<void> {
    await this.#requestFromManager('add')
  }

  /** Rebuilds the index from the packs, and removes the index files that cannot be read. */
  async repairIndex(): Promise<void> {
    if (this.#repository.address === null) return this.#requestFromManager('repair')
    await this.rebuildIndex().catch(async (error: unknown) => {
      if (!isFault(error, 'backup/locked')) throw error
      await this.#clearLocks()
      await this.rebuildIndex()
    })
  }

  /** Like `repairIndex`, but it neither asks a manager nor removes a lock. */
  async rebuildIndex(): Promise<void> {
    await this.#run(['rebuild-index'], { movesData: true, output: () => {} })
  }

  /** Reads all data, and returns the ids of the packs whose content is wrong. */
  async findDamagedPacks(): Promise<Set<string>> {
    const packs = new Set<string>()
    const errors = split(lineLimits).on('data', (line: string) => {
      const id = damagedPack.exec(line)?.[1]
      if (id !== undefined) packs.add(id)
    })
    const call = { movesData: true, output: () => {}, errors }
    await this.#run(['check', '--read-data', '--no-lock'], call).catch((error: unknown) => {
      if (packs.size === 0 || !isFault(error, 'backup/failed')) throw error
    })
    return packs
  }

  /** Returns a driver with the same options for a view of this repository. */
  through(viewOf: (repository: Repository) => Repository): Restic {
    return new Restic(viewOf(this.#repository), this.#options)
  }

  /**
   * Repairs the index before a restore, because a worker's index files may name packs that do not exist.
   * It ignores a failure, so that neither a lock nor read-only credentials prevent the restore.
   */
  async prepareRestore(): Promise<void> {
    if (this.#repository.isReadOnly) return
    await this.repairIndex().catch(() => this.#options.signal?.throwIfAborted())
  }

  /** Takes a snapshot. */
  backup(source: ResticSource): Promise<ResticSummary> {
    const { timeMs, isForced, paths, cwd, excludes = [] } = source
    const time = timeMs === undefined ? [] : [`--time=${formatTime(timeMs)}`]
    const args = [
      ...time,
      ...excludes.map((it) => `--exclude=${it}`),
      ...(isForced ? ['--force'] : []),
      '--',
      ...paths,
    ]
    const files = { access: 'read', read: paths.map((path) => resolve(cwd, path)) } as const
    return this.#withIndex(() => this.#backup(args, source, { cwd, files }))
  }

  /** Takes a snapshot with one file, which never touches this node's disk. */
  backupBytes(
    file: string,
    input: readonly Uint8Array[],
    tags: readonly string[] = [],
  ): Promise<ResticSummary> {
    return this.#backup(['--stdin', '--stdin-filename', file], { tags }, { input })
  }

  /** Lists the snapshots, oldest first, without invalid and unreadable ones, which a worker can add. */
  async snapshots({ id: only = [], onUnreadable }: SnapshotQuery = {}): Promise<ResticSnapshot[]> {
    const ids = [only].flat()
    let listing = await this.#listSnapshots(ids).catch((error: unknown) => {
      const isStrict = isAtLeast(this.#program?.version ?? '0.0.0', '0.20.0')
      const mayBeGone = isStrict && ids.length > 0 && isFault(error, 'backup/failed')
      if (mayBeGone || failedSnapshotOf(error) !== undefined) return null
      throw error
    })
    // restic also skips a snapshot if the server goes down meanwhile. A second run then fails, or reads it.
    if (listing === null) listing = await this.#listReadable(ids)
    else if (listing.skipped.length > 0) listing = await this.#listSnapshots(ids)
    for (const [id, reason] of listing.skipped) onUnreadable?.(id, reason)

    return listing.entries
      .flatMap((entry) => snapshotEntry.safeParse(entry).data ?? [])
      .map(({ id, time, tags, paths }) => ({
        id,
        timeMs: Date.parse(time),
        tags: tags ?? [],
        paths,
      }))
      .toSorted((a, b) => a.timeMs - b.timeMs)
  }

  /** Returns the bytes that a restore of the snapshot writes. It repairs an unreadable index. */
  async sizeOf(id: string): Promise<number> {
    const stats = z.object({ total_size: z.number() })
    return (await this.#withIndex(() => this.#query(['stats', id], stats))).total_size
  }

  /**
   * Writes the paths of a snapshot into the folder `target`, and reads them back to verify them. It
   * takes no lock, so neither a dead node's lock nor read-only credentials prevent it.
   *
   * @param mode - `resumed`: `target` is not empty, which needs `canResumeRestore`. `brief`: the run has
   *   only the time limit of a query.
   */
  async restore(id: string, target: string, mode?: 'resumed' | 'brief'): Promise<void> {
    const args = ['restore', id, '--no-lock', '--verify', '--target', target]
    if (mode === 'resumed') args.push('--overwrite=always', '--delete')
    await this.#restore(args, target, mode !== 'brief')
  }

  /** Like `restore`, for only the files with these names, and without reading them back. */
  async restoreNames(id: string, target: string, names: readonly string[]): Promise<void> {
    const includes = names.map((name) => `--include=${name}`)
    await this.#restore(['restore', id, '--no-lock', '--target', target, ...includes], target)
  }

  async #restore(args: readonly string[], target: string, movesData = true): Promise<void> {
    await mkdir(target, { recursive: true, mode: 0o700 })
    const files = { access: 'copy', write: [target] } as const
    await this.#run(args, { movesData, files, output: () => {} })
  }

  /** Whether a restore compares the content of existing files, and fetches only what differs. */
  async canResumeRestore(): Promise<boolean> {
    return isAtLeast((this.#program ??= await requireProgram('restic')).version, '0.17.0')
  }

  /** Returns one file of a snapshot, and fails if it is larger than `maxBytes`. It repairs an unreadable index. */
  readFile(id: string, file: string, maxBytes: number): Promise<Buffer> {
    const call = { movesData: true, maxOutputBytes: maxBytes }
    return this.#withIndex(() => this.#run(['dump', '--no-lock', id, file], call))
  }

  /** Writes one file of a snapshot to `output`, which it does not end. */
  async copyFile(id: string, file: string, output: Writable): Promise<void> {
    await this.prepareRestore()
    await this.#run(['dump', '--no-lock', id, file], { movesData: true, output })
  }

  /**
   * Removes snapshots, and the data that only they use. Of a blob that is stored twice, restic keeps one
   * copy without reading it, and a worker may have added that one. So unless a dry run rules out
   * duplicates, the index is repaired first, and all data is checked if they remain.
   *
   * @param ids - Without any, it removes only the data that no snapshot uses.
   * @param isFull - It first deletes what needs no new pack.
   */
  async forget(ids: readonly string[], isFull = false): Promise<void> {
    const forget = ids.length === 0 ? ['prune'] : ['forget', '--prune', ...ids]
    const silent = { movesData: true, output: () => {} }
    // Without a cache, each pass requests every folder of every snapshot. A lasting one would fill the disk.
    await using cache = await mkdtempDisposable(temporaryPrefix('restic-cache'))
    const cached = { ...silent, cacheDir: cache.path }

    const hasNoDuplicates = async (): Promise<boolean> => {
      const counted = new Set<string>()
      const output = split(lineLimits).on('data', (line: string) => {
        counted.add(/^(used|duplicates): +\d+ blobs/.exec(line)?.[1] ?? '')
      })
      await this.#run([...forget, '--dry-run', '--verbose'], { ...cached, output })
      return counted.has('used') && !counted.has('duplicates')
    }
    const isSound = await hasNoDuplicates().catch((error: unknown) => {
      if (!isFault(error, 'backup/failed')) throw error
      return false
    })
    if (!isSound) {
      await this.repairIndex()
      if (!(await hasNoDuplicates())) await this.#run(['check', '--read-data'], silent)
    }

    if (!isFull) {
      await this.#run(forget, cached)
      return
    }
    const inPlace = '--max-repack-size=0'
    await this.#run([...forget, inPlace], cached)
    if (ids.length === 0) return
    // The room may now suffice to rewrite the packs that are partly used. If not, the attempt is removed.
    await this.#run(['prune'], cached).catch(() =>
      this.#run(['prune', inPlace], cached).catch(() => {}),
    )
  }

  /** Runs `restic snapshots` for these ids, or for all. */
  async #listSnapshots(ids: readonly string[]): Promise<SnapshotListing> {
    let skipped: SnapshotListing['skipped'] = []
    const entries = await this.#query(['snapshots', ...ids], z.array(z.unknown()).nullable(), {
      hasFailed(output, errors) {
        skipped = unreadableSnapshots(errors)
        return isListIncomplete(output, errors)
      },
    })
    return { entries: entries ?? [], skipped }
  }

  /** Like `#listSnapshots`, but it names only ids that exist, because restic 0.20 ends at one that is damaged or gone. */
  async #listReadable(wanted: readonly string[]): Promise<SnapshotListing> {
    const names = String(await this.#run(['list', 'snapshots', '--no-lock']))
    const isWanted = (id: string): boolean =>
      wanted.length === 0 || wanted.some((it) => id.startsWith(it))
    let ids = (names.match(/^[\da-f]{64}$/gm) ?? []).filter(isWanted)
    const skipped: SnapshotListing['skipped'] = []

    while (ids.length > 0) {
      try {
        const listing = await this.#listSnapshots(ids)
        return { ...listing, skipped: [...skipped, ...listing.skipped] }
      } catch (error) {
        const failed = failedSnapshotOf(error)
        if (failed === undefined || skipped.length === maxUnreadableSnapshots) throw error
        skipped.push([failed, describeFault(error)])
        ids = ids.filter((id) => !id.startsWith(failed))
        // An empty list would read as if the backups were gone.
        if (ids.length === 0) throw error
      }
    }
    return { entries: [], skipped }
  }

  /** Creates a missing repository without restic if its password allows that, and returns whether it has. */
  async #createWithFastKey(): Promise<boolean> {
    const { createRepository, signal } = this.#options
    if (!createRepository || !this.#repository.isPasswordRandom) return false
    using limit = deadline(systemClock, flushTimeoutMs, signal)
    return await createRepository(this.#repository, limit.signal)
  }

  async #init(): Promise<void> {
    if (await this.#createWithFastKey()) {
      // It counts only once restic has opened it.
      await this.#run(['cat', 'config', '--no-lock'])
      return
    }

    await this.#run(['init'])
    await this.#flushNewRepository()
    await this.ensureFastKey()
  }

  /** restic flushes nothing over SFTP. */
  async #flushNewRepository(): Promise<void> {
    const address = directAddressOf(this.#repository)
    if (address?.kind !== 'sftp') return
    const keys =
      String(await this.#run(['list', 'keys', '--no-lock'])).match(/^[\da-f]{64}$/gm) ?? []
    await using scope = new AsyncDisposableStack()
    using limit = deadline(systemClock, flushTimeoutMs, this.#options.signal)
    const folder = await openSftpFolder(address, this.#repository, scope)
    for (const file of [...keys.map((key) => `keys/${key}`), 'config']) {
      await untilAborted(limit.signal, () => commitFile(folder, file, file, async () => {}))
    }
  }

  async #clearLocks(): Promise<void> {
    const { locks } = this.#options
    const unlock = () => this.#run(['unlock'])
    await (locks?.clear(this.#repository, { list: () => this.#listLocks(), unlock }) ?? unlock())
  }

  /**
   * Lists the repository's locks. It leaves out a lock that cannot be read, as when its owner has
   * just removed it.
   */
  async #listLocks(): Promise<ResticLock[]> {
    const names = String(await this.#run(['list', 'locks', '--no-lock'])).match(/^[\da-f]{64}$/gm)
    const locks: ResticLock[] = []
    for (const name of names?.slice(0, maxReadLocks) ?? []) {
      const lock = await this.#query(['cat', 'lock', name], lockEntry).catch(() => null)
      if (lock === null) continue
      const { hostname, exclusive: isExclusive, time } = lock
      locks.push({ name, hostname, isExclusive, timeMs: Date.parse(time) })
    }
    return locks
  }

  /**
   * Runs a call, and repeats it after a repair if the index is damaged. One unreadable index file
   * makes restic refuse the repository.
   */
  async #withIndex<T>(call: () => Promise<T>): Promise<T> {
    try {
      return await call()
    } catch (error) {
      const isDamaged = isFault(error, 'backup/failed') && damagedIndex.test(describeFault(error))
      if (!isDamaged || this.#repository.isReadOnly) throw error
      await this.repairIndex().catch(() => Promise.reject(error))
      return await call()
    }
  }

  /**
   * Has a manager prepare or repair the repository, by opening a stream and closing it again. The
   * manager does its part before it accepts the stream.
   */
  async #requestFromManager(use: 'add' | 'repair'): Promise<void> {
    this.#program ??= await requireProgram('restic')
    await using _ = await prepareRestic(this.#repository, use, this.#options.signal)
  }

  async #backup(
    args: readonly string[],
    { tags = [], onProgress }: Pick<ResticSource, 'tags' | 'onProgress'>,
    call: ResticCall,
  ): Promise<ResticSummary> {
    const summaries: ResticSummary[] = []
    const onLine = (text: string): void => {
      // With progress enabled, a line may begin with a control sequence.
      const line = backupLine.safeParse(tryParseJson(text.slice(text.indexOf('{')))).data
      if (line?.message_type === 'status') onProgress?.(line.bytes_done, line.total_bytes)
      if (line?.message_type !== 'summary') return
      const { snapshot_id: id, total_files_processed: files, total_bytes_processed: bytes } = line
      summaries[0] = { id, files, bytes }
    }
    const output = split(lineLimits).on('data', onLine)

    const flags = ['--json', ...hostArgs, ...tags.map((tag) => `--tag=${tag}`)]
    try {
      await this.#run(['backup', ...flags, ...args], {
        ...call,
        movesData: true,
        output,
        cacheDir: this.#options.cacheDir,
      })
    } catch (error) {
      if (summaries[0] === undefined || isFault(error, 'backup/interrupted')) throw error
      return { ...summaries[0], error: describeFault(error) }
    }

    if (summaries[0]) return summaries[0]
    throw backupFault('restic backup reported no snapshot')
  }

  async #query<T>(args: readonly string[], schema: z.ZodType<T>, call?: ResticCall): Promise<T> {
    const output = await this.#run([...args, '--json', '--no-lock'], call)
    for (const json of jsonDocumentsIn(output.toString()).toReversed()) {
      const parsed = schema.safeParse(tryParseJson(json))
      if (parsed.success) return parsed.data
    }
    throw backupFault(explainFailure(args[0], 'failed', 'its output is not valid JSON'))
  }

  // oxlint-disable-next-line complexity -- The order of its checks guards data.
  async #run(args: readonly string[], call: ResticCall = {}): Promise<Buffer> {
    // The lease of a worker's restic is held by its proxy.
    const isWriter = this.#repository.address !== null && lockingCommands.has(args[0] ?? '')
    using lease = isWriter ? await this.#options.locks?.lease(this.#repository) : undefined

    const { signal, queryTimeoutMs = 120_000, run = runProgram } = this.#options
    const {
      output,
      cwd,
      cacheDir,
      input,
      files = { access: 'list' },
      maxOutputBytes = defaultOutputBytes,
    } = call

    const { path: restic, version } = (this.#program ??= await requireProgram('restic'))
    const isBackup = args[0] === 'backup'
    // `init` connects twice, which a pipe does not allow.
    const isWriting = args[0] !== 'init' && !args.includes('--no-lock')
    await using access = await prepareRestic(
      this.#repository,
      isBackup ? 'add' : 'read',
      signal,
      isWriting,
    )

    const caches = cacheDir === undefined ? [] : [cacheDir]
    const cache = caches.length > 0 ? ['--cache-dir', ...caches] : ['--no-cache']
    // Without the folder, restic goes on without a cache.
    for (const path of caches) await mkdir(path, { recursive: true, mode: 0o700 }).catch(() => {})
    const timeoutMs = call.movesData ? dataTimeoutMs : queryTimeoutMs
    // restic builds each pack in a temporary file.
    await using temporary = await mkdtempDisposable(temporaryPrefix('restic'))
    const job = {
      ...access.job,
      access: files.access,
      hostname: this.#options.locks?.hostname,
      read: [access.job.read ?? [], files.read ?? []].flat(),
      write: [access.job.write ?? [], files.write ?? [], caches, temporary.path].flat(),
    }
    const env = { ...access.env, RESTIC_PROGRESS_FPS: '1', TZ: 'UTC', TMPDIR: temporary.path }

    // End a run early that can no longer succeed.
    const stuck = new AbortController()
    let firstErrors = ''
    // restic would repeat its requests on the dead connection for minutes.
    const onCut = (): void =>
      stuck.abort(interruption(`${explainAction(args[0])} because the connection was cut`))
    const onErrors = (text: string): void => {
      call.errors?.write(text)
      if (hasLostSftp(text)) onCut()
      if (firstErrors.length > maxWatchedLength || !cannotOpen((firstErrors += text))) return
      const detail = describeErrors({ code: null, errors: firstErrors })
      const reason = explainFailure(args[0], 'failed', detail)
      const code = soundsInterrupted(detail) ? 'backup/interrupted' : 'backup/failed'
      stuck.abort(new MeshError({ code, reason }))
    }
    access.cut?.addEventListener('abort', onCut)

    const exit = await run(restic, [...cache, ...access.args, ...args], {
      env: { ...inheritedVariables(), ...env },
      job,
      onErrors,
      onChannel: access.onChannel,
      output,
      maxOutputBytes,
      timeoutMs,
      signal: AbortSignal.any([stuck.signal, signal ?? [], lease?.signal ?? []].flat()),
      maxDaemonPauseMs: lease && access.cut === null ? maxDaemonPauseMs : undefined,
      cwd,
      input,
    })
    if (exit.code === 0 && call.hasFailed?.(exit.output, exit.errors) !== true) return exit.output

    // Explain the failure, and tell an interruption from a lasting fault.
    const ending = exit.cause === 'timeout' ? `did not end within ${timeoutMs / 1000} s: ` : ''
    const sshErrors = access.sshLog === null ? '' : await readFile(access.sshLog, 'utf8')
    const errors = `${sshErrors}\n${exit.errors}`
    const detail =
      exit.cause === 'output-limit'
        ? 'its output is too large'
        : describeErrors({ ...exit, errors })
    const kind = classifyFailure(exit, version)
    const reason = explainFailure(args[0], kind, ending + asData(detail))
    const isKilled = exit.code === null && exit.cause === null
    if (kind === 'failed' && (isKilled || soundsInterrupted(detail))) throw interruption(reason)
    const isDamaged = args[0] === 'restore' && damagedData.test(errors)
    throw new MeshError({ code: `backup/${kind}`, reason, ...(isDamaged && { isDamaged }) })
  }
}

/**
 * Returns the parts of an output that may be JSON documents: single lines, and indented objects as
 * `cat` prints them. restic 0.19.0 prints its progress beside the result (restic#21866).
 */
const jsonDocumentsIn = (output: string): string[] => output.split(/\n(?![\s}\]])/)

/** Whether `Restic.restore` has failed at data that it could read, but not decrypt or verify. */
export const isDamagedData = (error: unknown): boolean =>
  isFault(error, 'backup/failed') && 'isDamaged' in error.fault

/** Formats a time for restic's `--time`, in UTC. restic reads this format in the zone of `TZ`. */
const formatTime = (timeMs: number): string =>
  new Date(timeMs).toISOString().slice(0, 19).replace('T', ' ')
