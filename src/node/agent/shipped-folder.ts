// Adds the mount points that a task needs within the copy of a `./` mount.
import { stat } from 'node:fs/promises'
import { relative } from 'node:path'
import { bytePathOf, type ShippedEntry } from '#wire/shipped-files.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import { referencesByPath, type TaskFileSource } from './task-files.ts'

/** A mount within a shipped folder. The engine cannot create its mount point, because the folder is read-only. */
interface InnerMount {
  /** The path from the folder. */
  readonly path: string
  readonly isFile: boolean
}

/**
 * Lists the mounts, secrets and configs that a task has below `target`.
 *
 * @param copies - The files of all its copies, by target.
 */
export async function innerMountsOf(
  target: string,
  request: TaskFileSource['request'],
  copies: ReadonlyMap<string, readonly ShippedEntry[]>,
): Promise<InnerMount[]> {
  const inner: InnerMount[] = []
  const isInner = (path: string): boolean => path.startsWith(`${target}/`)
  const add = (path: string, isFile: boolean) =>
    inner.push({ path: relative(target, path), isFile })

  for (const { Type, Source = '', Target } of request.settings.Mounts ?? []) {
    if (!isInner(cleanPath(Target))) continue
    const stats = Type === 'bind' ? await stat(Source).catch(() => null) : null
    add(Target, stats?.isDirectory() === false)
  }
  for (const path of referencesByPath(request).keys()) {
    if (!isInner(path)) continue
    const [top] = copies.get(path) ?? []
    add(path, top === undefined || top.data !== undefined)
  }
  return inner
}

/**
 * Returns the entries with the mount points that they lack. A point behind a link gets none, because the
 * engine follows the link.
 */
export function withMountPoints(
  entries: readonly ShippedEntry[],
  inner: readonly InnerMount[],
): ShippedEntry[] {
  const all = new Map(entries.map((entry) => [bytePathOf(entry.path), entry]))
  for (const { path: point, isFile } of inner) {
    const names = point.split('/')
    for (let depth = 1; depth <= names.length; depth++) {
      if (all.get(bytePathOf(names.slice(0, depth - 1)))?.data !== undefined) break
      const path = names.slice(0, depth)
      const data = isFile && depth === names.length ? new Uint8Array() : undefined
      all.getOrInsert(bytePathOf(path), { path, mode: 0o755, uid: 0, gid: 0, data })
    }
  }
  return [...all.values()]
}
