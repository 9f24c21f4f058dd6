// Finds the programs that backups need.

import { MeshError } from '#mesh/base/mesh-error.ts'
import type { ProgramNeed } from '#model/backup/programs.ts'
import { advise, namedRemedy, type Remedy } from '#model/remedies.ts'
import { localRemedy } from '../host/system-traits.ts'
import { findProgram } from '#platform/runtime/run-program.ts'
import { checkProgram } from '../copy/versions.ts'

const unusable = (reason: string, remedy?: Remedy): MeshError =>
  new MeshError({ code: 'backup/program-missing', reason, ...advise(remedy) })

/**
 * Returns the path and the version of restic or rclone.
 *
 * @throws MeshError `backup/program-missing`, also if the version is not supported.
 */
export async function requireProgram(
  need: ProgramNeed,
): Promise<{ readonly path: string; readonly version: string }> {
  const found = await checkProgram(need)
  if ('problem' in found) throw unusable(found.problem.text, found.problem.remedy)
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
    throw unusable(
      `${name} is not installed`,
      localRemedy(namedRemedy('install', 'openssh-client')),
    )
  }
  return path
}
