// Finds the programs and libraries that a process still maps after an upgrade has replaced them.
import { readFileSync } from 'node:fs'
import { orNull } from '#mesh/base/mesh-error.ts'

/**
 * Matches a private mapping of a deleted file in `/proc/PID/maps` (proc_pid_maps(5)), and captures
 * its path.
 */
const deletedMapping = /^\S+ ...p \S+ \S+ [1-9]\d* +(\/.*) \(deleted\)$/gm
/** Anonymous memory that the kernel shows as a deleted file. */
const anonymous = /^\/(?:memfd:|dev\/|SYSV|anon_hugepage|\[)/
const maxFiles = 16

/**
 * Lists up to 16 programs and libraries that a process still maps although they were deleted or
 * replaced. needrestart(1) looks for the same.
 *
 * @returns Null if the process has ended, or if its mappings may not be read.
 */
export function readReplacedFiles(pid: number): string[] | null {
  const maps = orNull(() => readFileSync(`/proc/${pid}/maps`, 'utf8'))
  if (!maps) return null
  const paths = new Set(Array.from(maps.matchAll(deletedMapping), ([, path = '']) => path))
  return [...paths].filter((path) => !anonymous.test(path)).slice(0, maxFiles)
}
