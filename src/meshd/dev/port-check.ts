// Checks that the ports of a `meshd dev` cluster are free before any node is started.

import { createServer } from 'node:net'
import { MeshError } from '#mesh/base/mesh-error.ts'

/** A TCP address that the cluster needs. */
export interface RequiredPort {
  readonly host: string
  readonly port: number
  /** What would listen there. It is shown in the error. */
  readonly purpose: string
}

/**
 * Binds and releases each TCP port in turn.
 *
 * @throws MeshError `daemon/port-taken` for the first port that cannot be bound.
 */
export async function checkPorts(ports: readonly RequiredPort[]): Promise<void> {
  for (const { host, port, purpose } of ports) {
    const reason = await tryBind(host, port)
    if (reason === null) continue
    throw new MeshError({ code: 'daemon/port-taken', address: `${host}:${port}`, purpose, reason })
  }
}

/** Returns null if the port can be bound, else the error message. */
function tryBind(host: string, port: number): Promise<string | null> {
  const server = createServer()
  return new Promise((resolve) => {
    server.once('error', (error) => resolve(error.message))
    server.listen({ host, port }, () => server.close(() => resolve(null)))
  })
}
