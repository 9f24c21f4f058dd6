// Writes the files that a deploy has shipped for a `./` mount.
import { chmod, chown, mkdir, stat, writeFile } from 'node:fs/promises'
import { dirname, join, relative } from 'node:path'
import type { ShippedEntry } from '#wire/shipped-files.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import { referencesByPath, shippedFilesOf, type TaskFileSource } from './task-files.ts'

/** A mount within a shipped folder. The engine cannot create its mount point, because the folder is read-only. */
interface InnerMount {
  /** The path from the folder. */
  readonly path: string
  readonly isFile: boolean
}

/** Lists the mounts, secrets and configs that a task has below `target`. */
export async function innerMountsOf(
  target: string,
  { request, catalog }: TaskFileSource,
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
  for (const [path, reference] of referencesByPath(request)) {
    if (!isInner(path)) continue
    const [top] = shippedFilesOf(reference, catalog) ?? []
    add(path, top === undefined || top.data !== undefined)
  }
  return inner
}

/**
 * Writes a file or a folder to `root`, which must not exist. The entries have no links, so nothing can
 * lead out of it.
 *
 * @param offsets - What the engine adds to the ids in a container.
 */
export async function writeShipped(
  root: string,
  entries: readonly ShippedEntry[],
  inner: readonly InnerMount[],
  offsets: { readonly uid: number; readonly gid: number },
): Promise<void> {
  for (const { path, data } of entries) {
    const file = join(root, ...path)
    await (data === undefined ? mkdir(file) : writeFile(file, data, { flag: 'wx', mode: 0o600 }))
  }

  const has = (path: string): boolean => entries.some((it) => it.path.join('/') === path)
  for (const { path, isFile } of inner.filter((it) => !has(it.path))) {
    const point = join(root, path)
    await mkdir(isFile ? dirname(point) : point, { recursive: true, mode: 0o755 })
    if (isFile) await writeFile(point, '')
  }

  for (const { path, mode, uid, gid } of entries.toReversed()) {
    const file = join(root, ...path)
    // A daemon that is not root cannot give files away. A task's root reads them all the same.
    if (process.geteuid?.() === 0) await chown(file, uid + offsets.uid, gid + offsets.gid)
    await chmod(file, mode)
  }
}
