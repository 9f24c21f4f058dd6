// Finds the programs that backups need.

import { MeshError } from '#mesh/base/mesh-error.ts'
import type { ProgramNeed } from '#model/backup/programs.ts'
import { findProgram } from '#platform/runtime/run-program.ts'
import { localHint } from '../host/system-traits.ts'
import { checkProgram } from '../copy/versions.ts'

const unusable = (reason: string, hint?: string): MeshError =>
  new MeshError({ code: 'backup/program-missing', reason, hint })

/**
 * Returns the path and the version of restic or rclone.
 *
 * @throws MeshError `backup/program-missing`, also if the version is not supported.
 */
export async function requireProgram(
  need: ProgramNeed,
): Promise<{ readonly path: string; readonly version: string }> {
  const found = await checkProgram(need)
  if ('problem' in found) throw unusable(found.problem.what, found.problem.hint)
  return found
}

/**
 * Returns the path of a program of OpenSSH.
 *
 * @throws MeshError `backup/program-missing`.
 */
export async function requireOpenSsh(name: 'ssh' | 'ssh-keyscan'): Promise<string> {
  const path = await findProgram(name)
  if (path === null) {
    throw unusable(`${name} is not installed`, localHint('apt-get install openssh-client'))
  }
  return path
}
