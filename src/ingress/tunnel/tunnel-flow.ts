import type { CloseCause } from '#platform/io/loop.ts'
import type { DatagramStream, FlowDialHandler, FlowHandler } from '../datagram/datagram-stream.ts'
import type { TrafficStatsMap } from '../stats/traffic-stats.ts'
import type { DialRequest, LocalDialer } from '../upstream/local-dialer.ts'
import { StreamOpenState, type FrameSink, type MuxStream, type StreamHost } from './mux-stream.ts'
import { frameHeaderBytes, frameType, payloadOf, type Frame } from './tunnel-frame.ts'

/** Bounds of the send queue. Further datagrams are dropped. */
const maxQueuedBytes = 128 * 1024
const maxQueuedDatagrams = 256

/**
 * One client's UDP flow inside a tunnel. It has no flow control: datagrams that do not fit are
 * dropped.
 */
export class TunnelFlow implements DatagramStream, MuxStream {
  readonly id: number
  isReady = false
  readonly #host: StreamHost
  readonly #openState: StreamOpenState<TunnelFlow>
  #handler: FlowHandler | null = null
  #queue: Uint8Array[] = []
  #queuedBytes = 0

  /**
   * Creates a flow that is not open yet. `dial` gets the result of its OPEN, and is null if the
   * peer has opened it.
   *
   * @param dial - Null for a flow that the peer has opened.
   */
  constructor(id: number, host: StreamHost, dial: FlowDialHandler | null) {
    this.id = id
    this.#host = host
    this.#openState = new StreamOpenState({ id, kind: 'flow', host, dial })
  }

  get queuedBytes(): number {
    return this.#queuedBytes
  }

  /** Responds to the OPEN frame with READY. */
  accept(): void {
    this.#openState.accept()
  }

  /** Responds to the OPEN frame with GONE: the task does not run here. */
  refuse(): void {
    if (this.#openState.refuse()) this.#destroy()
  }

  setHandler(handler: FlowHandler): void {
    this.#handler = handler
  }

  send(bytes: Uint8Array): boolean {
    const isFull =
      this.#queue.length >= maxQueuedDatagrams || this.#queuedBytes + bytes.length > maxQueuedBytes
    if (!this.#openState.isOpen || isFull) return false
    this.#queue.push(bytes)
    this.#queuedBytes += bytes.length
    this.#host.markReady(this)
    return true
  }

  close(): void {
    if (this.#openState.isClosed) return
    this.#openState.sendFrame(frameType.reset)
    this.#destroy()
  }

  /** Cancels a pending dial. It does nothing once the flow is open. */
  cancel(): void {
    if (this.#openState.isDialling) this.close()
  }

  receive(frame: Frame): string | null {
    switch (frame.type) {
      case frameType.datagram:
        if (!this.#openState.isOpen) return 'DATAGRAM before READY'
        this.#handler?.onDatagram(new Uint8Array(payloadOf(frame)))
        return null
      case frameType.ready:
        return this.#openState.receiveReady(this)
      case frameType.gone:
        if (!this.#openState.isDialling) return 'GONE for a flow that is open'
        this.#destroy()?.onFailed({ kind: 'gone' })
        return null
      case frameType.reset:
        this.abandon('reset')
        return null

      // All other frames violate the protocol.
      case frameType.data:
      case frameType.fin:
      case frameType.credit:
      case frameType.flush:
      case frameType.flushed:
        return 'stream frame on a flow'
      case frameType.open:
        return 'OPEN of a flow that exists'
      case frameType.ping:
      case frameType.pong:
      case frameType.drain:
      case frameType.dropped:
      case frameType.needBulk:
      case frameType.attach:
      case frameType.signal:
        return 'connection frame on a flow'
      default:
        return 'unknown frame'
    }
  }

  abandon(cause: CloseCause): void {
    if (this.#openState.isDialling) return this.#destroy()?.onFailed({ kind: 'failed', cause })
    this.#destroy()
    this.#handler?.onClosed()
  }

  collect(into: FrameSink, share: number): boolean {
    let remainingBytes = share
    while (remainingBytes > 0) {
      const bytes = this.#queue.shift()
      if (bytes === undefined) break
      into.addHeader(this.id, frameType.datagram, bytes.length)
      into.add(bytes, 0, bytes.length)
      remainingBytes -= bytes.length + frameHeaderBytes
      this.#queuedBytes -= bytes.length
    }
    return this.#queue.length > 0
  }

  afterCollect(): void {}

  #destroy(): Pick<FlowDialHandler, 'onFailed'> | null {
    const dial = this.#openState.close()
    this.#queue = []
    this.#queuedBytes = 0
    this.#host.removeStream(this)
    return dial
  }
}

/** Handles a peer's OPEN frame for a flow: connects the flow to the local task, or rejects it. */
export function acceptInboundFlow(
  flow: TunnelFlow,
  request: DialRequest,
  deps: { readonly dialer: LocalDialer; readonly traffic: TrafficStatsMap },
): void {
  deps.dialer.dialFlow(request, {
    onOpen: (task) => {
      const traffic = deps.traffic.of(request.task)
      forwardDatagrams(flow, task, () => {})
      // Nothing slows a task down, so datagrams that do not fit into the tunnel are dropped here.
      forwardDatagrams(task, flow, () => (traffic.dropped += 1))
      flow.accept()
    },
    onFailed: ({ kind }) => {
      if (kind === 'failed') flow.close()
      else flow.refuse()
    },
  })
}

function forwardDatagrams(from: DatagramStream, to: DatagramStream, onDropped: () => void): void {
  from.setHandler({
    onDatagram: (bytes) => {
      if (!to.send(bytes)) onDropped()
    },
    onClosed: () => to.close(),
  })
}
