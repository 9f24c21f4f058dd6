import { detach } from './node-socket.ts'
import type { Shares } from './shares.ts'
import type { TcpHandle } from './tcp-handle.ts'

/** A client on its way to another thread, which counts it for the port already. */
export interface Guest {
  /** Its descriptor. */
  readonly client: number
  readonly port: number
  readonly to: number
}

/** How threads without a ring share their clients. */
export class ClientSharing {
  readonly shares: Shares
  readonly #send: (guest: Guest) => void

  constructor(shares: Shares, send: (guest: Guest) => void) {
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
