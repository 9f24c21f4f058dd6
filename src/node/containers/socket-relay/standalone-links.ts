// The folder of the relay for stand-alone containers. A container's configuration names a path in it for
// as long as the container exists, so that path must lead to some socket also without meshd:
//
//     mounts/%2Fvar%2Frun%2Fdocker.sock -> ../docker.sock -> relay.sock, while the relay runs
//                                                         -> fallback.sock -> the engine's socket
//
// The package's postrm relies on these names too.
import { closeSync, fsyncSync, lstatSync, openSync, readlinkSync } from 'node:fs'
import { renameSync, rmdirSync, rmSync, symlinkSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'

/**
 * Returns the folder of the relay for stand-alone containers. It is beside the data directory,
 * because the containers outlive that directory.
 */
export const relayFolderOf = (dataDir: string): string => `${resolve(dataDir)}-relay`

/** The names of the entries in the relay's folder. */
export const linkNames = {
  mounts: 'mounts',
  current: 'docker.sock',
  relay: 'relay.sock',
  fallback: 'fallback.sock',
} as const

/** Chooses the socket that containers get from their next start on. */
export function chooseSocket(folder: string, socket: 'relay' | 'fallback'): void {
  setLink(join(folder, linkNames.current), linkNames[socket])
}

/** Creates or changes a symbolic link, atomically and durably. */
export function setLink(path: string, target: string): void {
  const existing = lstatSync(path, { throwIfNoEntry: false })
  if (existing?.isSymbolicLink() === true && readlinkSync(path) === target) return
  // The engine creates a directory in place of a source of `--volume` that is missing.
  if (existing?.isDirectory() === true) rmdirSync(path)
  const temporary = join(dirname(path), `.link-${process.pid}`)
  rmSync(temporary, { force: true })
  symlinkSync(target, temporary)
  renameSync(temporary, path)
  const folder = openSync(dirname(path), 'r')
  try {
    fsyncSync(folder)
  } finally {
    closeSync(folder)
  }
}
