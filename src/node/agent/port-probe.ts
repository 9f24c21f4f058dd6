// The readiness check of a task's TCP port.
import { connect } from 'node:net'
import { parseHostPort } from '#mesh/base/host-port.ts'

const probeTimeoutMs = 1000

/** Resolves with whether a TCP connection to `host:port` is accepted within one second. */
export function probe(address: string, localAddress?: string): Promise<boolean> {
  const target = parseHostPort(address)
  if (target === null) return Promise.resolve(false)
  return new Promise((resolve) => {
    const socket = connect({ ...target, localAddress, timeout: probeTimeoutMs })
    const finish = (isAccepted: boolean): void => {
      socket.destroy()
      resolve(isAccepted)
    }
    socket.once('connect', () => finish(true))
    socket.once('timeout', () => finish(false))
    socket.once('error', () => finish(false))
  })
}
