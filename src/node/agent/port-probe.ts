// The readiness check of a task's TCP port.
import { connect } from 'node:net'
import { afterRunning } from '#mesh/base/clock.ts'
import { parseHostPort } from '#mesh/base/host-port.ts'
import { systemClock } from '#platform/runtime/system-clock.ts'

const probeTimeoutMs = 1000

/** Resolves with whether a TCP connection to `host:port` is accepted within one second. */
export function probe(address: string, localAddress?: string): Promise<boolean> {
  const target = parseHostPort(address)
  if (target === null) return Promise.resolve(false)
  return new Promise((resolve) => {
    const socket = connect({ ...target, localAddress })
    const cancelTimeout = afterRunning(systemClock, probeTimeoutMs, () => finish(false))
    const finish = (isAccepted: boolean): void => {
      cancelTimeout()
      socket.destroy()
      resolve(isAccepted)
    }
    socket.once('connect', () => finish(true))
    socket.once('error', () => finish(false))
  })
}
