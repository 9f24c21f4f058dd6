// Reads and empties the journals that lie beside a mounted file in a container, through the engine's archives.
import { createWriteStream } from 'node:fs'
import type { IncomingMessage } from 'node:http'
import { posix } from 'node:path'
import { pipeline, Readable } from 'node:stream'
import { pipeline as copyStream } from 'node:stream/promises'
import type { Container } from 'dockerode'
import type { Extract, Header } from 'tar-stream'
import { usableBytes } from '../../copy/programs.ts'
import { engineFault } from '../engine-fault.ts'
import { journalSuffixes, type JournalSuffix } from '../sqlite-journal.ts'
import type { DockerCalls } from './calls.ts'

/** A journal of a container that has been saved on the node. */
export interface SavedJournal {
  readonly suffix: JournalSuffix
  readonly path: string
  /** Its entry in the archive of its folder. Undefined if the engine cannot write there. */
  readonly header?: Header
}

type ArchiveEntry = Extract extends AsyncIterable<infer Entry> ? Entry : never

const archiveTimeoutMs = 600_000

/** Most links that are followed in one path, as in Linux, and most that are remembered of a container. */
const maxLinks = { followed: 40, known: 200_000 }

/** The journals of the file that a container mounts at one path. */
export class JournalArchives {
  readonly #calls: DockerCalls
  readonly #container: Container
  readonly #target: string

  constructor(calls: DockerCalls, containerId: string, target: string) {
    this.#calls = calls
    this.#container = calls.docker.getContainer(containerId)
    this.#target = target
  }

  /** Whether a running container has a journal that is not empty. */
  async exist(): Promise<boolean> {
    for (const suffix of journalSuffixes) {
      if (((await this.#sizeOf(this.#target + suffix)) ?? 0) > 0) return true
    }
    return false
  }

  /** Saves the journals that are not empty in a folder. The container must be paused, or have ended. */
  async save(folder: string): Promise<SavedJournal[]> {
    // The engine mounts everything again for an archive. If a source is gone, as a secret is after a reboot,
    // it reports each path as missing.
    const isReadable = (await this.#sizeOf(this.#target).catch(() => null)) !== null
    if (!isReadable) return this.#saveFromExport(folder)

    const saved: SavedJournal[] = []
    for (const suffix of journalSuffixes) {
      const path = posix.join(folder, suffix)
      await this.#calls.find(async (abortSignal) => {
        const archive = await this.#container.getArchive({
          path: this.#target + suffix,
          abortSignal,
        })
        for await (const entry of await entriesOf(archive)) {
          if (await saveEntry(entry, path)) saved.push({ suffix, path, header: entry.header })
          break
        }
      }, archiveTimeoutMs)
    }
    return saved
  }

  /** Replaces a journal by an empty file of the same owner, which SQLite takes for none. */
  async empty({ header }: SavedJournal): Promise<void> {
    if (header === undefined) return
    const { name, mode, uid, gid } = header
    const archive = (await import('tar-stream')).pack()
    archive.entry({ name, mode, uid, gid }, '')
    archive.finalize()
    const path = posix.dirname(this.#target)
    await this.#calls.run((abortSignal) =>
      this.#container.putArchive(Readable.from(archive), { path, abortSignal }),
    )
  }

  async #sizeOf(path: string): Promise<number | null> {
    const response = (await this.#calls.find((abortSignal) =>
      this.#container.infoArchive({ path, abortSignal }),
    )) as IncomingMessage | null
    if (response === null) return null
    const header = String(response.resume().headers['x-docker-container-path-stat'])
    return (JSON.parse(Buffer.from(header, 'base64').toString()) as { size: number }).size
  }

  /** Reads the container's whole file system, which needs no mount. A journal in a volume stays there anyway. */
  async #saveFromExport(folder: string): Promise<SavedJournal[]> {
    const names = journalSuffixes.map((suffix) => posix.basename(this.#target) + suffix)
    const links = new Map<string, string>()
    const found = new Map<string, string>()
    await this.#calls.run(async (abortSignal) => {
      for await (const entry of await entriesOf(await this.#container.export({ abortSignal }))) {
        const { name, type, linkname } = entry.header
        const inContainer = posix.resolve('/', name)
        if (type === 'symlink' && links.size < maxLinks.known) {
          links.set(inContainer, linkname ?? '')
        }

        const path = posix.join(folder, String(found.size))
        const isWanted = names.includes(posix.basename(name))
        if (isWanted && (await saveEntry(entry, path))) found.set(inContainer, path)
        entry.resume()
      }
    }, archiveTimeoutMs)

    const target = resolveLinks(this.#target, links)
    return journalSuffixes.flatMap((suffix) => {
      const path = found.get(target + suffix)
      return path === undefined ? [] : { suffix, path }
    })
  }
}

async function entriesOf(archive: NodeJS.ReadableStream) {
  const entries = (await import('tar-stream')).extract()
  pipeline(archive, entries, () => {})
  return entries
}

/** Writes an entry to `path` if it is a file with content, and returns whether it was. */
async function saveEntry(entry: ArchiveEntry, path: string): Promise<boolean> {
  const { type, size, name } = entry.header
  if (type !== 'file' || size === 0) return false
  if (size > (await usableBytes(posix.dirname(path)))) {
    throw engineFault('engine/refused', `the disk of ${path} has no room for ${name}`)
  }
  await copyStream(entry, createWriteStream(path, { mode: 0o600 }))
  return true
}

/** Follows the links in an absolute path. */
function resolveLinks(path: string, links: ReadonlyMap<string, string>): string {
  let resolved = '/'
  const rest = path.split('/')
  for (let followed = 0; rest.length > 0 && followed <= maxLinks.followed;) {
    const next = posix.join(resolved, rest.shift() ?? '')
    const link = links.get(next)
    if (link === undefined) {
      resolved = next
      continue
    }
    followed++
    if (link.startsWith('/')) resolved = '/'
    rest.unshift(...link.split('/'))
  }
  return resolved
}
