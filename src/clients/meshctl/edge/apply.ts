// `meshctl edge apply`, once or with `--watch`.
import { dirname, resolve } from 'node:path'
import { ClientError, refusalOf } from '../../api-client/client-error.ts'
import { checkChange } from '../access/check.ts'
import { formatError, toCommandError, usageError } from '../session/command-error.ts'
import { printWarnings, readText, type Session } from '../session/session.ts'
import { localFiles, type ConfigFiles } from './config-files.ts'
import {
  isDynamicFile,
  mergeDynamicFiles,
  readFolder,
  readRequired,
  type DynamicContent,
} from './dynamic-files.ts'
import { addCertificates } from './edge.ts'

/** Time between two looks at the files, and for which they must stay the same before they are applied. */
const pollMs = 1000

interface ApplyFlags {
  readonly watch?: boolean
  readonly 'dry-run'?: boolean
}

/** `edge apply`: replaces all `NAME@file` objects with those of a file or a folder, and adds their certificates. */
export async function applyDynamicFiles(
  session: Session,
  path: string,
  flags: ApplyFlags,
): Promise<void> {
  if (!flags.watch) return apply(session, path, await readContent(session, path), flags)
  if (flags['dry-run']) throw usageError('--dry-run may not be combined with --watch')
  if (path === '-') throw usageError('standard input cannot be watched', 'name a file or a folder')
  await watch(session, path)
}

/** Reads and merges the files. With `watched`, it passes over the same harmless mistakes as an import. */
async function readContent(
  { io }: Session,
  path: string,
  watched?: WatchedFiles,
): Promise<DynamicContent> {
  const files = watched ?? localFiles
  const folder = path === '-' ? null : await readFolder(files, path)
  // An empty folder is usually the wrong one, and would remove every route of the file.
  if (folder?.size === 0) throw usageError(`${path} has no .yml, .yaml or .toml file`)

  const readSingle = (): Promise<string> =>
    watched ? readRequired(files, path, `cannot read ${path}`) : readText(path, io)
  const contents = folder ?? new Map([[path, await readSingle()]])
  const directory = resolve(folder ? path : dirname(path))
  const context = { files, env: io.env, directory, isImport: watched !== undefined }
  return mergeDynamicFiles(contents, context, folder !== null)
}

async function apply(
  session: Session,
  path: string,
  content: DynamicContent,
  flags: ApplyFlags,
): Promise<void> {
  const body = { Dynamic: content.document }
  printWarnings(session, { Warnings: content.warnings })
  const style = { listsOn: 'out', isUnattended: flags.watch === true } as const
  if (!(await checkChange(session, { Edge: body }, flags, style))) return

  printWarnings(session, await session.client.call('POST /mesh/edge', { body }))
  await addCertificates(session, content.certificates)
  session.io.out(`Applied ${path === '-' ? 'standard input' : path}\n`)
}

/** Applies the files after each change until it is interrupted, and waits for a daemon that is away. */
async function watch(session: Session, path: string): Promise<void> {
  const { io } = session
  const interrupt = io.watchInterrupt()
  let lastOutage = ''

  while (!interrupt.aborted) {
    const files = new WatchedFiles()
    const content = readContent(session, path, files)
    await Promise.allSettled([content])

    // While an editor saves, a file may be missing, or valid without its last lines.
    await io.sleep(pollMs)
    if (interrupt.aborted || (await files.hasChanged())) continue

    try {
      await applyOrReport(session, path, content)
      lastOutage = ''
    } catch (error) {
      if (!isOutage(error)) throw error
      const { what } = toCommandError(error).text
      if (what !== lastOutage) io.err(`warning: ${what}; trying again\n`)
      lastOutage = what
      continue
    }

    while (!interrupt.aborted && !(await files.hasChanged())) await io.sleep(pollMs)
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

    // The error may quote a password hash, so the cluster gets only the path.
    const body = { UnappliedPath: resolve(path) }
    await session.client.call('POST /mesh/edge', { body })
    session.io.err(`${formatError(toCommandError(error))}The last good routes stay in effect.\n`)
  }
}

const isOutage = (error: unknown): boolean =>
  error instanceof ClientError && (refusalOf(error)?.status ?? 503) >= 500

const isDenied = (error: unknown): boolean => [401, 403].includes(refusalOf(error)?.status ?? 0)

/**
 * The files of this machine, with a record of what was read. It compares contents, because inotify
 * misses a swapped link above a file, and changes on a network file system.
 */
class WatchedFiles implements ConfigFiles {
  readonly #reads: { readonly repeat: () => Promise<unknown>; outcome: Promise<string> }[] = []

  read(path: string): Promise<string | null> {
    return this.#record(() => localFiles.read(path))
  }

  list(folder: string): Promise<string[] | null> {
    return this.#record(
      async () => (await localFiles.list(folder))?.filter(isDynamicFile).sort() ?? null,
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
