// Finds the programs that backups need.

import { MeshError } from '#mesh/base/mesh-error.ts'
import { findProgram } from '#platform/runtime/run-program.ts'

const debianPackages = {
  restic: 'restic',
  rclone: 'rclone',
  ssh: 'openssh-client',
  'ssh-keyscan': 'openssh-client',
} as const

/**
 * Returns the path of a program.
 *
 * @throws MeshError `backup/program-missing`.
 */
export async function requireProgram(name: keyof typeof debianPackages): Promise<string> {
  const path = await findProgram(name)
  if (path !== null) return path
  const reason = `${name} is not installed on this node; run: apt-get install ${debianPackages[name]}`
  throw new MeshError({ code: 'backup/program-missing', reason })
}
