// Turns a container request into the command line and environment of a host process.
import { findUnsupportedSetting, hostCommandOf, isWhoami } from '#model/process-runtime.ts'
import { whoamiFiles } from '#platform/runtime/paths.ts'
import { identityEnv, type ContainerRequest } from '../container-engine.ts'
import { engineFault } from '../engine-fault.ts'

const whoamiSetting = /^WHOAMI_(?:STATUS=[2-5]\d\d|LOG=true|START_MS=\d{1,5})$/

/** Returns why a task cannot run as a host process, or null if it can. */
export function unsupportedReason(request: ContainerRequest): string | null {
  if (request.command.length + request.args.length === 0 && !isWhoami(request.image)) {
    return `the process runtime cannot run image ${request.image} without a command`
  }
  const setting = findUnsupportedSetting(request.settings, request.logDriver)
  return setting === null ? null : `the process runtime does not support ${setting}`
}

/**
 * Restricts a request for a node that denies host commands. The environment is dropped, except for
 * the settings of the built-in image, because NODE_OPTIONS or LD_PRELOAD would run other code.
 *
 * @throws MeshError `engine/refused` if the task is more than the built-in image.
 */
export function restrictToBuiltin(request: ContainerRequest): ContainerRequest {
  const denied = hostCommandOf({
    image: request.image,
    argv: [...request.command, ...request.args],
    healthTest: request.settings.Healthcheck?.Test ?? [],
  })
  const env = request.env.filter((entry) => whoamiSetting.test(entry))
  if (denied === null) return { ...request, env }
  throw engineFault('engine/refused', `this node runs only the built-in image, not ${denied}`)
}

/**
 * Returns a task's argv. The program is resolved in `path` first, so that a missing one is reported
 * by name and not as the shell's exit code 127.
 *
 * @throws MeshError `engine/no-such-command`.
 */
export async function commandLine(
  request: ContainerRequest,
  path: string,
): Promise<readonly string[]> {
  const [command, ...rest] = [...request.command, ...request.args]
  if (command === undefined) return [process.execPath, whoamiFiles[0]]
  // Loaded on demand: most daemons use Docker and never need it.
  const { default: which } = await import('which')
  // `which` would replace an empty PATH by the daemon's; execvp(3) searches the current directory.
  const program = which.sync(command, { path: path || '.', nothrow: true })
  if (program === null) {
    throw engineFault('engine/no-such-command', `no such program in PATH: ${command}`)
  }
  return [program, ...rest]
}

/**
 * Merges the spec's environment over `defaults`. The spec cannot change PORT and HOST, which the
 * ingress relies on, or the `MESH_*` variables.
 */
export function taskEnvironment(
  request: ContainerRequest,
  defaults: Readonly<Record<string, string>>,
): Readonly<Record<string, string>> {
  const environment: Record<string, string> = { ...defaults }
  for (const entry of request.env) {
    const at = entry.indexOf('=')
    // As in Docker, a name without a value unsets the variable.
    if (at < 0) delete environment[entry]
    else environment[entry.slice(0, at)] = entry.slice(at + 1)
  }
  const { PORT = '', HOST = '' } = defaults
  return { ...environment, ...identityEnv(request), PORT, HOST }
}
