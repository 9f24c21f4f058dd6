// `meshctl edge apply`, once or with `--watch`.
import { dirname, resolve } from 'node:path'
import { listOf } from '#model/formats/words.ts'
import { watcherHeartbeatMs } from '#model/edge/settings.ts'
import { ClientError, refusalOf } from '../../api-client/client-error.ts'
import { checkChange } from '../access/check.ts'
import { formatError, toCommandError, usageError } from '../session/command-error.ts'
import { readText } from '../session/read-text.ts'
import { printWarnings, type Session } from '../session/session.ts'
import { localFiles, mountedFiles, type ConfigFiles } from './config-files.ts'
import {
  isDynamicFile,
  mergeDynamicFiles,
  readFolder,
  readRequired,
  type DynamicContent,
  type DynamicContext,
} from './dynamic-files.ts'
import { addCertificates } from './edge.ts'

/** Time between two looks at the files, and for which they must stay the same before they are applied. */
const pollMs = 1000

interface ApplyFlags {
  readonly watch?: boolean
  readonly dryRun?: boolean
}

/** The dynamic files to apply, and how they are read. */
interface AppliedFiles extends Pick<DynamicContext, 'files' | 'env' | 'isImport'> {
  readonly path: string
  /** The working directory of the Traefik whose files these are. Absent for files that the operator has named. */
  readonly traefikDirectory?: string
  /** The edge has no dynamic file yet, so an empty folder removes nothing. */
  readonly mayBeEmpty?: boolean
}

/**
 * `edge apply`: replaces all `NAME@file` objects with those of a file or a folder, and adds their certificates.
 *
 * @param path - Without it, `--watch` follows the files of the imported Traefik.
 */
export async function applyDynamicFiles(
  session: Session,
  path: string | undefined,
  flags: ApplyFlags,
): Promise<void> {
  const named = path === undefined ? null : { path, files: localFiles, env: session.io.env }
  if (!flags.watch) {
    if (named === null) throw usageError('name a file or a folder')
    return apply(session, named.path, await readContent(session, named), flags)
  }

  if (flags.dryRun) throw usageError('--dry-run may not be combined with --watch')
  if (path === '-') throw usageError('standard input cannot be watched', 'name a file or a folder')
  await watch(session, named)
}

/**
 * Returns the files as the imported Traefik saw them.
 *
 * @throws CommandError (usage) if no import has recorded any.
 */
async function importedFiles({ client, io }: Session): Promise<AppliedFiles> {
  const { FileSource, Dynamic = {} } = await client.call('GET /mesh/edge')
  if (!FileSource) {
    throw usageError(
      'no import has recorded files to follow, or other files were applied by hand since',
      'name a file or a folder',
    )
  }

  const mounts = Object.entries(FileSource.Mounts).map(([target, source]) => ({
    target,
    source,
    name: source,
  }))
  return {
    path: FileSource.Path,
    files: mountedFiles(mounts),
    env: { ...io.env, ...FileSource.Env },
    traefikDirectory: FileSource.WorkingDirectory,
    mayBeEmpty: Object.keys(Dynamic).length === 0,
  }
}

/** Reads and merges the files. */
async function readContent({ io }: Session, source: AppliedFiles): Promise<DynamicContent> {
  const { path, files, traefikDirectory } = source
  const folder = path === '-' ? null : await readFolder(files, path)
  // An empty folder is usually the wrong one, and would remove every route of the file.
  if (folder?.size === 0 && !source.mayBeEmpty) {
    throw usageError(`${path} has no .yml, .yaml or .toml file`)
  }

  const readSingle = (): Promise<string> =>
    source.isImport ? readRequired(files, path, `cannot read ${path}`) : readText(path, io)
  const contents = folder ?? new Map([[path, await readSingle()]])
  const directory = traefikDirectory ?? resolve(folder ? path : dirname(path))
  const mayHoldStaticFile = folder !== null || traefikDirectory !== undefined
  return mergeDynamicFiles(contents, { ...source, directory }, mayHoldStaticFile)
}

async function apply(
  session: Session,
  path: string,
  content: DynamicContent,
  flags: ApplyFlags,
): Promise<void> {
  const body = { Dynamic: content.document, RemovesFileSource: !flags.watch }
  printWarnings(session, { Warnings: content.warnings })
  const style = { listsOn: 'out', isUnattended: flags.watch === true } as const
  if (!(await checkChange(session, { Edge: body }, flags, style))) return

  printWarnings(session, await session.client.call('POST /mesh/edge', { body }))
  const refused = await addCertificates(session, content.certificates)

  const leftOut = [...new Set([...content.unreadCertificates, ...refused])]
  if (flags.watch && leftOut.length > 0) await reportUnapplied(session, path)
  const exception = leftOut.length > 0 ? `, except ${listOf(leftOut)}` : ''
  session.io.out(`Applied ${path === '-' ? 'standard input' : path}${exception}\n`)
}

