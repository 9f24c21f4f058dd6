// Start-up checks of the local Docker engine, made before the node enters a cluster.

import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { json } from 'node:stream/consumers'
import * as z from 'zod'
import { errorMessage, isFault, MeshError } from '#mesh/base/mesh-error.ts'
import { requireEngineNotStopped } from '#node/containers/socket-activation.ts'
import type { Config } from './config.ts'

const requestTimeoutMs = 5000
/** The ports that dockerd listens on while it is in a Swarm: cluster management and gossip. */
const swarmPorts: readonly unknown[] = [2377, 7946]

const swarmInfo = z.object({
  Swarm: z.object({ LocalNodeState: z.enum(['active', 'pending', 'locked', 'error']) }),
})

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

async function requireEngine(socket: string): Promise<void> {
  const reason = await pingEngine(socket)
  if (reason !== null) throw new MeshError({ code: 'daemon/engine-missing', socket, reason })
}

/**
 * Checks the engine before `swarm init` and `swarm join`.
 *
 * @throws MeshError `daemon/engine-missing`, or `daemon/engine-in-swarm` if the engine is in a
 *   Swarm and meshd would use one of Swarm's ports.
 */
export async function checkEngine(config: Config): Promise<void> {
  const { dockerSocket: socket, controlPort, gossipPort } = config
  await requireEngine(socket)
  const port = [controlPort, gossipPort].find((each) => swarmPorts.includes(each))
  if (port === undefined || !(await isInSwarm(socket))) return
  throw new MeshError({ code: 'daemon/engine-in-swarm', port, socket })
}

async function isInSwarm(socketPath: string): Promise<boolean> {
  const info = await callEngine(socketPath, '/info')
    .then(json)
    .catch(() => null)
  return swarmInfo.safeParse(info).success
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
  return new MeshError(
    { code: 'daemon/engine-in-swarm', port: Number(port), socket: socketPath },
    { cause: error },
  )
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
  const request = get({ socketPath, path, timeout: requestTimeoutMs, agent: false })
  request.once('timeout', () =>
    request.destroy(new Error(`no response within ${requestTimeoutMs} ms`)),
  )
  // After the response has begun, its stream reports the error.
  request.on('error', () => {})
  const [response] = (await once(request, 'response')) as [IncomingMessage]
  return response
}
