// The daemon's temporary folders. Their names show their owner, so that a daemon can delete what a crash
// has left. They are not in the data directory, where they would compete with the Raft log for space.
import { hash } from 'node:crypto'
import { lstat, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'

let ownPrefix = 'meshd-'

/** Returns the argument of `mkdtemp` for a temporary folder of this process. */
export const temporaryPrefix = (purpose: string): string =>
  join(tmpdir(), `${ownPrefix}${purpose}-`)

/**
 * Names this process's temporary folders after a data directory, and deletes those of earlier daemons.
 * The caller must hold the directory's lock. Never rejects.
 */
export async function claimTemporaryFolders(dataDir: string): Promise<void> {
  ownPrefix = `meshd-${hash('sha256', resolve(dataDir)).slice(0, 8)}-`
  const names = await readdir(tmpdir()).catch(() => [])
  const leftovers = names.filter((name) => name.startsWith(ownPrefix))
  await Promise.allSettled(leftovers.map((name) => removeIfOwn(join(tmpdir(), name))))
}

/** Deletes a folder of this user. Another user could replace parts of a folder by links meanwhile. */
async function removeIfOwn(path: string): Promise<void> {
  if ((await lstat(path)).uid === process.geteuid?.()) await rm(path, { recursive: true })
}
