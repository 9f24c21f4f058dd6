import type { Socket } from 'node:net'
import { nativeSockets } from '../io/node/node-socket.ts'

/** Who listens at the other end of a unix socket, by the kernel's word; null where it cannot be asked. */
export function peerProcess(socket: Socket): number | null {
  const { _handle: handle } = socket as unknown as { readonly _handle: { fd: number } | null }
  return handle === null ? null : (nativeSockets()?.peerPid(handle.fd) ?? null)
}