/** Tells the cluster, for `doctor`, that a change is not in effect. It sends no reason, which may quote a password hash. */
async function reportUnapplied({ client }: Session, path: string): Promise<void> {
  await client.call('POST /mesh/edge', { body: { UnappliedPath: resolve(path) } })
}

/** Applies the files after each change until it is interrupted, and waits for a daemon that is away. */
async function watch(session: Session, named: AppliedFiles | null): Promise<void> {
  const { io } = session
  const interrupt = io.watchInterrupt()
  let lastOutage = ''

  while (!interrupt.aborted) {
    try {
      await applyAndAwaitChange(session, named, interrupt)
      lastOutage = ''
    } catch (error) {
      if (!isOutage(error)) throw error
      const { what } = toCommandError(error).text
      if (what !== lastOutage) io.err(`warning: ${what}; trying again\n`)
      lastOutage = what
      await io.sleep(pollMs)
    }
  }
}

/** Applies the files, and returns when they change, or when the cluster's record of the imported files does. */
async function applyAndAwaitChange(
  session: Session,
  named: AppliedFiles | null,
  interrupt: AbortSignal,
): Promise<void> {
  const { io, client } = session
  const sendHeartbeat = async () => (await client.call('GET /mesh/edge/watcher')).SourceHash
  const sourceHash = await sendHeartbeat()

  const source = named ?? (await importedFiles(session))
  const files = new WatchedFiles(source.files)
  const content = readContent(session, { ...source, files, isImport: true })
  await Promise.allSettled([content])

  // While an editor saves, a file may be missing, or valid without its last lines.
  await io.sleep(pollMs)
  if (interrupt.aborted || (await files.hasChanged())) return
  await applyOrReport(session, source.path, content)

  for (let waitedMs = 0; !interrupt.aborted && !(await files.hasChanged()); waitedMs += pollMs) {
    await io.sleep(pollMs)
    if (waitedMs % watcherHeartbeatMs !== 0) continue
    // A restart of the daemon is no reason to apply the files again.
    const currentHash = await sendHeartbeat().catch(() => sourceHash)
    if (named === null && currentHash !== sourceHash) return
  }
}

/** Applies the content. If it is broken, it prints why, and tells the cluster for `doctor`. */
async function applyOrReport(
  session: Session,
  path: string,
  content: Promise<DynamicContent>,
): Promise<void> {
  try {
    await apply(session, path, await content, { watch: true })
  } catch (error) {
    if (isOutage(error) || isDenied(error)) throw error

    await reportUnapplied(session, path)
    session.io.err(`${formatError(toCommandError(error))}The last good routes stay in effect.\n`)
  }
}

const isOutage = (error: unknown): boolean =>
  error instanceof ClientError && (refusalOf(error)?.status ?? 503) >= 500

const isDenied = (error: unknown): boolean => [401, 403].includes(refusalOf(error)?.status ?? 0)

/**
 * Files with a record of what was read. It compares contents, because inotify
 * misses a swapped link above a file, and changes on a network file system.
 */
class WatchedFiles implements ConfigFiles {
  readonly #reads: { readonly repeat: () => Promise<unknown>; outcome: Promise<string> }[] = []
  readonly #files: ConfigFiles

  constructor(files: ConfigFiles) {
    this.#files = files
  }

  read(path: string): Promise<string | null> {
    return this.#record(() => this.#files.read(path))
  }

  list(folder: string): Promise<string[] | null> {
    return this.#record(
      async () => (await this.#files.list(folder))?.filter(isDynamicFile).sort() ?? null,
    )
  }

  /** Whether any read would have another outcome now. */
  async hasChanged(): Promise<boolean> {
    for (const { repeat, outcome } of this.#reads) {
      if ((await outcomeOf(repeat())) !== (await outcome)) return true
    }
    return false
  }

  #record<Result>(read: () => Promise<Result>): Promise<Result> {
    const result = read()
    this.#reads.push({ repeat: read, outcome: outcomeOf(result) })
    return result
  }
}

const outcomeOf = (read: Promise<unknown>): Promise<string> =>
  read.then(
    (result) => JSON.stringify(result),
    () => 'unreadable',
  )
