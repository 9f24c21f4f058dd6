// Checks that the ports of a `meshd dev` cluster are free before any node is started.

import { once } from 'node:events'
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
    await using server = createServer()
    await once(server.listen({ host, port }), 'listening').catch(({ message: reason }: Error) => {
      throw new MeshError({
        code: 'daemon/port-taken',
        address: `${host}:${port}`,
        purpose,
        reason,
      })
    })
  }
}
