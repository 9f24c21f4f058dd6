// The files of the active ingress in the data directory, which a confined one cannot touch itself.

import {
  chmodSync,
  mkdirSync,
  readFileSync,
  renameSync,
  rmSync,
  watch,
  writeFileSync,
} from 'node:fs'
import { basename, join, resolve } from 'node:path'
import type { Clock } from '#mesh/base/clock.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import { nameFiles } from '#platform/kernel/confinement.ts'
import { controlSocketName } from '#wire/ingress-message.ts'

const pidFileName = 'ingress.pid'
/**
 * The period at which the files for name lookups are copied again, to make up for a missed event or
 * a failed write.
 */
const recopyMs = 300_000

/**
 * Writes the pid file of the active ingress. A full disk must not stop the ingress, so errors are
 * ignored.
 */
export function writeIngressPid(dataDir: string, pid: number): void {
  orNull(() => writeFileSync(join(dataDir, pidFileName), `${pid}\n`, { mode: 0o600 }))
}

/** Removes the pid file and the control socket of an ingress that has exited. */
export function removeIngressFiles(dataDir: string): void {
  for (const name of [controlSocketName, pidFileName]) orNull(() => rmSync(join(dataDir, name)))
}

/**
 * Copies the files for name lookups into a folder that a confined ingress can read, because it loses
 * an original that is replaced. A copy that cannot be written stays as it is.
 *
 * @returns The folder, or null if it cannot be created.
 */
export const copyNameFiles = (dataDir: string): string | null =>
  orNull(() => {
    // The closed folder above it keeps `..` from leading to a data directory that is open to all.
    const folder = join(dataDir, 'ingress-names/etc')
    mkdirSync(folder, { recursive: true, mode: 0o700 })
    chmodSync(folder, 0o755)
    for (const path of nameFiles) orNull(() => copyIfChanged(path, join(folder, basename(path))))
    return folder
  })

/** Creates the folder for the unnamed files of buffered bodies. Returns null if that fails. */
export const createSpoolDir = (dataDir: string): string | null =>
  orNull(() => {
    // Only a descriptor leads through the closed folder above it, so any user of an ingress may write.
    const folder = resolve(dataDir, 'ingress-spool/files')
    mkdirSync(folder, { recursive: true, mode: 0o700 })
    chmodSync(folder, 0o733)
    return folder
  })

function copyIfChanged(from: string, to: string): void {
  const bytes = readFileSync(from)
  if (orNull(() => readFileSync(to))?.equals(bytes) === true) return
  writeFileSync(`${to}.new`, bytes)
  chmodSync(`${to}.new`, 0o644)
  renameSync(`${to}.new`, to)
}

/** Calls `copyNameFiles` now and after each change. Returns a function that ends that. */
export function followNameFiles(dataDir: string, clock: Clock): () => void {
  const copy = (): void => void copyNameFiles(dataDir)
  const onChange = (_event: string, name: string | null): void => {
    if (nameFiles.includes(`/etc/${name}`)) copy()
  }
  const watcher = orNull(() => watch('/etc', { persistent: false }, onChange).on('error', () => {}))
  const cancel = clock.every(recopyMs, copy)
  copy()
  return () => {
    watcher?.close()
    cancel()
  }
}
