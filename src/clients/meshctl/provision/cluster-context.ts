// Finds the cluster that `node add` extends, and points meshctl and docker at its managers.
import { existsSync } from 'node:fs'
import { text } from 'node:stream/consumers'
import { requireContextName } from '../context/contexts.ts'
import { spawnDocker } from '../image/local-docker.ts'
import { conflictError, toCommandError } from '../session/command-error.ts'
import { openClient, selectContext, type LocalSession } from '../session/connection.ts'
import { defaultContext, readContexts, writeContexts } from '../session/context-store.ts'
import type { CliIo } from '../session/session.ts'
import type { MachineLogin } from './machine.ts'

const socketPath = '/run/meshd.sock'

const dockerOf =
  (io: CliIo) =>
  (...args: string[]) =>
    spawnDocker(io, { args, failure: 'docker failed' }, text)

/**
 * Returns the context of the cluster. It is new if the user names one that does not exist, or if none is
 * selected and this machine is in no cluster. A cluster that does not answer is never taken for absent.
 *
 * @throws CommandError if a new context would have an invalid name, or replace another.
 */
export async function chooseClusterContext({ io, connection }: LocalSession) {
  const known = [defaultContext, ...readContexts(io.env).contexts].map(({ name }) => name)
  const { context: named, host } = connection
  if (named !== undefined && host === undefined && !known.includes(named)) {
    requireContextName(named)
    return { name: named, isNew: true }
  }
  const { name } = selectContext(connection, io.env)
  if (name !== defaultContext.name) return { name, isNew: false }
  using client = openClient(connection, io.env)
  const local = existsSync(socketPath) ? await client.call('GET /info') : null
  if (local !== null && local.Swarm.LocalNodeState !== 'inactive') return { name, isNew: false }
  if (!known.includes('meshd')) return { name: 'meshd', isNew: true }
  const hint = 'add `--context meshd` for its cluster, or --context with a new name for another'
  throw conflictError('the context meshd exists, but is not selected', hint)
}

/** Adds a manager to a saved context, so that the context outlasts the loss of another manager. */
export function addEndpoint({ env }: CliIo, name: string, manager: MachineLogin): void {
  const file = readContexts(env)
  const context = file.contexts.find((each) => each.name === name)
  if (context === undefined) return
  const endpoints = [...new Set([...context.endpoints, `ssh://${manager.name}`])]
  const others = file.contexts.filter((each) => each !== context)
  writeContexts(env, { ...file, contexts: [...others, { ...context, endpoints }] })
}

/**
 * Creates a context for meshctl and for docker, and selects only meshctl's. The user's next `docker`
 * command, such as a prune, may be meant for this computer.
 */
export async function createContexts(
  io: CliIo,
  name: string,
  manager: MachineLogin,
): Promise<void> {
  const url = `ssh://${manager.name}`
  const contexts = [...readContexts(io.env).contexts, { name, endpoints: [url] }]
  writeContexts(io.env, { current: name, contexts })
  io.out(`meshctl now uses the context ${name}\n`)

  try {
    await dockerOf(io)('context', 'create', name, '--docker', `host=${url}${socketPath}`)
    io.out(`For docker, use \`docker -c ${name}\`, or switch with \`docker context use ${name}\`\n`)
  } catch (error) {
    const { what, why = what } = toCommandError(error).text
    io.err(
      `warning: docker got no context for the cluster: ${why}; see docs/operate/remote-access.md\n`,
    )
  }
}

/** Takes a machine's endpoints out of a saved context, and removes a context that has no others. */
export async function removeEndpoints(
  io: CliIo,
  name: string,
  removed: readonly string[],
): Promise<void> {
  const file = readContexts(io.env)
  const context = file.contexts.find((each) => each.name === name)
  if (!context?.endpoints.some((it) => removed.includes(it))) return
  const endpoints = context.endpoints.filter((it) => !removed.includes(it))
  await moveDockerContext(io, name, removed, endpoints).catch((error: unknown) => {
    io.err(`warning: docker's context ${name} is unchanged: ${toCommandError(error).text.why}\n`)
  })

  const others = file.contexts.filter((each) => each !== context)
  if (endpoints.length > 0) {
    return writeContexts(io.env, { ...file, contexts: [...others, { ...context, endpoints }] })
  }
  const current = file.current === name ? defaultContext.name : file.current
  writeContexts(io.env, { current, contexts: others })
  io.out(`removed meshctl's context ${name}\n`)
}

/** Points docker's context at a remaining manager if it leads to a removed endpoint, or else removes it. */
async function moveDockerContext(
  io: CliIo,
  name: string,
  removed: readonly string[],
  remaining: readonly string[],
): Promise<void> {
  const docker = dockerOf(io)
  const inspection = docker('context', 'inspect', '-f', '{{.Endpoints.docker.Host}}', name)
  const host = (await inspection.catch(() => '')).trim()
  if (!removed.some((url) => host === url || host === url + socketPath)) return

  // The context of a docker 20.10 has no path, and would reach the next machine's own engine.
  const next = remaining.find((url) => /^ssh:\/\/[^/]+$/.test(url))
  if (next !== undefined && host.endsWith(socketPath)) {
    await docker('context', 'update', name, '--docker', `host=${next}${socketPath}`)
    return io.out(`docker's context ${name} now leads to ${next}\n`)
  }
  await docker('context', 'rm', '--force', name)
  io.out(`removed docker's context ${name}; if it was selected, docker now acts on this computer\n`)
}
