import { join } from 'node:path'
import { bundledPath, entryScripts, entrySources } from '#platform/runtime/paths.ts'

/**
 * Makes this process start each ingress from the release that the runner has built, if there is one.
 * That is the code that users run, and it loads in a fraction of the time of the sources.
 */
export function useReleasedIngress(): void {
  const daemon = process.env['MESH_TEST_DAEMON']
  if (daemon === undefined) return
  for (const name of ['ingressMain', 'ingressLauncher'] as const) {
    Object.assign(entryScripts, { [name]: join(daemon, '../..', bundledPath(entrySources[name])) })
  }
}
