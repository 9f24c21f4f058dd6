import type { Server } from 'node:net'
import { getSyscalls } from '../../kernel/syscalls.ts'
import { Sockets } from '../../kernel/sockets.ts'
import { acceptBacklog } from '../limits.ts'
import type { ListenSpec } from '../loop.ts'
import type { TcpHandle } from './tcp-handle.ts'

/** Undefined until somebody asks; null where the kernel cannot be asked. */
let asked: Sockets | null | undefined

export function listenOn(server: Server, spec: ListenSpec): Server {
  const { host, port, reusePort: shared, isV6Only = false, boundFd: held } = spec
  const fd = held === undefined ? null : (askable()?.duplicateBoundTcp(held, port) ?? null)
  const where = fd === null ? { host, port, reusePort: shared, ipv6Only: isV6Only } : { fd }
  // Beside a descriptor, Node overlooks a backlog among the options.
  return server.listen({ ...where, exclusive: true }, acceptBacklog)
}

/** Its socket by a descriptor that Node does not close; null when there is none, and all is as before. */
export function detach(handle: TcpHandle): number | null {
  const fd = askable()?.duplicate(handle.fd) ?? null
  if (fd !== null) handle.close()
  return fd
}

/** Nobody comes in here any more, whoever else listens with the same socket. */
export function refuse(listener: number): void {
  askable()?.shutdown(listener)
}

/** What Node has no words for; null where there is only Node. */
export function askable(): Sockets | null {
  if (asked !== undefined) return asked
  const calls = process.platform === 'linux' ? getSyscalls() : null
  asked = calls === null ? null : new Sockets(calls)
  return asked
}
