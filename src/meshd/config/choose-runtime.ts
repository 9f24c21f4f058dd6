// Start-up checks of the local Docker engine, made before the node enters a cluster.

import { request as httpRequest, type IncomingMessage } from 'node:http'
import { json } from 'node:stream/consumers'
import { errorMessage, isFault, MeshError } from '#mesh/base/mesh-error.ts'
import { requireEngineNotStopped } from '#node/containers/socket-activation.ts'
import { isSwarmMember } from '#node/containers/swarm-mode.ts'
import { responseTo } from '#platform/runtime/http-request.ts'
import { isSettingGiven, type Config } from './config.ts'

const requestTimeoutMs = 5000
/** The ports that dockerd listens on while it is in a Swarm: cluster management and gossip. */
const swarmPorts: readonly unknown[] = [2377, 7946]

/**
 * Returns the task runtime of this start: the one given with `--runtime`, else `docker` if the
 * engine responds. An explicit or saved `docker` is not checked, because the engine may come back
 * later. A daemon in standby leaves the check to `swarm init` and `swarm join`.
 *
 * @throws MeshError `daemon/engine-missing` if no runtime is set and the engine does not respond.
 */
export async function chooseRuntime(config: Config): Promise<'docker' | 'process'> {
  if (config.runtime !== null) return config.runtime
  if (!config.standby) await requireEngine(config.dockerSocket)
  return 'docker'
}

/**
 * Checks that the Docker engine responds at `socket`.
 *
 * @throws MeshError `daemon/engine-missing` if it does not.
 */
export async function requireEngine(socket: string): Promise<void> {
  const reason = await pingEngine(socket)
  if (reason !== null) throw new MeshError({ code: 'daemon/engine-missing', socket, reason })
}

/** The flags that replace the default ports beside a Swarm. The data path is TCP, and Swarm's is UDP. */
export const portsBesideSwarm = { port: '2378', gossipPort: '7947' } as const

/**
 * Returns the flags with which a new node avoids the ports of a Swarm on its engine, except for ports that
 * the operator has chosen. They are saved like other flags, so nothing changes when the Swarm is left.
 */
export async function avoidSwarmPorts(config: Config): Promise<Record<string, string>> {
  const unset = Object.entries(portsBesideSwarm).filter(([name]) => !isSettingGiven(config, name))
  return unset.length > 0 && (await isInSwarm(config.dockerSocket)) ? Object.fromEntries(unset) : {}
}

async function isInSwarm(socketPath: string): Promise<boolean> {
  const info = await callEngine(socketPath, '/info')
    .then(json)
    .catch(() => null)
  return isSwarmMember(info)
}

/**
 * Explains a port conflict by the engine's Swarm mode, where that is the cause.
 *
 * @returns A `daemon/engine-in-swarm` error, or `error` itself.
 */
export async function diagnoseSwarmConflict(error: unknown, socketPath: string): Promise<unknown> {
  if (!isFault(error, 'transport/cannot-listen')) return error
  const { port, reason } = error.fault
  if (!swarmPorts.includes(port) || !String(reason).includes('EADDRINUSE')) return error
  if (!(await isInSwarm(socketPath))) return error
  return new MeshError({ code: 'daemon/engine-in-swarm', port: Number(port) }, { cause: error })
}

/** Returns null if the engine responds to `GET /_ping`, else the reason why it does not. */
async function pingEngine(socketPath: string): Promise<string | null> {
  try {
    const { statusCode } = (await callEngine(socketPath, '/_ping')).resume()
    return statusCode === 200 ? null : `GET /_ping returned status ${statusCode}`
  } catch (error) {
    return errorMessage(error)
  }
}

async function callEngine(socketPath: string, path: string): Promise<IncomingMessage> {
  await requireEngineNotStopped(socketPath)
  const request = httpRequest({ socketPath, path, timeout: requestTimeoutMs, agent: false })
  request.once('timeout', () =>
    request.destroy(new Error(`no response within ${requestTimeoutMs} ms`)),
  )
  // After the response has begun, its stream reports the error.
  return responseTo(request)
}
