// Keeps a SQLite database whole that a task mounts as a single file. Its journals lie beside the mount, in the
// container, so they are applied to the file when the container ends, and to each copy that is made while it runs.
//
// A journal that is applied after a later write corrupts the database. So a note on the disk names each container
// whose journals are still due. It is written before the container starts, and deleted before the next one does.
import { constants, type BigIntStats } from 'node:fs'
import { mkdir, mkdtempDisposable, open, readdir, readFile, rm, stat } from 'node:fs/promises'
import type { FileHandle } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { ContainerInspectInfo } from 'dockerode'
import QuickLRU from 'quick-lru'
import { describeFault } from '#mesh/base/mesh-error.ts'
import { isDataPath } from '#model/data-paths.ts'
import { cleanPath, containsPath } from '#model/formats/posix-path.ts'
import { isOnSharedFileSystem, readMountTable } from '../../volumes/mount-table.ts'
import { replaceFile, syncFolder, unlessMissing } from '../../volumes/volume-files.ts'
import { engineFault, isUnreachable } from '../engine-fault.ts'
import type { FileJournals } from '../engine-volumes.ts'
import { applyJournal } from '../sqlite-journal.ts'
import type { DockerCalls } from './calls.ts'
import { JournalArchives, type SavedJournal } from './journal-archives.ts'

/** A file of the node that a container may write to. The notes store it. */
interface MountedFile {
  readonly source: string
  readonly target: string
  /** Tells it from a file that has taken its place. */
  readonly identity: string
  /** Its folder in the container is a mount too, so other containers may use the same journals. */
  readonly isInMount: boolean
}

/** The size of a database is a multiple of this, also if it is encrypted. */
const minPageBytes = 512
const maxSeenContainers = 10_000

const identityOf = ({ ino, birthtimeNs }: BigIntStats): string => `${ino}:${birthtimeNs}`

const mayBeDatabase = (size: number | bigint): boolean =>
  size > 0 && Number(size) % minPageBytes === 0

/** The single files that this node's containers write to. */
export class MountedFiles {
  readonly #calls: DockerCalls
  readonly #folder: string
  /** By container id. They are read from the disk at the first use. */
  #notes: Promise<Map<string, readonly MountedFile[]>> | undefined
  readonly #seen = new QuickLRU<string, Promise<void>>({ maxSize: maxSeenContainers })
  readonly #settling = new Map<string, Promise<void>>()

  constructor(calls: DockerCalls, dataDir: string) {
    this.#calls = calls
    this.#folder = join(dataDir, 'mounted-files')
  }

  /** Readies the files of a container that is about to start. */
  async beforeStart(info: ContainerInspectInfo): Promise<void> {
    await this.settle(info.Mounts.flatMap(({ Type, Source }) => (Type === 'bind' ? Source : [])))
    await this.#note(info)
  }

  /** Notes a running container that an earlier release has started, and settles one that has ended. */
  follow(info: ContainerInspectInfo): Promise<void> {
    return info.State.Running ? this.#note(info) : this.settleContainer(info.Id)
  }

  /** Applies the journals of the ended containers that have mounted a file at or in one of the paths. */
  async settle(paths: readonly string[]): Promise<void> {
    for (const [id, files] of await this.#readNotes()) {
      const isConcerned = files.some(({ source }) => paths.some((it) => containsPath(it, source)))
      if (isConcerned) await this.settleContainer(id)
    }
  }

  /**
   * Applies the journals of a container if it has ended.
   *
   * @throws An EngineFault. The journals stay due.
   */
  async settleContainer(id: string): Promise<void> {
    const notes = await this.#readNotes()
    // An earlier attempt may have seen the container while it ran.
    while (this.#settling.has(id)) await this.#settling.get(id)
    const files = notes.get(id)
    if (files === undefined) return

    const settling = this.#applyIfEnded(id, files).finally(() => this.#settling.delete(id))
    this.#settling.set(id, settling)
    await settling
  }

  /** Returns the journals that running containers have for a file. */
  journalsOf(path: string): FileJournals {
    const look = async () => {
      await this.settle([path])
      const stats = await stat(path, { bigint: true })
      const users = (await this.#usersOf(path)).map(({ id, target, identity }) => ({
        archive: new JournalArchives(this.#calls, id, target),
        // A container keeps the file that it has mounted when another is renamed to its path.
        hasSameFile: identity === identityOf(stats),
      }))
      return { users, isDatabase: mayBeDatabase(stats.size) }
    }
    const archives = async (): Promise<JournalArchives[]> => {
      const { users, isDatabase } = await look()
      return users.flatMap((it) => (isDatabase && it.hasSameFile ? it.archive : []))
    }

    return {
      exist: async () => {
        for (const archive of await archives()) if (await archive.exist()) return true
        return false
      },
      isReplaced: async () => {
        const { users, isDatabase } = await look()
        for (const { archive, hasSameFile } of users) {
          if (!hasSameFile && (isDatabase || (await archive.exist()))) return true
        }
        return false
      },
      applyTo: async (copy) => {
        for (const archive of await archives()) {
          await using database = await open(copy, constants.O_RDWR | constants.O_NOFOLLOW)
          await this.#apply(archive, database)
        }
      },
    }
  }

