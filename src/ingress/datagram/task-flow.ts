import type { Address, TransparentSource } from '#platform/io/loop.ts'
import { readDescriptorLimit } from '#platform/io/resource-exhaustion.ts'
import type { TrafficStats } from '../stats/traffic-stats.ts'
import type { DatagramHandler, DatagramLoop, DatagramSocket } from './datagram-loop.ts'
import type { DatagramStream, FlowHandler } from './datagram-stream.ts'

/** The arguments of `TaskFlow`. `onClosed` is called once, whichever side closes. */
export interface TaskFlowOptions {
  readonly datagrams: DatagramLoop
  readonly address: Address
  /** Whether the task still has the address. Unlike a connection, a flow would reach its next holder. */
  readonly hasAddress?: (() => boolean) | undefined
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
  readonly #hasAddress: (() => boolean) | undefined
  #handler: FlowHandler | null = null
  #isOpen = true

  constructor({ datagrams, address, hasAddress, source, traffic, onClosed }: TaskFlowOptions) {
    this.#traffic = traffic
    this.#onClosed = onClosed
    this.#hasAddress = hasAddress
    traffic.opened += 1
    traffic.open += 1
    this.#socket = datagrams.connect(address, this, source)
  }

  setHandler(handler: FlowHandler): void {
    this.#handler = handler
  }

  send(bytes: Uint8Array): boolean {
    const isSent = this.#closeUnlessHeld() && this.#socket.send(bytes)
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
    if (!this.#closeUnlessHeld()) return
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

  /** Closes the flow if its task has lost the address. Returns whether the task still has it. */
  #closeUnlessHeld(): boolean {
    if (this.#hasAddress?.() !== false) return true
    if (this.#isOpen) {
      this.close()
      this.#handler?.onClosed()
    }
    return false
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
