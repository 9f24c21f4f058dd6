// The server of a `node:` target. It keeps each repository in a folder, and holds no password. It serves
// only managers, which open it only on a node that the operator has named as a target, and its own node.

import { chown, mkdir, readdir, stat } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { duplexPair, type Duplex } from 'node:stream'
import QuickLRU from 'quick-lru'
import type { Clock } from '#mesh/base/clock.ts'
import type { Log } from '#mesh/base/log.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { ifExists } from '#mesh/storage/fs-disk.ts'
import { stateRepositoryName } from '#model/backup/repository.ts'
import { nodeById } from '#model/node.ts'
import { deadline } from '#platform/runtime/deadline.ts'
import { runProgram } from '#platform/runtime/run-program.ts'
import { runCopyProgram, usableBytes } from '../copy/programs.ts'
import { waitForView, type WatchedView } from '../state/wait-for-view.ts'
import { toRefusal, type NodeStreams, type StreamRequest } from '../streams/node-streams.ts'
import { serveProgram } from '../streams/pipe.ts'
import { localFolder, uploadSuffix } from './durable-folder.ts'
import { findFullError, noRoomFault } from './full-target.ts'
import { requireProgram } from './program.ts'
import { relayRequest, serveRequests } from './relay.ts'
import { storeService, type StreamOpener } from './repository.ts'
import { endOfFolders, serveArguments, TargetSession } from './target-session.ts'

/** What the store needs from the daemon. */
export interface BackupStoreDeps extends WatchedView<{ readonly catalog: CatalogReader }> {
  readonly node: { readonly self: string }
  readonly streams: Pick<NodeStreams, 'serve'>
  readonly clock: Clock
  readonly dataDir: string
  readonly log: Log
}

const spaceCheckIntervalMs = 250
/**
 * How long the store remembers that it has cut a backup for lack of space. restic gives up within
 * this time after its stream has ended.
 */
const filledMemoryMs = 20 * 60_000
const roleTimeoutMs = 3000
/** The user and group of a repository's files. Neither useradd nor systemd assigns this id. */
const storeId = 61_100

/** Serves this node's repositories to managers: to others on a stream, and to its own proxy directly. */
export class BackupStore implements Disposable {
  readonly #deps: BackupStoreDeps
  readonly #service: Disposable
  /** Beside the data directory, because operators empty that one to let a node join again. */
  readonly #root: string
  /** By folder: the cleanup before this daemon's first use of it. */
  readonly #taken = new Map<string, Promise<void>>()
  /**
   * The repositories whose backup was cut for lack of space. A cut session cannot carry a reason, so
   * the next one is refused with it.
   */
  readonly #filled = new QuickLRU<string, true>({ maxSize: 1024, maxAge: filledMemoryMs })

  constructor(deps: BackupStoreDeps) {
    this.#deps = deps
    this.#root = `${resolve(deps.dataDir)}-backups`
    this.#service = deps.streams.serve(storeService, (request) => this.#admit(request))
  }

  [Symbol.dispose](): void {
    this.#service[Symbol.dispose]()
  }

  /**
   * Opens a session with a repository. An rclone starts for the first request that `relay.ts` cannot answer.
   *
   * @param isAdding - The session is for a backup. It can delete nothing but locks, and ends when the disk is full.
   * @param signal - Ends only the attempt.
   */
  async open(repository: string, isAdding: boolean, signal: AbortSignal): Promise<TargetSession> {
    const { clock, log } = this.#deps
    const root = this.#root
    if (!/^\w[\w.-]*$/.test(repository)) throw new Error('the name of the repository is invalid')
    const { path: rclone } = await requireProgram('rclone')
    if (await mkdir(root, { recursive: true, mode: 0o700 })) {
      await localFolder(root).flush('..', 'folder')
    }

    // A full disk still allows restores, the removal of old backups, and the small backups of the state.
    const isLimited = isAdding && repository !== stateRepositoryName
    const isFull = async (): Promise<boolean> => isLimited && (await usableBytes(root)) < 0
    const wasCut = isAdding && this.#filled.has(repository) && this.#filled.delete(repository)
    if (wasCut || (await isFull())) throw noRoomFault(`the disk of ${root} is nearly full`)

    const folder = join(root, repository)
    await this.#prepareFolder(folder, signal)

    const [ours, theirs] = duplexPair()
    for (const end of [ours, theirs]) end.on('error', () => {})
    const cut = (): void => {
      if (!theirs.destroyed) this.#filled.set(repository, true)
      theirs.destroy()
    }
    const stopIfFull = async (): Promise<void> => {
      if (await isFull().catch(() => false)) cut()
    }
    const onErrors = (text: string): void => {
      if (isAdding && findFullError(text) !== null) cut()
    }
    const onError = (reason: string): void => {
      log.warn({ repository, reason }, 'cannot store or read a file of a backup')
      onErrors(reason)
    }

    const scope = new AsyncDisposableStack()
    scope.defer(clock.every(spaceCheckIntervalMs, () => void stopIfFull()))
    scope.defer(() => void theirs.destroy())
    const startRclone = (): Duplex => {
      const args = serveArguments(folder, isAdding)
      const job = { access: 'owner', write: [folder] } as const
      void serveProgram(theirs, rclone, args, { env: { HOME: root }, job, onErrors }).then(
        (reason) => {
          theirs.destroy()
          if (reason !== null) log.debug({ repository, reason }, 'rclone has ended')
        },
      )
      return ours
    }
    const files = { ...localFolder(folder), onError }
    const session = new TargetSession(startRclone, scope, async () => '', files)
    theirs.once('close', () => void session[Symbol.asyncDispose]())
    return session
  }

