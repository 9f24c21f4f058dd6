// Helpers for this machine's own addresses: finding, checking and listening on them.

import { createSocket, type Socket } from 'node:dgram'
import { once } from 'node:events'
import { BoundSocket, isIPv6 } from 'node:net'
import type { HostPort } from '../base/host-port.ts'
import { errorMessage, MeshError } from '../base/mesh-error.ts'

const discardPort = 9

/** Whether `host` is the IPv4 or IPv6 address that binds to all interfaces. */
export const isWildcard = (host: string): boolean => host === '0.0.0.0' || host === '::'

/** Whether an IPv6 socket can be bound. False on a kernel that was booted with `ipv6.disable=1`. */
function hasIpv6(): boolean {
  try {
    new BoundSocket({ host: '::' }).close()
    return true
  } catch {
    return false
  }
}

/** Returns the host for a TCP listener. As in Swarm, either wildcard stands for both families. */
export function dualStackHost(host: string): string {
  if (!isWildcard(host)) return host
  return hasIpv6() ? '::' : '0.0.0.0'
}

/** Like `dualStackHost`, for sockets that each serve one family. IPv4 comes first. */
export function hostsByFamily(host: string): string[] {
  if (!isWildcard(host)) return [host]
  return hasIpv6() ? ['0.0.0.0', '::'] : ['0.0.0.0']
}

/**
 * Binds a UDP socket for each of `hostsByFamily`. One dual-stack socket would depend on the sysctl
 * `net.ipv6.bindv6only`, which Node does not override for UDP.
 *
 * @throws MeshError `transport/cannot-listen`.
 */
export async function bindUdp({ host, port }: HostPort): Promise<Socket[]> {
  const sockets: Socket[] = []
  const bindAll = async (): Promise<void> => {
    for (const each of hostsByFamily(host)) {
      const socket = createSocket(
        isIPv6(each) ? { type: 'udp6', ipv6Only: true } : { type: 'udp4' },
      )
      sockets.push(socket)
      await once(socket.bind(port, each), 'listening')
    }
  }
  try {
    await listenOrThrow(bindAll(), { protocol: 'udp', host, port })
  } catch (error) {
    for (const socket of sockets) socket.close()
    throw error
  }
  return sockets
}

/**
 * Asks the kernel's routing table which source address it would use for `target`. Connecting a UDP
 * socket sends nothing.
 *
 * @param from - Source address to bind first.
 * @returns The address, or null if there is no route.
 */
export async function sourceAddressFor(target: string, from?: string): Promise<string | null> {
  const socket = createSocket(isIPv6(target) ? 'udp6' : 'udp4')
  try {
    await once(from === undefined ? socket.bind() : socket.bind(0, from), 'listening')
    socket.connect(discardPort, target)
    await once(socket, 'connect')
    return socket.address().address
  } catch {
    return null
  } finally {
    socket.close()
  }
}

/**
 * Whether this machine has the address. `os.networkInterfaces()` omits links without a carrier, and
 * bind(2) alone accepts any address under `ip_nonlocal_bind`.
 */
export const isLocalAddress = async (host: string): Promise<boolean> =>
  (await sourceAddressFor(host, host)) !== null

/**
 * Waits until a socket listens on a local address.
 *
 * @throws MeshError `transport/cannot-listen` with `address` and the cause, if `listening` rejects.
 */
export async function listenOrThrow(
  listening: PromiseLike<unknown> | void,
  address: HostPort & { readonly protocol: 'tcp' | 'udp' },
): Promise<void> {
  try {
    await listening
  } catch (error) {
    const reason = errorMessage(error)
    throw new MeshError({ code: 'transport/cannot-listen', ...address, reason })
  }
}
