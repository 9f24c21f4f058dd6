// Reads the files and folders that a project mounts, to ship them to the nodes.
import { readdirSync, readFileSync, realpathSync, statSync, type Stats } from 'node:fs'
import { join } from 'node:path'
import { humanBytes } from '#model/formats/units.ts'
import { maxDataBytes } from '#model/secrets/data-object.ts'
import {
  maxShippedBytes,
  maxShippedEntries,
  packFiles,
  type ShippedEntry,
} from '#wire/shipped-files.ts'
import type { LocalKind } from '../../compose/stack/project-mounts.ts'
import { toCommandError } from '../session/command-error.ts'
import { containsPath } from '#model/formats/posix-path.ts'

/** The files that only keep a folder in version control, or that a file manager has left. */
const placeholder =
  /^(?:\.(?:git|hg)?keep(?:me)?|\.gitignore|\.placeholder|\.empty|\.DS_Store|Thumbs\.db|desktop\.ini)$/i

/** Tells what is at a path. A folder that cannot be read counts as having files. */
export function localKindOf(path: string): LocalKind {
  try {
    const stats = statSync(path, { throwIfNoEntry: false })
    if (stats === undefined) return 'missing'
    if (!stats.isDirectory()) return stats.isFile() ? 'file' : 'special'
    return holdsFiles(path) ? 'folder' : 'empty'
  } catch {
    return 'folder'
  }
}

function holdsFiles(root: string): boolean {
  const folders = [root]
  for (const folder of folders) {
    for (const entry of readdirSync(folder, { withFileTypes: true })) {
      if (entry.isDirectory()) folders.push(join(folder, entry.name))
      else if (!placeholder.test(entry.name)) return true
    }
    if (folders.length > maxShippedEntries) return true
  }
  return false
}

/** The packed copy of a path. */
export interface PackedCopy {
  readonly bytes: Uint8Array
  /** The real paths of its parts that lie outside the project's folder, as by `..` or a link. */
  readonly outside: readonly string[]
}

const limits = `${humanBytes(maxDataBytes.secret + 1)} when compressed, ${humanBytes(maxShippedBytes)} otherwise, and ${maxShippedEntries} files`
const tooLarge = `it is above the limit of a copy (${limits}); put it into the image`

/**
 * Packs a file or a folder, with what its links lead to. A missing path is an empty folder.
 *
 * @param skipped - The paths within it that are mounted from elsewhere.
 * @returns The copy, or why there is none.
 */
export function packPath(
  root: string,
  { project, skipped }: { readonly project: string; readonly skipped: readonly string[] },
): PackedCopy | string {
  const entries: ShippedEntry[] = []
  const outside: string[] = []
  let bytes = 0

  try {
    const inside = realpathSync(project)
    // The loop also visits the paths that it adds.
    const pending: string[][] = [[]]
    for (const path of pending) {
      const file = join(root, ...path)
      const stats = statSync(file, { throwIfNoEntry: false })
      if (skipped.includes(file) || !(stats?.isFile() || stats?.isDirectory())) continue
      bytes += stats.isFile() ? stats.size : 0
      if (bytes > maxShippedBytes || pending.length > maxShippedEntries) return tooLarge

      const real = realpathSync(file)
      if (![inside, ...outside].some((folder) => containsPath(folder, real))) outside.push(real)
      const data = stats.isFile() ? readFileSync(file) : undefined
      entries.push({ path, ...attributesOf(stats), data })
      if (data === undefined) {
        pending.push(
          ...readdirSync(file)
            .sort()
            .map((it) => [...path, it]),
        )
      }
    }
  } catch (error) {
    return toCommandError(error).message
  }

  const packed = packFiles(
    entries.length > 0 ? entries : [{ path: [], mode: 0o755, uid: 0, gid: 0 }],
  )
  return packed.length > maxDataBytes.secret ? tooLarge : { bytes: packed, outside }
}

/**
 * Returns the mode and the owner to ship. The owner counts only if others lack a right that it has to read
 * or to run, so that a checkout by another user gives the same copy.
 */
function attributesOf({ mode, uid, gid }: Stats): Pick<ShippedEntry, 'mode' | 'uid' | 'gid'> {
  const isPublic = ((mode >> 6) & 0o5 & ~mode) === 0
  return { mode: mode & 0o777, ...(isPublic ? { uid: 0, gid: 0 } : { uid, gid }) }
}
