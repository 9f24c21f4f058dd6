// The programs that the tests of `npm test` may start. Their `PATH` has no others, also in CI, so that
// the result does not depend on what else a machine has installed.
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import which from 'which'

/**
 * Programs of coreutils, diffutils and util-linux, the shell and tar, which no distribution leaves out.
 * A test that needs more belongs in `test/integration`.
 */
export const basicPrograms: readonly string[] = [
  ...['cat', 'cp', 'dirname', 'du', 'echo', 'env', 'mv', 'printenv', 'printf', 'readlink'],
  ...['head', 'mkfifo', 'sha256sum', 'sleep', 'timeout', 'true', 'cmp', 'prlimit', 'sh', 'tar'],
]

let folder: string | null = null

/**
 * Returns a `PATH` that has only `basicPrograms` and this Node. Its folder is removed at exit.
 *
 * @throws Error if this machine lacks one of the programs.
 */
export function basicPath(): string {
  if (folder !== null) return folder
  const created = mkdtempSync(join(tmpdir(), 'meshd-path-'))
  process.once('exit', () => rmSync(created, { recursive: true }))
  symlinkSync(process.execPath, join(created, 'node'))
  for (const name of basicPrograms) symlinkSync(which.sync(name), join(created, name))
  return (folder = created)
}
