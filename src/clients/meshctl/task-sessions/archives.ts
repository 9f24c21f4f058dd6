// Packs and extracts the archives of `meshctl cp`. A task's archive is not trusted: `tar` keeps each of
// its entries inside the destination, and drops the setuid bit.
import { randomUUID } from 'node:crypto'
import { createWriteStream } from 'node:fs'
import { lchown, lutimes, mkdir, rename, rm, symlink } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { create, entries, extract } from 'tar'
import { quote } from '#mesh/base/mesh-error.ts'

type Archive = AsyncIterable<Uint8Array>

const chunkBytes = 1024 * 1024

interface PackOptions {
  /** The name in the archive. With `.`, a folder's content has no folder around it. */
  readonly name: string
  readonly isFolder: boolean
  /** Otherwise everything belongs to root. */
  readonly keepsOwner: boolean
  readonly onSkip: (message: string) => void
}

/** Returns the archive of a file or a folder. */
export const pack = (path: string, { name, isFolder, keepsOwner, onSkip }: PackOptions): Archive =>
  create(
    {
      cwd: isFolder ? path : dirname(path),
      ...(isFolder && name !== '.' && { prefix: name }),
      maxReadSize: chunkBytes,
      onWriteEntry: (entry) => {
        if (!isFolder) entry.path = name
        if (!keepsOwner) Object.assign(entry, { uid: 0, gid: 0, uname: '', gname: '' })
      },
      onwarn: (_code, message, { path: skipped }) => onSkip(`${String(skipped)}: ${message}`),
    },
    [isFolder ? '.' : `./${basename(path)}`],
  )

/** Extracts an archive into a folder, and returns the entries that it has left out. */
export async function extractFolder(
  input: Archive,
  cwd: string,
  { keepsOwner, mode }: { readonly keepsOwner: boolean; readonly mode: number },
): Promise<string[]> {
  await mkdir(cwd, { recursive: true, mode: (mode & 0o777) | 0o700 })
  const omitted: string[] = []
  const omit = (path: string): void => void omitted.push(quote(path))
  await extract({
    input,
    cwd,
    codecs: [],
    preserveOwner: keepsOwner,
    // `tar` would make such a link relative, so that it points elsewhere.
    filter: (path, { linkpath }) => {
      const isAbsolute = linkpath?.startsWith('/') === true
      if (isAbsolute) omit(path)
      return !isAbsolute
    },
    onwarn: (_code, message, { entry, syscall }) => {
      if (syscall !== undefined || entry === undefined) throw new Error(message)
      omit((entry as { path: string }).path)
    },
  })
  return omitted
}

/** Stores the first entry of an archive as `path`, whatever its own name is. An interrupted copy changes nothing. */
export async function extractFile(
  input: Archive,
  path: string,
  { keepsOwner }: { readonly keepsOwner: boolean },
): Promise<void> {
  const partial = join(dirname(path), `.meshctl-${randomUUID()}`)
  await using scope = new AsyncDisposableStack()
  scope.defer(() => rm(partial, { force: true }))

  for await (const entry of entries(input, { codecs: [], strict: true })) {
    const { type, linkpath = '', mode = 0o644, uid = 0, gid = 0, mtime } = entry
    if (type === 'SymbolicLink') await symlink(linkpath, partial)
    else if (type !== 'File') break
    else {
      await pipeline(
        entry.body,
        createWriteStream(partial, { flags: 'wx', mode: mode & 0o777, highWaterMark: chunkBytes }),
      )
    }

    if (keepsOwner) await lchown(partial, uid, gid)
    if (mtime !== undefined) await lutimes(partial, mtime, mtime)
    await rename(partial, path)
    return
  }
  throw new Error('the source is no regular file, link or folder')
}