  /** Lists the noted containers that have started and that mount a file. */
  async #usersOf(path: string): Promise<(MountedFile & { id: string })[]> {
    const users = []
    for (const [id, files] of await this.#readNotes()) {
      const file = files.find(({ source }) => source === path)
      if (file === undefined) continue
      if ((await this.#calls.inspectContainer(id))?.State.Running) users.push({ id, ...file })
    }
    return users
  }

  #note(info: ContainerInspectInfo): Promise<void> {
    const noting = this.#seen.get(info.Id) ?? this.#writeNote(info)
    this.#seen.set(info.Id, noting)
    noting.catch(() => this.#seen.delete(info.Id))
    return noting
  }

  async #writeNote(info: ContainerInspectInfo): Promise<void> {
    const notes = await this.#readNotes()
    const files = notes.has(info.Id) ? [] : await findMountedFiles(info)
    if (files.length === 0) return

    if (await mkdir(this.#folder, { recursive: true, mode: 0o700 })) {
      await syncFolder(dirname(this.#folder))
    }
    await replaceFile(join(this.#folder, `${info.Id}.json`), JSON.stringify(files))
    notes.set(info.Id, files)
  }

  async #applyIfEnded(id: string, files: readonly MountedFile[]): Promise<void> {
    const info = await this.#calls.inspectContainer(id)
    if (info?.State.Running === true || info?.State.Status === 'created') return

    for (const file of info === null ? [] : files) {
      await this.#applyToFile(id, file).catch((error: unknown) => {
        if (isUnreachable(error)) throw error
        const what = `cannot take the SQLite journal of ${file.source} from container ${id.slice(0, 12)}`
        throw engineFault('engine/refused', `${what}: ${describeFault(error)}`, error)
      })
    }
    await rm(join(this.#folder, `${id}.json`), { force: true })
    await syncFolder(this.#folder)
    ;(await this.#readNotes()).delete(id)
  }

  async #applyToFile(id: string, file: MountedFile): Promise<void> {
    const { source, target, identity, isInMount } = file
    const isSameDatabase = (stats: BigIntStats | null): boolean =>
      stats !== null && identityOf(stats) === identity && mayBeDatabase(stats.size)
    if (!isSameDatabase(await stat(source, { bigint: true }).catch(unlessMissing(null)))) return
    if (isInMount && (await this.#usersOf(source)).length > 0) return

    // The path may have become a link since.
    await using database = await open(source, 'r+')
    if (!isSameDatabase(await database.stat({ bigint: true }))) return
    const archive = new JournalArchives(this.#calls, id, target)
    const applied = await this.#apply(archive, database)
    if (applied.length > 0) await database.sync()

    // In a volume, a journal would otherwise meet the file that a restore brings.
    for (const journal of applied) await archive.empty(journal)
  }

  async #apply(archive: JournalArchives, database: FileHandle): Promise<SavedJournal[]> {
    await using scratch = await mkdtempDisposable(join(this.#folder, 'journals-'))
    const saved = await archive.save(scratch.path)
    for (const { suffix, path } of saved) {
      await using journal = await open(path, 'r')
      await applyJournal(suffix, journal, database)
    }
    return saved
  }

  #readNotes(): Promise<Map<string, readonly MountedFile[]>> {
    const read = async () => {
      const notes = new Map<string, readonly MountedFile[]>()
      for (const name of await readdir(this.#folder).catch(unlessMissing([]))) {
        const path = join(this.#folder, name)
        if (!name.endsWith('.json')) await rm(path, { recursive: true })
        else notes.set(name.slice(0, -5), JSON.parse(await readFile(path, 'utf8')) as MountedFile[])
      }
      return notes
    }
    return (this.#notes ??= read().catch((error: unknown) => {
      this.#notes = undefined
      throw error
    }))
  }
}

/** Lists the regular files that a container mounts writable, unless their journals lie beside them on the node. */
async function findMountedFiles({ Mounts }: ContainerInspectInfo): Promise<MountedFile[]> {
  const binds = Mounts.filter(({ Type, RW, Source }) => Type === 'bind' && RW && isDataPath(Source))
  if (binds.length === 0) return []

  // A call on a network file system can block.
  const mountTable = await readMountTable()
  const files: MountedFile[] = []
  for (const { Source, Destination: target } of binds) {
    const source = cleanPath(Source)
    if (isOnSharedFileSystem(mountTable, source)) continue
    const stats = await stat(source, { bigint: true }).catch(() => null)
    if (stats?.isFile() !== true) continue

    const around = Mounts.filter((it) => containsPath(it.Destination, dirname(target)))
    const isBeside = around.some(
      (it) => join(it.Source, target.slice(it.Destination.length)) === source,
    )
    const isInMount = around.length > 0
    if (!isBeside) files.push({ source, target, identity: identityOf(stats), isInMount })
  }
  return files
}
