// Reads the files of a Traefik configuration: on this machine, behind a container's mounts, or in a container.
import { readdir, readFile, readlink, stat } from 'node:fs/promises'
import { posix } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { keyValueMap } from '#model/formats/key-value.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { nullIfNotFound } from '../../api-client/client-error.ts'
import type { HttpClient } from '../../api-client/http-client.ts'
import { textOfFile } from '../session/read-text.ts'
import { fileError, toCommandError, usageError } from '../session/command-error.ts'

/**
 * Read access to the files of a Traefik configuration. Both methods return null for what does not
 * exist, and throw a `CommandError` if that cannot be known.
 */
export interface ConfigFiles {
  read(path: string): Promise<string | null>
  /** Lists the files in a folder and below it, relative to it. Links to folders are not followed. */
  list(folder: string): Promise<string[] | null>
}

/**
 * Size limit for a file or archive of a Traefik configuration. An `acme.json` with a thousand
 * certificates has 10 MB.
 */
const maxBytes = 32 * 1024 * 1024
const maxEntries = 20_000
const maxLinks = 8

async function readIfPresent<T>(path: string, read: () => Promise<T>): Promise<T | null> {
  try {
    return await read()
  } catch (error) {
    if (/^E(?:NOENT|NOTDIR|ISDIR)$/.test((error as { code?: string }).code ?? '')) return null
    throw fileError(`cannot read ${path}`, error)
  }
}

/** The files of this machine. */
export const localFiles: ConfigFiles = {
  async read(path) {
    const bytes = await readIfPresent(path, async () => {
      if ((await stat(path)).size > maxBytes) throw new Error('it is larger than 32 MiB')
      return readFile(path)
    })
    return bytes && textOfFile(path, bytes)
  },
  list: (folder) =>
    readIfPresent(folder, async () => {
      const folders = ['']
      const names: string[] = []
      // The option `recursive` would follow links to folders.
      for (const below of folders) {
        for (const entry of await readdir(posix.join(folder, below), { withFileTypes: true })) {
          ;(entry.isDirectory() ? folders : names).push(posix.join(below, entry.name))
        }
        if (folders.length + names.length > maxEntries) {
          throw new Error(`it has more than ${maxEntries} entries`)
        }
      }
      return names
    }),
}

/**
 * A mount: a path in a container, with the path on this machine or the text behind it. With
 * neither, it cannot be read.
 */
export interface ConfigMount {
  readonly target: string
  /** What messages call the mount, such as `the volume certs`. */
  readonly name: string
  readonly source?: string | undefined
  readonly content?: string | undefined
}

/** Whether `path` is `folder`, or lies below it. */
export const isIn = (folder: string, path: string): boolean =>
  !/^\.\.(?:\/|$)/.test(posix.relative(folder, path))

/** The files that a container with these mounts would see. Traefik's own image holds no configuration. */
export function mountedFiles(mounts: readonly ConfigMount[]): ConfigFiles {
  const byDepth = mounts.toSorted((left, right) => right.target.length - left.target.length)
  const mountOf = (path: string) => byDepth.find(({ target }) => isIn(target, path))
  const locate = async (path: string, { name, target, source }: ConfigMount): Promise<string> => {
    if (source !== undefined && (await readIfPresent(source, () => stat(source))) !== null) {
      return posix.join(source, posix.relative(target, path))
    }
    const hint =
      "run this on Traefik's machine while its container exists, and name that container or its service"
    throw usageError(`cannot read ${path}, which comes from ${name}`, hint)
  }

  const read = async (path: string, linksLeft = maxLinks): Promise<string | null> => {
    const mount = mountOf(path)
    if (mount === undefined || mount.content !== undefined) return mount?.content ?? null
    const local = await locate(path, mount)
    // A link below a mount leads to a path of the container.
    const link = path === mount.target ? null : await readlink(local).catch(() => null)
    if (link === null) return localFiles.read(local)
    return linksLeft === 0 ? null : read(posix.resolve(posix.dirname(path), link), linksLeft - 1)
  }

  return {
    read,
    async list(folder) {
      const outer = mountOf(folder)
      const names = outer === undefined ? null : await localFiles.list(await locate(folder, outer))
      const inner = byDepth.filter((mount) => mount !== outer && isIn(folder, mount.target))
      const found = new Set(names)
      for (const { target, source } of inner) {
        const below = source === undefined ? null : await localFiles.list(source)
        for (const name of below ?? ['']) {
          found.add(posix.relative(folder, posix.join(target, name)))
        }
      }
      return names === null && inner.length === 0 ? null : [...found]
    },
  }
}

