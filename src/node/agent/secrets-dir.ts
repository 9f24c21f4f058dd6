// Keeps the secrets and configs of this node's tasks on a tmpfs, from which the engine mounts them.
import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import {
  chmod,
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
import { join, resolve } from 'node:path'
import { SerialQueue } from '#mesh/base/fifo.ts'
import type { Log } from '#mesh/base/log.ts'
import { describeFault } from '#mesh/base/mesh-error.ts'
import type { ContainerEngine, ContainerRequest } from '../containers/container-engine.ts'
import { engineFault, isEngineFault, isUnreachable } from '../containers/engine-fault.ts'
import { writeShipped } from '../containers/write-shipped.ts'
import type { ShippedEntry } from '#wire/shipped-files.ts'
import { targetPath } from '#model/secrets/data-reference.ts'
import {
  buildFile,
  referencesByPath,
  shippedFilesOf,
  type ReadBlob,
  type TaskFile,
  type TaskFileSource,
} from './task-files.ts'
import { envWithSecrets } from './task-variables.ts'
import { innerMountsOf, withMountPoints } from './shipped-folder.ts'

/** Where a `SecretsDir` may be, and what it needs. */
export interface SecretsDirOptions {
  /** The value of `--secrets-dir`. Null selects the first usable one of `/run` and `/dev/shm`. */
  readonly parent: string | null
  readonly node: string
  readonly engine: Pick<ContainerEngine, 'describe' | 'canMount'>
  readonly catalog: () => TaskFileSource['catalog']
  readonly readBlob: ReadBlob
  readonly log: Log
}

/**
 * The options of the bind mount for a secret or a config, the same as Swarm's. With the recursive
 * default of Engine 25 and later, a file would inherit the options of `/run`, and a config with
 * mode 0555 could not be an entrypoint script.
 */
const readOnlyBind = {
  Type: 'bind',
  ReadOnly: true,
  BindOptions: { ReadOnlyNonRecursive: true },
} as const

/**
 * The types of the file systems that live in memory: `TMPFS_MAGIC` and `RAMFS_MAGIC`; see
 * statfs(2).
 */
const memoryFileSystems: readonly number[] = [0x01021994, 0x858458f6]

/**
 * Keeps the secrets and configs of tasks in the folder `meshd-secrets-<node id>`, with one
 * subfolder per task. Its name keeps the daemons of one machine apart. It exists only while it has
 * content, and it outlives the daemon, so that adopted containers keep their files. Operations run
 * one at a time.
 */
export class SecretsDir {
  readonly #options: SecretsDirOptions
  readonly #candidates: readonly string[]
  #path: string | null = null
  /** Whether a check has found no usable folder. */
  #isRefused = false
  /** What the engine adds to ids in containers; not 0 with `userns-remap`. */
  #idOffsets = { uid: 0, gid: 0 }
  readonly #queue = new SerialQueue()

  constructor(options: SecretsDirOptions) {
    this.#options = options
    const parents = options.parent === null ? ['/run', '/dev/shm'] : [options.parent]
    this.#candidates = parents.map((parent) => resolve(parent, `meshd-secrets-${options.node}`))
  }

  /**
   * Selects a folder that is on a tmpfs and that the engine sees.
   *
   * @returns Why there is none, or an empty string. Null if the engine has not responded.
   */
  check(): Promise<string | null> {
    return this.#queue.run(async () => {
      const problems: string[] = []
      for (const path of this.#candidates) {
        const problem = await this.#probe(path).catch((error: unknown) =>
          isUnreachable(error) ? undefined : describeFault(error),
        )
        if (problem === undefined) return null
        if (problem === null) {
          this.#path = path
          return ''
        }
        problems.push(problem)
      }
      this.#isRefused = true
      return problems.join(', ')
    })
  }

  /**
   * Writes the files of a task unless they exist, and returns the request with their mounts. These
   * replace other mounts on the same paths.
   *
   * @param variables - The variables of the task's spec, which may read its secrets.
   * @throws MeshError as `buildFile` and `envWithSecrets` do, or `engine/refused` if the files cannot be written.
   */
  async deliver(
    request: ContainerRequest,
    context: TaskFileSource['context'],
    variables: readonly string[] = [],
  ): Promise<ContainerRequest> {
    const references = referencesByPath(request)
    if (references.size === 0) return request

    const catalog = this.#options.catalog()
    const env = envWithSecrets(variables, { request, context, catalog })
    const source = { request: { ...request, env }, context, catalog }
    const copies = await this.#readCopies(request, catalog)
    const files = [...references].map(([target, reference]) => async (path: string) => {
      const copy = copies.get(target)
      if (copy !== undefined) {
        const inner = await innerMountsOf(target, request, copies)
        return writeShipped(path, withMountPoints(copy, inner), this.#idOffsets)
      }
      const file = buildFile(reference, source)
      const { uid, gid } = this.#idOffsets
      return writeTaskFile(path, { ...file, uid: file.uid + uid, gid: file.gid + gid })
    })
    const folder = await this.#queue
      .run(() => this.#write(request.taskId, files))
      .catch((error) => {
        if (isEngineFault(error)) throw error
        throw engineFault(
          'engine/refused',
          `cannot write secrets or configs: ${describeFault(error)}`,
        )
      })

    const kept = (request.settings.Mounts ?? []).filter(
      ({ Target }) => !references.has(targetPath('config', Target)),
    )
    const added = [...references.keys()].map((Target, at) => {
      return { ...readOnlyBind, Source: join(folder, String(at)), Target }
    })
    const ownFiles = added.map(({ Source }) => Source)
    return {
      ...request,
      env,
      ownFiles,
      settings: { ...request.settings, Mounts: [...kept, ...added] },
    }
  }

  /**
   * Returns the files of a task's copies by their target, or none if they are written already. It runs
   * outside the queue, because a large copy comes over the network.
   */
  async #readCopies(
    request: ContainerRequest,
    catalog: TaskFileSource['catalog'],
  ): Promise<Map<string, ShippedEntry[]>> {
    const copies = new Map<string, ShippedEntry[]>()
    if (this.#path !== null && existsSync(join(this.#path, request.taskId))) return copies
    for (const [target, reference] of referencesByPath(request)) {
      const entries = await shippedFilesOf(reference, catalog, this.#options.readBlob)
      if (entries !== null) copies.set(target, entries)
    }
    return copies
  }

  /**
   * Deletes the files of the tasks for which `isUnused` is true. Never rejects: the agent calls it
   * again after every listing.
   */
  prune(isUnused: (taskId: string) => boolean): Promise<void> {
    return this.#queue
      .run(async () => {
        for (const path of this.#candidates) {
          if (!(await isPrivateFolder(path))) continue
          for (const name of await readdir(path)) {
            // A name with a dot was left by an interrupted operation.
            if (name.includes('.') || isUnused(name)) {
              await rm(join(path, name), { recursive: true })
            }
          }
          await removeIfEmpty(path)
        }
      })
      .catch((error: unknown) => {
        this.#options.log.warn(
          { reason: describeFault(error) },
          'cannot delete the files of a task',
        )
      })
  }

  /**
   * Returns why a folder cannot hold secrets, or null. A marker with a new name shows that the
   * engine sees this very folder, and not another of the same path.
   */
  async #probe(path: string): Promise<string | null> {
    const { engine } = this.#options
    const parent = join(path, '..')
    const { type } = await statfs(parent)
    if (!memoryFileSystems.includes(type)) return `${parent} is not a tmpfs`
    this.#idOffsets = (await engine.describe()).idOffsets ?? { uid: 0, gid: 0 }
    await this.#createFolder(path)
    const marker = join(path, `${randomUUID()}.check`)
    try {
      await mkdir(marker)
      return (await engine.canMount?.(marker)) === true ? null : `the engine cannot see ${parent}`
    } finally {
      await rm(marker, { recursive: true, force: true })
      await removeIfEmpty(path)
    }
  }

  /**
   * Creates the folder, and checks that it is private and on a tmpfs. Any user can create a name in
   * `/dev/shm`, so an existing folder is not trusted.
   */
  async #createFolder(path: string): Promise<void> {
    const { type } = await statfs(join(path, '..'))
    if (!memoryFileSystems.includes(type)) throw new Error(`${path} is no longer on a tmpfs`)
    await mkdir(path, { mode: 0o700, recursive: true })
    if (!(await isPrivateFolder(path))) throw new Error(`${path} belongs to another user`)
    // A remapped root must be able to pass. It owns the subfolders, which are private.
    if (this.#idOffsets.uid !== 0) await chmod(path, 0o711)
  }

  /**
   * Writes a task's files, and returns the path of its subfolder, which appears complete or not at
   * all. Files are built only if the subfolder is missing, because a worker has no data after a
   * restart until a manager responds.
   */
  async #write(
    taskId: string,
    files: readonly ((path: string) => Promise<void>)[],
  ): Promise<string> {
    if (this.#path === null) {
      if (this.#isRefused) throw new Error('this node has no usable --secrets-dir')
      throw engineFault('engine/unreachable', 'the engine has not confirmed --secrets-dir yet')
    }
    const folder = join(this.#path, taskId)
    await this.#createFolder(this.#path)
    if ((await lstat(folder).catch(() => null)) !== null) return folder
    const partial = `${folder}.partial`
    const { uid, gid } = this.#idOffsets
    try {
      await mkdir(partial, { mode: 0o700, recursive: true })
      for (const [at, write] of files.entries()) await write(join(partial, String(at)))
      if (uid !== 0) await chown(partial, uid, gid)
      await rename(partial, folder)
    } finally {
      await rm(partial, { recursive: true, force: true })
    }
    return folder
  }
}

/**
 * Writes a secret or a config with its owner and mode. A daemon that is not root cannot give files
 * away. That matters only if the mode restricts them.
 */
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
