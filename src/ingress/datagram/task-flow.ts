import type { Address, TransparentSource } from '#platform/io/loop.ts'
import { readDescriptorLimit } from '#platform/io/resource-exhaustion.ts'
import type { TrafficStats } from '../stats/traffic-stats.ts'
import type { DatagramHandler, DatagramLoop, DatagramSocket } from './datagram-loop.ts'
import type { DatagramStream, FlowHandler } from './datagram-stream.ts'

/** The arguments of `TaskFlow`. `onClosed` is called once, whichever side closes. */
export interface TaskFlowOptions {
  readonly datagrams: DatagramLoop
  readonly address: Address
  readonly source?: TransparentSource | undefined
  readonly traffic: TrafficStats
  readonly onClosed: () => void
}

/**
 * One client's flow to a task on this node. Each flow has its own connected socket, whose source
 * port identifies the client that a reply is for.
 */
export class TaskFlow implements DatagramStream, DatagramHandler {
  readonly #socket: DatagramSocket
  readonly #traffic: TrafficStats
  readonly #onClosed: () => void
  #handler: FlowHandler | null = null
  #isOpen = true

  constructor({ datagrams, address, source, traffic, onClosed }: TaskFlowOptions) {
    this.#traffic = traffic
    this.#onClosed = onClosed
    traffic.opened += 1
    traffic.open += 1
    this.#socket = datagrams.connect(address, this, source)
  }

  setHandler(handler: FlowHandler): void {
    this.#handler = handler
  }

  send(bytes: Uint8Array): boolean {
    const isSent = this.#socket.send(bytes)
    if (isSent) this.#traffic.bytesIn += bytes.length
    else this.#traffic.dropped += 1
    return isSent
  }

  close(): void {
    this.#markClosed()
    this.#socket.close()
  }

  onBound(): void {}

  onDatagram(bytes: Uint8Array): void {
    this.#traffic.bytesOut += bytes.length
    this.#handler?.onDatagram(bytes)
  }

  /**
   * Closes the flow after a socket error. That is usually `ECONNREFUSED`: the task no longer
   * listens.
   */
  onFailed(): void {
    this.#markClosed()
    this.#handler?.onClosed()
  }

  #markClosed(): void {
    if (!this.#isOpen) return
    this.#isOpen = false
    this.#traffic.open -= 1
    this.#onClosed()
  }
}

const maxFlowsPerWorker = 8192

/**
 * Returns how many flows to local tasks one worker may have. Each flow takes a descriptor, and a
 * single datagram starts one, so half of the descriptors are reserved for connections.
 */
export function flowLimit(workers: number, descriptors = readDescriptorLimit()): number {
  return Math.min(maxFlowsPerWorker, Math.floor(descriptors / 2 / workers))
}
