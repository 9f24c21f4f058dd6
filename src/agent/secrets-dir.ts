// Keeps the secrets and configs of this node's tasks on a tmpfs, from which the engine mounts them.
import { randomUUID } from 'node:crypto'
import {
  access,
  chmod,
  constants,
  writeFile,
  chown,
  lstat,
  mkdir,
  open,
  readdir,
  rename,
  rm,
  rmdir,
  statfs,
} from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { Log } from '../../mesh/base/log.ts'
import { errorMessage } from '../../mesh/base/mesh-error.ts'
import type { ContainerEngine, ContainerRequest } from '../containers/container-engine.ts'
import { engineFault, failureReason, isEngineFault } from '../containers/engine-fault.ts'
import type { Mount } from '../model/container-spec.ts'
import { targetPath } from '../model/secrets/data-reference.ts'
import {
  buildFile,
  referencesByPath,
  type FileReference,
  type TaskFile,
  type TaskFileSource,
} from './task-files.ts'

/** The places that are tried without `--secrets-dir`. */
export const defaultSecretsParents: readonly string[] = ['/run', '/dev/shm']

/** Where a `SecretsDir` may be, and what it needs. */
export interface SecretsDirOptions {
  /** The folders in which it may be, in order of preference. */
  readonly parents: readonly string[]
  readonly node: string
  readonly engine: Pick<ContainerEngine, 'describe' | 'canMount'>
  readonly catalog: () => TaskFileSource['catalog']
  readonly log: Log
}

interface UsableFolder {
  readonly path: string
  /** Its tmpfs is not mounted with `noexec`. */
  readonly canExecute: boolean
}

/** `TMPFS_MAGIC` and `RAMFS_MAGIC`; see statfs(2). */
const memoryFileSystems: readonly number[] = [0x01021994, 0x858458f6]

/**
 * The folder `meshd-secrets-<node id>`, with one subfolder per task. Its name keeps the daemons of
 * one machine apart. It exists only while it has content, and it outlives the daemon, so that
 * adopted containers keep their files. Operations run one at a time.
 */
export class SecretsDir {
  readonly #options: SecretsDirOptions
  readonly #candidates: readonly string[]
  #usable: readonly UsableFolder[] = []
  /** What the engine adds to ids in containers; not 0 with `userns-remap`. */
  #idOffsets = { uid: 0, gid: 0 }
  #queue: Promise<unknown> = Promise.resolve()

