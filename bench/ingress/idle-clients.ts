import { once } from 'node:events'
import { connect, type Socket } from 'node:net'

/**
 * Fits in a listener's backlog. A SYN that finds the backlog full is retransmitted after a second.
 */
const connectBatchSize = 256

/** TCP clients that connect and send nothing. */
export class IdleClients implements Disposable {
  readonly #sockets: Socket[] = []

  async grow(address: string, size: number): Promise<void> {
    const { hostname: host, port } = new URL(`tcp://${address}`)
    while (this.#sockets.length < size) {
      const count = Math.min(connectBatchSize, size - this.#sockets.length)
      const sockets = Array.from({ length: count }, () => connect(Number(port), host))
      this.#sockets.push(...sockets)
      await Promise.all(sockets.map((socket) => once(socket, 'connect')))
    }
  }

  /** The number of connections that are still open. */
  get size(): number {
    return this.#sockets.filter(({ readyState }) => readyState === 'open').length
  }

  [Symbol.dispose](): void {
    for (const socket of this.#sockets) socket.destroy()
  }
}
