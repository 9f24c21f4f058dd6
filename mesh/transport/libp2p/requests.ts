// Multiplexes requests and responses over one `FrameStream`.
//
// request:   id (u32) | payload
// response:  id (u32) | status (u8: 0 ok, 1 failed) | payload, or an error code as text
import { afterRunning, type Clock } from '../../base/clock.ts'
import type { NodeId } from '../../base/ids.ts'
import type { Log } from '../../base/log.ts'
import { errorMessage, MeshError, type FaultCode } from '../../base/mesh-error.ts'
import type { FrameStream, RequestHandler } from '../transport.ts'

const idBytes = 4
const maxPending = 1024
const maxConcurrentHandlers = 256
const statusOk = 0
const statusFailed = 1

interface Pending {
  readonly resolve: (payload: Uint8Array) => void
  readonly reject: (error: MeshError) => void
  readonly cancelTimer: () => void
}

/** The client side of one stream. It matches responses to pending requests. */
export class RequestClient {
  readonly #peer: NodeId
  readonly #protocol: string
  readonly #clock: Clock
  readonly #pending = new Map<number, Pending>()
  #lastId = 0

  constructor(peer: NodeId, protocol: string, clock: Clock) {
    this.#peer = peer
    this.#protocol = protocol
    this.#clock = clock
  }

  send(
    payload: Uint8Array,
    timeoutMs: number,
    write: (frame: Uint8Array) => boolean,
  ): Promise<Uint8Array> {
    const id = (this.#lastId + 1) >>> 0
    this.#lastId = id
    const isSent = this.#pending.size < maxPending && write(encodeRequest(id, payload))
    if (!isSent) {
      const reason = 'the queue is full, or the request is too long'
      return Promise.reject(this.#fault('transport/unreachable', reason))
    }
    return new Promise((resolve, reject) => {
      const cancelTimer = afterRunning(this.#clock, timeoutMs, () => {
        this.#pending.delete(id)
        reject(this.#fault('transport/timeout', `no response within ${timeoutMs} ms`))
      })
      this.#pending.set(id, { resolve, reject, cancelTimer })
    })
  }

  /** Handles a response. One that arrives after its timeout is dropped. */
  onFrame(frame: Uint8Array): void {
    if (frame.length <= idBytes) return
    const id = readId(frame)
    const pending = this.#pending.get(id)
    if (pending === undefined) return
    this.#pending.delete(id)
    pending.cancelTimer()
    const payload = frame.subarray(idBytes + 1)
    if (frame[idBytes] === statusOk) return pending.resolve(payload)
    const reason = new TextDecoder().decode(payload.subarray(0, 1000))
    pending.reject(this.#fault('transport/failed', reason))
  }

  onClose(): void {
    const error = this.#fault('transport/unreachable', 'the stream ended')
    for (const { reject, cancelTimer } of this.#pending.values()) {
      cancelTimer()
      reject(error)
    }
    this.#pending.clear()
  }

  #fault(code: FaultCode, reason: string): MeshError {
    return new MeshError({ code, node: this.#peer, protocol: this.#protocol, reason })
  }
}

/** The server side of one stream. If the handler fails, the client receives only the error code. */
export function serveRequests(stream: FrameStream, handler: RequestHandler, log: Log): void {
  let running = 0
  stream.onFrame((frame) => {
    if (frame.length < idBytes) return stream.close()
    const id = readId(frame)
    if (running >= maxConcurrentHandlers) {
      stream.send(encodeResponse(id, statusFailed, reasonBytes('transport/busy')))
      return
    }
    running++
    void callHandler(handler, stream.peer, frame.subarray(idBytes))
      .then(
        (payload) => encodeResponse(id, statusOk, payload),
        (error: unknown) => encodeResponse(id, statusFailed, reasonBytes(errorCodeOf(error, log))),
      )
      .then((reply) => {
        running--
        // Closing fails all pending requests at once, instead of letting this one time out.
        if (!stream.send(reply)) stream.close()
      })
  })
}

/** Turns a synchronous exception of the handler into a rejection. */
const callHandler = async (
  handler: RequestHandler,
  from: NodeId,
  payload: Uint8Array,
): Promise<Uint8Array> => handler(from, payload)

function errorCodeOf(error: unknown, log: Log): string {
  if (error instanceof MeshError) return error.fault.code
  log.error({ reason: errorMessage(error) }, 'request failed')
  return 'transport/internal'
}

const reasonBytes = (reason: string): Uint8Array => new TextEncoder().encode(reason)

const readId = (frame: Uint8Array): number =>
  new DataView(frame.buffer, frame.byteOffset).getUint32(0)

function encodeRequest(id: number, payload: Uint8Array): Uint8Array {
  const frame = new Uint8Array(idBytes + payload.length)
  new DataView(frame.buffer).setUint32(0, id)
  frame.set(payload, idBytes)
  return frame
}

function encodeResponse(id: number, status: number, payload: Uint8Array): Uint8Array {
  const frame = new Uint8Array(idBytes + 1 + payload.length)
  new DataView(frame.buffer).setUint32(0, id)
  frame[idBytes] = status
  frame.set(payload, idBytes + 1)
  return frame
}