  constructor(options: SecretsDirOptions) {
    this.#options = options
    this.#candidates = options.parents.map((parent) =>
      join(parent, `meshd-secrets-${options.node}`),
    )
  }

  /**
   * Selects a folder that is on a tmpfs and that the engine sees.
   *
   * @returns Why there is none, or an empty string.
   */
  check(): Promise<string> {
    return this.#enqueue(async () => {
      const problems: string[] = []
      const usable: UsableFolder[] = []
      for (const path of this.#candidates) {
        const result = await this.#probe(path).catch(failureReason)
        if (typeof result === 'string') problems.push(result)
        else usable.push(result)
        if (usable.at(-1)?.canExecute === true) break
      }
      if (usable.length === 0) return problems.join(', ')
      this.#usable = usable
      return ''
    })
  }

  /**
   * Writes the files of a task unless they exist, and returns the request with their mounts. These
   * replace other mounts on the same paths.
   *
   * @throws MeshError as `buildFile` does, or `engine/refused` if the files cannot be written.
   */
  async deliver(
    request: ContainerRequest,
    context: TaskFileSource['context'],
  ): Promise<ContainerRequest> {
    const references = referencesByPath(request)
    if (references.size === 0) return request
    const source = { request, context, catalog: this.#options.catalog() }
    const added = await this.#enqueue(async () => {
      const files = [...references].map(([target, reference], at) => {
        const folder = join(this.#folderFor(reference), request.taskId)
        return { target, folder, name: String(at), build: () => buildFile(reference, source) }
      })
      for (const [folder, inside] of Map.groupBy(files, (file) => file.folder)) {
        await this.#write(folder, inside)
      }
      return files.map(({ target, folder, name }): Mount => {
        return { Type: 'bind', Source: join(folder, name), Target: target, ReadOnly: true }
      })
    }).catch((error: unknown) => {
      if (isEngineFault(error)) throw error
      throw engineFault('engine/refused', `cannot write secrets or configs: ${errorMessage(error)}`)
    })
    const kept = (request.settings.Mounts ?? []).filter(
      ({ Target }) => !references.has(targetPath('config', Target)),
    )
    return { ...request, settings: { ...request.settings, Mounts: [...kept, ...added] } }
  }

  /**
   * Deletes the files of the tasks for which `isUnused` is true. Never rejects: the agent calls it
   * again after every listing.
   */
  prune(isUnused: (taskId: string) => boolean): Promise<void> {
    return this.#enqueue(async () => {
      for (const path of this.#candidates) {
        if (!(await isPrivateFolder(path))) continue
        for (const name of await readdir(path)) {
          // A name with a dot was left by an interrupted operation.
          if (name.includes('.') || isUnused(name)) await rm(join(path, name), { recursive: true })
        }
        await removeIfEmpty(path)
      }
    }).catch((error: unknown) => {
      this.#options.log.warn({ reason: errorMessage(error) }, 'cannot delete the files of a task')
    })
  }

  #enqueue<T>(operation: () => Promise<T>): Promise<T> {
    const done = this.#queue.then(operation)
    this.#queue = done.catch(() => {})
    return done
  }

  /**
   * Most distributions mount `/run` with `noexec`, which a bind mount inherits. Only executable files
   * go to `/dev/shm` then, because containers with `--ipc host` share it.
   */
  #folderFor({ file }: FileReference): string {
    const isExecutable = ((file.Mode ?? 0) & 0o111) !== 0
    const folder =
      this.#usable.find(({ canExecute }) => canExecute && isExecutable) ?? this.#usable[0]
    if (folder === undefined) throw new Error('this node has no usable --secrets-dir')
    return folder.path
  }

  /**
   * Returns why a folder is unusable, or the folder. A file with a new name shows that the engine sees
   * this very folder, and not another of the same path.
   */
  async #probe(path: string): Promise<UsableFolder | string> {
    const { engine } = this.#options
    this.#idOffsets = (await engine.describe()).idOffsets ?? { uid: 0, gid: 0 }
    await this.#createFolder(path)
    const marker = join(path, `${randomUUID()}.check`)
    try {
      await writeFile(marker, '', { mode: 0o700 })
      if ((await engine.canMount?.(marker)) !== true)
        return `the engine cannot see ${dirname(path)}`
      return {
        path,
        canExecute: await access(marker, constants.X_OK).then(
          () => true,
          () => false,
        ),
      }
    } finally {
      await rm(marker, { force: true })
      await removeIfEmpty(path)
    }
  }

  /** Any user can create a name in `/dev/shm`, so an existing folder is not trusted. */
  async #createFolder(path: string): Promise<void> {
    const { type } = await statfs(dirname(path))
    if (!memoryFileSystems.includes(type)) throw new Error(`${dirname(path)} is not a tmpfs`)
    await mkdir(path, { mode: 0o700, recursive: true })
    if (!(await isPrivateFolder(path))) throw new Error(`${path} belongs to another user`)
    // A remapped root must be able to pass. It owns the subfolders, which are private.
    if (this.#idOffsets.uid !== 0) await chmod(path, 0o711)
  }

  /**
   * Writes a task's subfolder, which appears complete or not at all. Files are built only if it is
   * missing, because a worker has no data after a restart until a manager responds.
   */
  async #write(
    folder: string,
    files: readonly { readonly name: string; readonly build: () => TaskFile }[],
  ): Promise<void> {
    await this.#createFolder(dirname(folder))
    if ((await lstat(folder).catch(() => null)) !== null) return
    const partial = `${folder}.partial`
    const { uid, gid } = this.#idOffsets
    try {
      await mkdir(partial, { mode: 0o700, recursive: true })
      for (const { name, build } of files) {
        const file = build()
        const owner = { uid: file.uid + uid, gid: file.gid + gid }
        await writeTaskFile(join(partial, name), { ...file, ...owner })
      }
      if (uid !== 0) await chown(partial, uid, gid)
      await rename(partial, folder)
    } finally {
      await rm(partial, { recursive: true, force: true })
    }
  }
}

/** A daemon that is not root cannot give files away. That matters only if the mode restricts them. */
async function writeTaskFile(path: string, { data, uid, gid, mode }: TaskFile): Promise<void> {
  await rm(path, { force: true })
  await using file = await open(path, 'wx', 0o600)
  await file.writeFile(data)
  await file.chown(uid, gid).catch((error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPERM') throw error
    if ((mode & 0o004) === 0) throw new Error(`meshd must run as root to set owner ${uid}:${gid}`)
  })
  await file.chmod(mode)
}

/** Whether the path is a folder, not a link, that only this daemon's user can change. */
async function isPrivateFolder(path: string): Promise<boolean> {
  const stats = await lstat(path).catch(() => null)
  return stats?.isDirectory() === true && stats.uid === process.geteuid?.() && !(stats.mode & 0o022)
}

async function removeIfEmpty(path: string): Promise<void> {
  if ((await readdir(path)).length === 0) await rmdir(path)
}
