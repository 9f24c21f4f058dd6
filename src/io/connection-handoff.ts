import { detach } from './node/node-socket.ts'
import type { ConnectionBalancer } from './connection-balancer.ts'
import type { TcpHandle } from './node/tcp-handle.ts'

/** A client on its way to another thread, which counts it for the port already. */
export interface Handoff {
  /** Its descriptor. */
  readonly client: number
  readonly port: number
  readonly to: number
}

/** How threads without a ring share their clients. */
export class ConnectionHandoff {
  readonly shares: ConnectionBalancer
  readonly #send: (guest: Handoff) => void

  constructor(shares: ConnectionBalancer, send: (guest: Handoff) => void) {
    this.shares = shares
    this.#send = send
  }

  /** Whether a new client is another thread's from here on. */
  gives(handle: TcpHandle, port: number): boolean {
    const to = this.shares.fewest(port)
    const client = to === null ? null : detach(handle)
    if (to === null || client === null) return false
    this.shares.expect(port, to)
    this.#send({ client, port, to })
    return true
  }
}