interface ArchiveEntry {
  readonly name: string
  readonly type: unknown
  readonly link: string
  readonly content: Uint8Array
}

/** The files of a container, also of a stopped one, as `docker cp` reads them. */
export function containerFiles(engine: HttpClient, id: string): ConfigFiles {
  const fetch = async (path: string, linksLeft = maxLinks): Promise<ArchiveEntry[] | null> => {
    const call = { method: 'GET', path: `/containers/${id}/archive`, isUnversioned: true } as const
    const stream = await engine
      .stream({ ...call, query: { path }, timeoutMs: 30_000 })
      .catch(nullIfNotFound)
      .catch((error: unknown) => {
        const { what, why } = toCommandError(error).text
        throw usageError(
          `cannot read ${path} from Traefik's container: ${[what, why].filter(Boolean).join(': ')}`,
          "check that `docker cp` works for that path, or name Traefik's Compose file, whose bind mounts are read from this machine",
        )
      })
    if (stream === null) return null
    const bytes = await readAtMost(stream.chunks, maxBytes)
    if (bytes === null) throw usageError(`${path} is larger than 32 MiB`)

    const entries: ArchiveEntry[] = []
    for await (const entry of Readable.from([bytes]).pipe((await import('tar-stream')).extract())) {
      const { name, type, linkname } = entry.header
      entries.push({ name, type, link: linkname ?? '', content: await buffer(entry) })
    }

    const [first] = entries
    if (first?.type !== 'symlink') return entries
    return linksLeft === 0
      ? null
      : fetch(posix.resolve(posix.dirname(path), first.link), linksLeft - 1)
  }

  return {
    async read(path) {
      const [first] = (await fetch(path)) ?? []
      const content = first?.type === 'file' ? textOfFile(path, first.content) : null
      if (content || (content === null && !path.startsWith('/run/secrets/'))) return content
      const seen = await readThroughProcess(engine, id, path).catch(() => null)
      if (seen !== null || !path.startsWith('/run/secrets/')) return seen ?? content
      throw usageError(
        `cannot read the secret ${path}`,
        "run this as root on Traefik's machine, while it runs",
      )
    },

    async list(folder) {
      const [first, ...below] = (await fetch(folder)) ?? []
      if (first?.type !== 'directory') return null
      return below.flatMap(({ name, type }) =>
        type === 'directory' ? [] : posix.relative(first.name, name),
      )
    },
  }
}

/**
 * Reads a container's file below `/proc/PID/root`, or returns null. `docker cp` gives an empty file
 * for a Swarm's secret, but root sees it through the container's process.
 * See `test/findings/docker-cp-swarm-secret-is-empty.sh`.
 */
async function readThroughProcess(
  engine: HttpClient,
  id: string,
  path: string,
): Promise<string | null> {
  const pid = await localPidOf(engine, id)
  return pid === null ? null : localFiles.read(`/proc/${pid}/root${path}`)
}

/** Returns the id of a container's main process, or null if that does not run on this machine. */
async function localPidOf(engine: HttpClient, id: string): Promise<number | null> {
  const call = { method: 'GET', path: `/containers/${id}/json`, isUnversioned: true } as const
  const { Pid } = (await engine.call<{ State: { Pid: number } }>(call)).State
  return (await localFiles.read(`/proc/${Pid}/cgroup`))?.includes(id) ? Pid : null
}

const maxProcesses = 64

/** Reads the arguments and variables of the Traefik process in a container, or returns null. It needs root. */
export async function readTraefikProcess(
  engine: HttpClient,
  id: string,
): Promise<{ args: string[]; env: Record<string, string> } | null> {
  const main = await localPidOf(engine, id)
  const pids = main === null ? [] : [String(main)]
  for (const pid of pids) {
    const read = async (file: string, separator = '\0'): Promise<string[]> => {
      const path = `/proc/${pid}/${file}`
      const content = await readIfPresent(path, () => readFile(path, 'utf8'))
      return (content ?? '').split(separator).slice(0, -1)
    }
    const args = await read('cmdline')
    if (posix.basename(args[0] ?? '') === 'traefik') {
      return { args, env: keyValueMap(await read('environ')) }
    }
    if (pids.length < maxProcesses) pids.push(...(await read(`task/${pid}/children`, ' ')))
  }
  return null
}
