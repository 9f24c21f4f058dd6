// Writes the files that a deploy has shipped for a `./` mount.
import { chmod, lchown, mkdir, symlink, writeFile } from 'node:fs/promises'
import type { FileAccess } from '#model/project-data.ts'
import { bytePathOf, linkMode, type ShippedEntry } from '#wire/shipped-files.ts'

/** What the engine adds to the ids in a container; not 0 with `userns-remap`. */
export type IdOffsets = Pick<FileAccess, 'uid' | 'gid'>

/**
 * Writes a file or a folder to `root`, which must not exist, in a folder that no container can change.
 * `unpackFiles` has checked that no entry lies behind a link.
 */
export async function writeShipped(
  root: string,
  entries: readonly ShippedEntry[],
  offsets: IdOffsets,
): Promise<void> {
  const fileOf = ({ path }: ShippedEntry): Buffer =>
    Buffer.from(bytePathOf([root, ...path]), 'latin1')

  for (const entry of entries) {
    const { mode, data } = entry
    if (mode === linkMode) await symlink(Buffer.from(data ?? []), fileOf(entry))
    else if (data === undefined) await mkdir(fileOf(entry))
    else await writeFile(fileOf(entry), data, { flag: 'wx', mode: 0o600 })
  }
  for (const entry of entries.toReversed()) await setAccess(fileOf(entry), entry, offsets)
}

/** Gives a file, a folder or a link its owner and its mode. */
export async function setAccess(
  file: string | Buffer,
  { mode, uid, gid }: FileAccess,
  offsets: IdOffsets,
): Promise<void> {
  // A daemon that is not root cannot give files away. A task's root reads them all the same.
  if (process.geteuid?.() === 0) await lchown(file, uid + offsets.uid, gid + offsets.gid)
  if (mode !== linkMode) await chmod(file, mode)
}
