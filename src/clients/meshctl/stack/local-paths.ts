// Tells what a project has at the paths that it mounts, and describes those that are empty.
import { closeSync, lstatSync, openSync, readSync, statSync, type Stats } from 'node:fs'
import type { FileAccess } from '#model/project-data.ts'
import {
  bytePathOf,
  maxShippedDepth,
  packFiles,
  type ShippedEntry,
  type ShippedName,
} from '#wire/shipped-files.ts'
import type { LocalKind } from '../../compose/stack/project-mounts.ts'
import { isPublic, namesIn } from './shipped-files.ts'

/** The files that only keep a folder in version control, or that a file manager has left. */
const placeholder =
  /^(?:\.(?:git|hg)?keep(?:me)?|\.gitignore|\.placeholder|\.empty|\.DS_Store|Thumbs\.db|desktop\.ini)$/i

/** The most folders in an empty folder. Their list must fit into a label. */
const maxEmptyFolders = 500

/** Tells what is at a path. What cannot be read is `special`. */
export function localKindOf(path: string): LocalKind {
  try {
    const stats = statSync(path, { throwIfNoEntry: false })
    if (stats === undefined) return 'missing'
    if (stats.isFile()) return stats.size === 0 ? 'empty-file' : 'file'
    if (!stats.isDirectory()) return 'special'
    return listEmptyFolders(path) === null ? 'folder' : 'empty'
  } catch {
    return 'special'
  }
}

const sqliteHeader = Buffer.from('SQLite format 3\0')

/** Whether a file is a SQLite database. One that cannot be read is left to fail where it is packed. */
export function isDatabase(path: string): boolean {
  const header = Buffer.alloc(sqliteHeader.length)
  try {
    using opened = new DisposableStack()
    readSync(opened.adopt(openSync(path, 'r'), closeSync), header)
    return header.equals(sqliteHeader)
  } catch {
    return false
  }
}

/** Lists a folder and those in it, or returns null if it has files. */
function listEmptyFolders(root: string): { path: ShippedName[]; stats: Stats }[] | null {
  const fileAt = (path: readonly ShippedName[]) =>
    Buffer.from(bytePathOf([root, ...path]), 'latin1')

  const folders = [{ path: [] as ShippedName[], stats: statSync(root) }]
  for (const folder of folders) {
    for (const name of namesIn(fileAt(folder.path))) {
      const path = [...folder.path, name]
      const stats = lstatSync(fileAt(path))
      if (stats.isDirectory()) folders.push({ path, stats })
      else if (!placeholder.test(String(name))) return null
      if (folders.length > maxEmptyFolders || path.length > maxShippedDepth) return null
    }
  }
  return folders
}

/**
 * Returns the owner and the mode that a writable path gets on its node. A path that was given to another
 * user, or is closed to others, stays as it is. Any other is open to every user of a container, as under
 * Docker Desktop, and belongs to the service's `user` if that is a number.
 */
function accessFor(stats: Stats | undefined, user: string | undefined): FileAccess {
  const { uid = 0, gid = 0, mode = 0o755 } = stats ?? {}
  const isPrepared = (uid !== 0 && uid !== process.getuid?.()) || !isPublic(mode)
  if (isPrepared) return { uid, gid, mode: mode & 0o777 }

  const [, ownUid = uid, ownGid = gid] = /^(\d{1,9})(?::(\d{1,9})$|:|$)/.exec(user ?? '') ?? []
  return { uid: Number(ownUid), gid: Number(ownGid), mode: stats?.isFile() ? 0o666 : 0o777 }
}

/** Returns the owner and the mode for an empty file that a service with this `user` writes to. */
export const accessForFile = (path: string, user: string | undefined): FileAccess =>
  accessFor(statSync(path), user)

/** Packs an empty or missing folder that a service with this `user` writes to, for `projectFoldersLabel`. */
export function packEmptyFolder(root: string, user: string | undefined): string {
  const found = localKindOf(root) === 'empty' ? listEmptyFolders(root) : null
  const entries = (found ?? [{ path: [], stats: undefined }]).map(
    ({ path, stats }): ShippedEntry => ({ path, ...accessFor(stats, user) }),
  )
  return packFiles(entries).toString('base64')
}
