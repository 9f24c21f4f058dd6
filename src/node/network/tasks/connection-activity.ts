// Tells a task's idle connections from those with a running request, without knowing their protocol.
import { orNull } from '#mesh/base/mesh-error.ts'
import { inNetworkNamespace } from '#platform/kernel/network-namespace.ts'
import { listEstablished, type EstablishedSocket } from '#platform/kernel/tcp-sockets.ts'
import type { TaskConnection } from './task-sockets.ts'

/** What the kernel knows of the traffic of one connection. */
export type SocketTraffic = Pick<
  EstablishedSocket,
  'queuedBytes' | 'hasReceived' | 'sentAgoMs' | 'receivedAgoMs'
>

/** A shorter pause may lie within a response, or between the statements of a transaction. */
const minIdleMs = 5000

/** Reads the traffic of the connections of a process, by inode. Empty if the kernel does not tell. */
export function readSocketTraffic(pid: number): ReadonlyMap<number, SocketTraffic> {
  const sockets = orNull(() => inNetworkNamespace(pid, listEstablished)) ?? []
  return new Map(sockets.map((socket) => [socket.inode, socket]))
}

/** Whether a connection is idle. A connection whose traffic is unknown is not. */
export function isIdle(
  { inode = 0, isInteractive = false }: TaskConnection,
  traffic: ReadonlyMap<number, SocketTraffic>,
): boolean {
  // A connection has no inode until the task accepts it.
  const socket = inode === 0 ? undefined : traffic.get(inode)
  if (socket === undefined || owesResponse(socket, isInteractive)) return false
  return socket.sentAgoMs >= minIdleMs
}

/** Whether data is under way, or the client has sent last. */
function owesResponse(socket: SocketTraffic, isInteractive: boolean): boolean {
  const { queuedBytes, hasReceived, sentAgoMs, receivedAgoMs } = socket
  if (queuedBytes > 0) return true
  if (!hasReceived) return false
  // Within one tick, a quick response looks like a slow query that has followed a response at once.
  return receivedAgoMs === sentAgoMs ? !isInteractive : receivedAgoMs < sentAgoMs
}
