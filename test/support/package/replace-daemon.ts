// Gives a running node another release, for the upgrade tests that install no package.

import { join } from 'node:path'
import { productRoot } from '#platform/runtime/paths.ts'
import { runProgram, waitUntilUp, type Daemon } from '../daemon.ts'
import { outputOf } from '../meshctl.ts'

/** The `meshd` of this tree: the test runner's release if there is one, and otherwise the sources. */
export const currentDaemon: string =
  process.env['MESH_TEST_DAEMON'] ?? join(productRoot, 'bin/meshd')

/** Restarts a daemon as `program`, in the way of the package's `postinst`. */
export async function replaceDaemon(daemon: Daemon, program: string): Promise<void> {
  process.kill(daemon.pid, 'SIGUSR2')
  await daemon.exited()
  daemon.program = program
  daemon.start()
  await waitUntilUp(daemon)
}

/** Runs the `meshctl` of the daemon's own release on its machine, and returns the output. The command must succeed. */
export function runOwnMeshctl(daemon: Daemon, ...args: string[]): Promise<string> {
  const meshctl = [join(daemon.program, '../meshctl'), '-H', `unix://${daemon.socketPath}`]
  const command = [...(daemon.options.prefix ?? []), ...meshctl, ...args]
  return outputOf(runProgram('env', command, { timeoutMs: 300_000 }), `meshctl ${args.join(' ')}`)
}
