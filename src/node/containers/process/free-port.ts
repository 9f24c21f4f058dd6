import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer, isIPv6, type AddressInfo } from 'node:net'
import { engineFault } from '../engine-fault.ts'

const maxAttempts = 20

/**
 * Finds a port on `host` that is free for both TCP and UDP and is not in `taken`. The port is not
 * reserved.
 *
 * @throws MeshError `engine/no-free-port`.
 */
export async function findFreePort(host: string, taken: ReadonlySet<number>): Promise<number> {
  for (let attempt = 0; attempt < maxAttempts; attempt++) {
    await using tcp = createServer()
    await once(tcp.listen(0, host), 'listening').catch((cause: unknown) => {
      throw engineFault('engine/no-free-port', `no free port on ${host}`, cause)
    })
    const { port } = tcp.address() as AddressInfo
    if (taken.has(port)) continue
    await using udp = createSocket(isIPv6(host) ? 'udp6' : 'udp4')
    udp.bind({ port, address: host, exclusive: true })
    if (await once(udp, 'listening').catch(() => null)) return port
  }
  throw engineFault('engine/no-free-port', `no free port on ${host}`)
}
