// Packs and extracts the archives of `meshctl cp`. A task's archive is not trusted: `tar` keeps each of
// its entries inside the destination, and no file gets the setuid or setgid bit.
import { randomUUID } from 'node:crypto'
import { createWriteStream, lstatSync, readlinkSync } from 'node:fs'
import { chmod, lchown, lutimes, mkdir, realpath, rename, rm, symlink } from 'node:fs/promises'
import { basename, dirname, join, resolve, sep } from 'node:path'
import { pipeline } from 'node:stream/promises'
import { create, entries, extract, SymlinkError, type ReadEntry } from 'tar'
import { quote } from '#mesh/base/mesh-error.ts'
import { CleanupScope } from '../image/cleanup-scope.ts'

type Archive = AsyncIterable<Uint8Array>

/** Reports an entry that is left out of a copy. */
export type OnSkip = (path: string, reason: string) => void

const chunkBytes = 1024 * 1024

const reasons = {
  notUtf8: 'a name or the target of a link is not UTF-8',
  special: 'devices, FIFOs and sockets are not copied',
  outside: 'links that may lead out of the destination are not created',
}

/** Whether a name has lost bytes. Node and `tar` decode each byte that is not UTF-8 as U+FFFD. */
const isGarbled = (name: string): boolean => name.includes('\uFFFD')

/** Refuses to replace anything but a folder with a folder, or a file or a link with one of these two. */
export function requireSameKind(path: string, isFolder: boolean): void {
  const old = lstatSync(path, { throwIfNoEntry: false })
  const fits = isFolder ? old?.isDirectory() : old?.isFile() || old?.isSymbolicLink()
  if (old === undefined || fits) return
  throw new Error(`${quote(path)} is no ${isFolder ? 'folder' : 'file'}`)
}

interface PackOptions {
  /** The name in the archive. With `.`, a folder's content has no folder around it. */
  readonly name: string
  readonly isFolder: boolean
  /** Otherwise everything belongs to root. */
  readonly keepsOwner: boolean
  readonly onSkip: OnSkip
}

/** Returns the archive of a file or a folder. */
export function pack(path: string, { name, isFolder, keepsOwner, onSkip }: PackOptions): Archive {
  const cwd = isFolder ? path : dirname(path)
  return create(
    {
      cwd,
      ...(isFolder && name !== '.' && { prefix: name }),
      maxReadSize: chunkBytes,
      filter: (file, stat) => {
        const isLink = 'isSymbolicLink' in stat && stat.isSymbolicLink()
        const isSkipped = isGarbled(file) || (isLink && isGarbled(readlinkSync(join(cwd, file))))
        if (isSkipped) onSkip(file, reasons.notUtf8)
        return !isSkipped
      },
      onWriteEntry: (entry) => {
        if (!isFolder) entry.path = name
        if (!keepsOwner) Object.assign(entry, { uid: 0, gid: 0, uname: '', gname: '' })
      },
      onwarn: (code, _message, data) => {
        const file = String(data['path'])
        if (isGarbled(file)) onSkip(file, reasons.notUtf8)
        else if (code === 'TAR_ENTRY_UNSUPPORTED') onSkip(file, reasons.special)
        else onSkip(file, 'a file changed during the copy')
      },
    },
    [isFolder ? '.' : `./${basename(path)}`],
  )
}

interface FolderOptions {
  readonly keepsOwner: boolean
  /** The mode of the folder itself. With null, an existing folder gets only the content. */
  readonly mode: number | null
  readonly onSkip: OnSkip
}

/** Extracts an archive into a folder. As with `docker cp`, the umask does not change the modes. */
export async function extractFolder(
  input: Archive,
  folder: string,
  { keepsOwner, mode, onSkip }: FolderOptions,
): Promise<void> {
  if (mode !== null) await mkdir(folder, { recursive: true, mode: (mode & 0o777) | 0o700 })
  const cwd = await realpath(folder)
  const folderModes = new Map<string, number>()
  const chainedLinks: ReadEntry[] = []

  const umask = process.umask(0)
  await extract({
    input,
    cwd,
    codecs: [],
    preserveOwner: keepsOwner,
    // A replaced file gets the new mode, and a read-only folder of an earlier copy becomes writable.
    unlink: true,
    chmod: true,
    umask,
    filter: (path, { linkpath = '' }) => {
      if (isGarbled(path + linkpath)) onSkip(path, reasons.notUtf8)
      // `tar` would make such a link relative, so that it points elsewhere.
      else if (linkpath.startsWith('/')) onSkip(path, reasons.outside)
      else return mode !== null || resolve(cwd, path) !== cwd
      return false
    },
    onEntry: (entry) => {
      const path = resolve(cwd, entry.path)
      if (!isInside(cwd, path)) return
      requireSameKind(path, entry.type === 'Directory')
      if (entry.type === 'Directory') folderModes.set(path, entry.mode ?? 0o755)
    },
    onwarn: (code, message, data) => {
      const entry = data['entry'] as ReadEntry | undefined
      const isThroughLink = data instanceof SymlinkError
      const isSystemError = 'syscall' in data && !isThroughLink
      if (entry === undefined || isSystemError) throw new Error(message)
      if (isThroughLink && entry.type === 'SymbolicLink') chainedLinks.push(entry)
      else onSkip(entry.path, code === 'TAR_ENTRY_UNSUPPORTED' ? reasons.special : reasons.outside)
    },
  }).finally(() => process.umask(umask))

  // `tar` creates no link to a link, although it has found the text of the target to stay inside.
  for (const { path, linkpath = '' } of chainedLinks) {
    const link = resolve(cwd, path)
    const target = await realpath(resolve(dirname(link), linkpath)).catch(() => cwd)
    if (isInside(cwd, target) && (await hasNoLink(dirname(link)))) await symlink(linkpath, link)
    else onSkip(path, reasons.outside)
  }

  // `tar` keeps each folder writable, and drops its setgid and sticky bits.
  for (const [path, folderMode] of [...folderModes].toReversed()) {
    if (await hasNoLink(path)) await chmod(path, folderMode & 0o3777)
  }
}

const isInside = (folder: string, path: string): boolean =>
  join(path, sep).startsWith(join(folder, sep))

/** Whether a path exists, and no part of it is a link. */
const hasNoLink = async (path: string): Promise<boolean> =>
  (await realpath(path).catch(() => null)) === path

/** Stores the first entry of an archive as `path`, whatever its own name is. An interrupted copy changes nothing. */
export async function extractFile(
  input: Archive,
  path: string,
  { keepsOwner, onSkip }: Omit<FolderOptions, 'mode'>,
): Promise<void> {
  const partial = join(dirname(path), `.meshctl-${randomUUID()}`)
  await using scope = new CleanupScope()
  scope.defer(() => rm(partial, { force: true }))

  for await (const entry of entries(input, { codecs: [], strict: true })) {
    const { type, linkpath = '', mode = 0o644, uid = 0, gid = 0, mtime } = entry
    if (isGarbled(linkpath)) return onSkip(entry.path, reasons.notUtf8)
    if (type === 'SymbolicLink') await symlink(linkpath, partial)
    else if (type !== 'File') break
    else {
      await pipeline(
        entry.body,
        createWriteStream(partial, { flags: 'wx', mode: 0o600, highWaterMark: chunkBytes }),
      )
      await chmod(partial, mode & 0o777)
    }

    if (keepsOwner) await lchown(partial, uid, gid)
    if (mtime !== undefined) await lutimes(partial, mtime, mtime)
    await rename(partial, path)
    return
  }
  throw new Error('the source is no regular file, link or folder')
}
