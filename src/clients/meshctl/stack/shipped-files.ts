// Reads the files and folders that a project mounts, to ship them to the nodes.
import { isUtf8 } from 'node:buffer'
import { lstatSync, readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { realpathSync, statSync, type Stats } from 'node:fs'
import { basename, dirname, isAbsolute, join } from 'node:path'
import { containsPath } from '#model/formats/posix-path.ts'
import { humanBytes } from '#model/formats/units.ts'
import type { FileAccess } from '#model/project-data.ts'
import {
  bytePathOf,
  linkMode,
  maxShippedBytes,
  maxShippedDepth,
  maxShippedEntries,
  packFiles,
  type ShippedEntry,
  type ShippedName,
} from '#wire/shipped-files.ts'
import { toCommandError } from '../session/command-error.ts'

/** The packed copy of a path. */
export interface PackedCopy {
  readonly bytes: Uint8Array
  /** The real paths of its parts that lie outside the project's folder, as by `..` or a link. */
  readonly outside: readonly string[]
}

const tooLarge = `it is above the limit of a copy (${humanBytes(maxShippedBytes)} and ${maxShippedEntries} files); put it into the image`

// A name need not be UTF-8, so each character of a path here is one byte, as in Latin-1.
const bytesOf = (path: string): Buffer => Buffer.from(path, 'latin1')
const textOf = (path: string): string => bytesOf(path).toString()
const realPathOf = (path: string): string => realpathSync.native(bytesOf(path), 'latin1')

/** Lists the names in a folder, in the same order on every machine. */
export const namesIn = (folder: Buffer): ShippedName[] =>
  readdirSync(folder, 'buffer')
    .map((name) => (isUtf8(name) ? name.toString() : [...name]))
    .toSorted((left, right) => (String(left) < String(right) ? -1 : 1))

/**
 * Packs a file or a folder. A missing path is an empty folder.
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
  const skippedFiles = new Set(skipped.map((it) => bytePathOf([it])))
  let bytes = 0

  try {
    const inside = realPathOf(bytePathOf([project]))
    // The loop also visits the paths that it adds.
    const pending: ShippedName[][] = statSync(root, { throwIfNoEntry: false }) ? [[]] : []
    for (const path of pending) {
      const file = bytePathOf([root, ...path])
      const name = textOf(bytePathOf([basename(root), ...path]))
      if (skippedFiles.has(file)) continue
      if (pending.length > maxShippedEntries) return tooLarge
      if (path.length > maxShippedDepth) {
        return `${name} is more than ${maxShippedDepth} levels deep; put the folder into the image`
      }

      const target = path.length > 0 ? shippedLinkAt(file, bytePathOf(path)) : null
      if (target !== null) {
        entries.push({ path, mode: linkMode, uid: 0, gid: 0, data: bytesOf(target) })
        continue
      }

      const stats = statSync(bytesOf(file))
      if (!stats.isFile() && !stats.isDirectory()) {
        return `${name} is a socket, a pipe or a device; remove it, or mount only the rest`
      }
      bytes += stats.isFile() ? stats.size : 0
      if (bytes > maxShippedBytes) return tooLarge

      const real = realPathOf(file)
      if (![inside, ...outside].some((folder) => containsPath(folder, real))) outside.push(real)
      const data = stats.isFile() ? readFileSync(bytesOf(file)) : undefined
      entries.push({ path, ...accessOf(stats), data })
      for (const inner of data ? [] : namesIn(bytesOf(file))) pending.push([...path, inner])
    }
  } catch (error) {
    return toCommandError(error).message
  }

  const emptyFolder = { path: [], mode: 0o755, uid: 0, gid: 0 }
  const packed = packFiles(entries.length > 0 ? entries : [emptyFolder])
  return { bytes: packed, outside: outside.map(textOf) }
}

/**
 * Returns the target of a link that arrives as a link. Null for any other entry, and for a link that leads
 * out of the copy to files of this machine, which take its place.
 *
 * @param inCopy - The path of `file` within the copy.
 */
function shippedLinkAt(file: string, inCopy: string): string | null {
  if (!lstatSync(bytesOf(file)).isSymbolicLink()) return null
  const target = readlinkSync(bytesOf(file), 'latin1')
  // What `/dev/stdout` leads to depends on the process.
  if (/^\/(?:dev|proc)\//.test(target)) return target

  const real = realPathIfExists(file)
  if (real === null) return target
  const leaves = isAbsolute(target) || /^\.\.(?:\/|$)/.test(join(dirname(inCopy), target))
  // In a folder that has taken the place of a link, `..` may have led elsewhere.
  return !leaves && real === realPathIfExists(join(dirname(file), target)) ? target : null
}

/** Returns null if the path leads nowhere on this machine. */
function realPathIfExists(path: string): string | null {
  try {
    return realPathOf(path)
  } catch (error) {
    const { code = '' } = error as NodeJS.ErrnoException
    if (['ENOENT', 'ENOTDIR', 'ELOOP'].includes(code)) return null
    throw error
  }
}

/**
 * Returns the mode and the owner to ship. The owner counts only if others lack a right that it has to read
 * or to run, so that a checkout by another user gives the same copy.
 */
const accessOf = ({ mode, uid, gid }: Stats): FileAccess => ({
  mode: mode & 0o777,
  ...(isPublic(mode) ? { uid: 0, gid: 0 } : { uid, gid }),
})

/** Whether a mode lets everybody read and run what the owner may. */
export const isPublic = (mode: number): boolean => ((mode >> 6) & 0o5 & ~mode) === 0