  /**
   * Returns an opener whose streams to this store stay in the process. The handshake of a connection
   * costs more than the requests of a small backup.
   */
  shortcut(streams: StreamOpener): StreamOpener {
    const open: StreamOpener['open'] = async (peer, service, params, signal) => {
      if (peer !== this.#deps.node.self || service !== storeService) {
        return streams.open(peer, service, params, signal)
      }

      const serve = await this.#admit({ peer, params, signal }).catch((error: unknown) => {
        throw toRefusal(error)
      })
      const [ours, theirs] = duplexPair()
      const close = (): void => {
        signal.removeEventListener('abort', close)
        for (const end of [ours, theirs]) end.destroy()
      }
      for (const end of [ours, theirs]) end.on('error', () => {}).once('close', close)
      signal.addEventListener('abort', close)
      if (signal.aborted) close()
      serve(ours)
      return theirs
    }
    return { open }
  }

  /** Checks a manager's request, and returns the function that serves the stream. */
  async #admit({ peer, params, signal }: StreamRequest): Promise<(stream: Duplex) => void> {
    const { node, view, clock } = this.#deps
    const { repository = '', adds } = params
    // A worker reads its own store when it recovers the cluster.
    const isAdmitted = (): boolean =>
      peer === node.self || nodeById(view().catalog, peer)?.role === 'manager'
    // The peer may have learned of its promotion before this node.
    using limit = deadline(clock, roleTimeoutMs, signal)
    await waitForView(this.#deps, limit.signal, isAdmitted).catch(() => {})
    if (!isAdmitted()) throw new Error('only a manager may use the backups that a node stores')

    if (repository === '') {
      const names = await readdir(this.#root)
      return (stream) =>
        void stream.resume().end(names.map((it) => `${it}/\n`).join('') + endOfFolders)
    }

    const session = await this.open(repository, adds !== undefined, signal)
    return (stream) => {
      if (stream.destroyed) return void session[Symbol.asyncDispose]()
      stream.once('close', () => void session[Symbol.asyncDispose]())
      session.onClose(() => stream.destroy())
      // The session logs the failures of its folder.
      serveRequests(
        stream,
        (request, head) => relayRequest(request, head, session),
        () => {},
      )
    }
  }

  async #prepareFolder(folder: string, signal: AbortSignal): Promise<void> {
    const isNew = (await mkdir(folder, { recursive: true, mode: 0o700 })) !== undefined
    const isFirstUse = !this.#taken.has(folder)
    // A disk that is read-only still allows restores.
    await this.#taken.getOrInsertComputed(folder, async () => {
      if (!isNew) await removeRemains(folder).catch(() => {})
    })
    await requireReadableConfig(folder)
    // A new folder is empty, so it needs no program.
    if (isNew) await chown(folder, storeId, storeId).catch(() => {})
    // A folder that was created again by hand belongs to root.
    else if (isFirstUse || (await stat(folder)).uid === 0) await takeFromRoot(folder, signal)
  }
}

/**
 * Throws if a repository's `config` file cannot be read, or is missing beside its snapshots. rclone
 * answers 404 for every file that it cannot read, which restic takes for a missing repository.
 */
async function requireReadableConfig(folder: string): Promise<void> {
  if ((await ifExists(stat(join(folder, 'config')))) !== null) return
  if ((await readdir(join(folder, 'snapshots')).catch(() => [])).length === 0) return
  throw new Error(`${folder} has backups, but lacks the file config`)
}

/**
 * Removes what a power cut has left: uploads, the key of a repository that was never completed, and
 * empty files, with which restic refuses to prune. No session may use the folder.
 */
async function removeRemains(folder: string): Promise<void> {
  // An error of the disk must not pass for an empty repository, because no backup opens without the key.
  const isCreated = ((await ifExists(stat(join(folder, 'config'))))?.size ?? 0) > 0
  const hasBackups = ((await ifExists(readdir(join(folder, 'snapshots')))) ?? []).length > 0
  const hasData = ((await ifExists(readdir(join(folder, 'index')))) ?? []).length > 0
  const keys = isCreated || hasBackups || hasData ? [] : ['-o', '-path', join(folder, 'keys/*')]
  const remains = ['(', '-empty', '-o', '-name', `*${uploadSuffix}`, ...keys, ')']
  const job = { access: 'change', write: [folder] } as const
  const options = { signal: new AbortController().signal, job }
  await runCopyProgram('find', ['-H', folder, '-type', 'f', ...remains, '-delete'], options)
}

/**
 * Gives the store's user the files that root owns, because rclone runs as the owner of the folder. A run
 * of restic by hand writes such files. On a file system that
 * refuses the change, the folder keeps its owner.
 */
async function takeFromRoot(folder: string, signal: AbortSignal): Promise<void> {
  if (process.getuid?.() !== 0) return
  const args = ['-R', '--from=0', `+${storeId}:+${storeId}`, `${folder}/`]
  await runProgram('chown', args, { signal, job: { access: 'change', write: [folder] } })
}
