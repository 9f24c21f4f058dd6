import type { Daemon } from '../support/daemon.ts'
import { ok } from '../support/meshctl.ts'

/** Creates the service `web` from the built-in image, and waits for it. */
export const createWeb = (daemon: Daemon, ...flags: string[]): Promise<string> =>
  ok(daemon, 'service', 'create', '--update-monitor=1s', '--name', 'web', ...flags, 'meshd/whoami')

/** The ids and tokens that a recovery must keep. */
export async function identityOf(daemon: Daemon): Promise<readonly string[]> {
  return [
    await ok(daemon, 'info', '--format', '{{.Swarm.NodeID}} {{.Swarm.Cluster.ID}}'),
    await ok(daemon, 'service', 'inspect', 'web', '--format', '{{.ID}}'),
    await ok(daemon, 'swarm', 'join-token', '-q', 'manager'),
    await ok(daemon, 'swarm', 'join-token', '-q', 'worker'),
  ]
}
