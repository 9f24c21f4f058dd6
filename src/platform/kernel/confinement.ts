// What the launcher of the ingress tells the process that it has confined.

import { constants } from 'node:fs'

/**
 * How the launcher has confined the ingress process, as far as `/proc` does not show it. All field
 * names are wire names.
 */
export interface Confinement {
  /** The version of Landlock's ABI. 0: the kernel has none. */
  readonly landlock: number
  /** The process has meshd's own seccomp filter. */
  readonly hasFilter: boolean
  /** The only rings that the process can use. Absent for root. */
  readonly rings?: PreparedRings
  /** Why the process is still root. */
  readonly error?: string
  /** The `Remedy` for `error`. */
  readonly remedy?: { readonly code: string } | undefined
}

/** The restricted io_uring instances that a process inherits. */
export interface PreparedRings {
  readonly fds: readonly number[]
  /** The words of the rings' `struct io_uring_params`. */
  readonly params: readonly number[]
  /** The errno that explains why there are fewer rings than were wanted, or null. */
  readonly errno: number | null
}

/** The environment variable that holds a `Confinement` as JSON. */
export const confinementVariable = 'MESH_CONFINEMENT'

/** The files for name lookups. Other programs replace them while a process runs. */
export const nameFiles: readonly string[] = ['/etc/hosts', '/etc/resolv.conf']

/** The environment variable that names a folder with current copies of `nameFiles`. */
export const nameCopiesVariable = 'MESH_NAME_COPIES'

/** The environment variable that names the folder for the unnamed files of buffered bodies. */
export const spoolVariable = 'MESH_SPOOL'

/**
 * Flags that open a temporary file without a name: `O_TMPFILE`, with `O_EXCL` so that the file can
 * never get a name; see open(2).
 */
export const unnamedFileFlags: number =
  0o20_000_000 | constants.O_DIRECTORY | constants.O_RDWR | constants.O_EXCL

/** Returns the confinement of this process, or null if no launcher has started it. */
export function ownConfinement(): Confinement | null {
  return JSON.parse(process.env[confinementVariable] ?? 'null') as Confinement | null
}
