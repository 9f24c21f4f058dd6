// What a confined program of the host may use. The launcher loads this file, so it has no schemas.

import type { CapabilityName } from './credentials.ts'

/**
 * The capabilities that each kind of job keeps. Without `CAP_SYS_ADMIN`, the kernel hides the attributes
 * `trusted.*`, and a copy would lose them in silence. The seccomp filter denies its calls for other uses.
 */
export const capabilitiesByAccess = {
  none: [],
  /** Reads names and contents. */
  list: ['CAP_DAC_READ_SEARCH'],
  /** Also reads every attribute. */
  read: ['CAP_DAC_READ_SEARCH', 'CAP_SYS_ADMIN'],
  /** Deletes files, or changes their owner. */
  change: ['CAP_DAC_OVERRIDE', 'CAP_FOWNER', 'CAP_CHOWN'],
  /** Writes an exact copy. */
  copy: [
    'CAP_DAC_OVERRIDE',
    'CAP_FOWNER',
    'CAP_CHOWN',
    'CAP_FSETID',
    'CAP_MKNOD',
    'CAP_SETFCAP',
    'CAP_SYS_ADMIN',
  ],
  /** Runs as the owner of its first writable folder. It keeps this capability only if it cannot. */
  owner: ['CAP_DAC_OVERRIDE'],
} as const satisfies Record<string, readonly CapabilityName[]>

/** All that one run of a program may use, besides the system's programs and libraries. */
export interface ProgramJob {
  readonly access: keyof typeof capabilitiesByAccess
  /**
   * Files and folders. A link is followed, and a missing path is left out. A path of the form
   * `/proc/DAEMON/fd/N` is replaced in the program's arguments by one that the program can open.
   */
  readonly read?: readonly string[]
  /** As `read`. */
  readonly write?: readonly string[]
  /** Further programs that it starts, and their files. */
  readonly execute?: readonly string[]
  /** It may use TCP and UDP, look up names, and read the trusted roots. */
  readonly hasNetwork?: boolean
  /** A unix socket, to which it inherits one connection. It can open none itself. */
  readonly socket?: string
  /** The host name that it sees, of at most 64 bytes. Without `CAP_SYS_ADMIN` it sees the machine's name. */
  readonly hostname?: string | undefined
}

/** The environment variable with the descriptor of the connection to `ProgramJob.socket`. */
export const socketVariable = 'MESH_SOCKET_FD'

/** The protections that the kernel has applied, besides `no_new_privs` and the capabilities. */
export interface JobProtections {
  readonly hasFilter: boolean
  readonly hasLandlock: boolean
  /** The mounts outside the job's folders are read-only, and no device can be opened. */
  readonly hasMounts: boolean
}
