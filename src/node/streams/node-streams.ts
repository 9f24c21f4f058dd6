import type { ClientRequest, IncomingMessage, RequestOptions } from 'node:http'
import { Socket } from 'node:net'
import type { Duplex, Writable } from 'node:stream'
import type { Clock } from '#mesh/base/clock.ts'
import type { NodeId } from '#mesh/base/ids.ts'
import { parseJsonObject } from '#mesh/base/json.ts'
import { describeFault, MeshError, type FaultCode } from '#mesh/base/mesh-error.ts'
import type { Remedy } from '#model/remedies.ts'
import { RemediableError, toNodeError } from '#model/node-errors.ts'
import { remedySchema } from '#wire/remedy-schema.ts'
import { readAtMost } from '#platform/runtime/read-at-most.ts'
import { FramedSocket, heartbeatMs, StreamInterruptedError } from './framed-socket.ts'

/** The services that a node can serve. Any worker can open each of them. */
export type StreamKind =
  | 'backup-idle'
  | 'backup-proxy'
  | 'backup-store'
  | 'image-blob'
  | 'image-complete'
  | 'image-copy'
  | 'image-inventory'
  | 'transfer'

/** A request of another node. Only `peer` is authenticated. */
export interface StreamRequest {
  readonly peer: NodeId
  readonly params: Readonly<Record<string, string>>
  /** Aborts when the connection closes. */
  readonly signal: AbortSignal
}

/**
 * Authorises a request from the catalog, and resolves with the function that receives the stream. The
 * message of a rejection goes to the peer, with the code from `refusalCodeOf`.
 */
export type StreamService = (request: StreamRequest) => Promise<(stream: Duplex) => void>

interface NodeStreamsDeps {
  /** Starts an HTTP request over a connection that has authenticated `node`. */
  readonly request: (
    node: NodeId,
    path: `${typeof pathPrefix}${string}`,
    options: RequestOptions,
  ) => ClientRequest
  /** Returns a node's role, or undefined if the catalog does not have the node. */
  readonly roleOf: (node: NodeId) => keyof typeof maxStreamsByRole | undefined
  /** Whether membership lists the node as dead or left. */
  readonly isDown: (node: NodeId) => boolean
  /** How long a node must be down to count as lost. */
  readonly lostAfterMs: () => number
  readonly clock: Clock
  /** How long a stream may carry no data before it ends. The default is `defaultIdleTimeoutMs`. */
  readonly idleTimeoutMs?: number | undefined
}

const pathPrefix = '/mesh/streams/'
const protocol = 'meshd-stream'
const switchingProtocols = `HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: ${protocol}\r\n\r\n`
/** The heartbeat of a request whose handler is still at work. */
const processing = 'HTTP/1.1 102 Processing\r\n\r\n'
/**
 * How much longer than `lostAfterMs` a connection may be silent. After an outage, TCP's back-off
 * can double the silence.
 */
const retransmitMs = 7000
const maxStreams = 128
/**
 * The most streams of one peer. A worker needs about ten, for two copies, a backup and six image layers.
 * A manager also opens one to a backup store for each that it accepts from any worker.
 */
const maxStreamsByRole = { worker: 16, manager: 64 } as const
/**
 * Default for how long a stream may carry no data. It is longer than any run of restic, which sends
 * nothing while it verifies a restore.
 */
const defaultIdleTimeoutMs = 25 * 3_600_000
const maxErrorBytes = 16 * 1024

const refusalCodes = ['temporary', 'no-space', 'absent', 'other'] as const

/**
 * Why a node declines a stream. With `temporary` it is starting, stopping or busy, so a later request
 * may succeed. With `absent` it lacks the requested data.
 */
type StreamRefusalCode = (typeof refusalCodes)[number]

const refusalByFault: Partial<Record<FaultCode, StreamRefusalCode>> = {
  'backup/full': 'no-space',
  'backup/interrupted': 'temporary',
  'backup/locked': 'temporary',
  'image/absent': 'absent',
  'image/no-space': 'no-space',
}

/** The other node has declined to serve a stream. Its message gives the reason to the operator. */
export class StreamRefusedError extends RemediableError {
  readonly code: StreamRefusalCode

  constructor(message: string, code: StreamRefusalCode = 'other', remedy?: Remedy) {
    super(message, remedy)
    this.code = code
  }
}

/** Whether an upgrade of this URL opens a stream. */
export const isStreamUrl = (url: string | undefined): boolean =>
  url?.startsWith(pathPrefix) ?? false

/**
 * Byte streams between any two nodes, for bulk data. Each is a mutual-TLS connection of its own to the
 * control port, so it never delays Raft or client traffic. Either direction can end first.
 */
export class NodeStreams implements Disposable {
  readonly #deps: NodeStreamsDeps
  readonly #handlers = new Map<string, StreamService>()
  readonly #accepted = new Map<Duplex, NodeId>()

  constructor(deps: NodeStreamsDeps) {
    this.#deps = deps
  }

  /** Serves the streams that name `service`, until the result is disposed. */
  serve(service: StreamKind, handler: StreamService): Disposable {
    this.#handlers.set(service, handler)
    return { [Symbol.dispose]: () => void this.#handlers.delete(service) }
  }

  /**
   * Opens a stream to a service of another node, or of this one. It has no deadline of its own;
   * `signal` also ends the open stream. The stream fails with `StreamInterruptedError` once the node is
   * lost, or the connection is silent or closes early.
   *
   * @throws StreamRefusedError, StreamInterruptedError, or an AbortError.
   */
  open(
    node: NodeId,
    service: string,
    params: Readonly<Record<string, string>>,
    signal: AbortSignal,
  ): Promise<Duplex> {
    const path = `${pathPrefix}${service}?${new URLSearchParams(params).toString()}` as const
    const headers = { connection: 'Upgrade', upgrade: protocol }

    return new Promise((resolve, reject) => {
      const request = this.#deps.request(node, path, { method: 'POST', headers, signal })
      const unwatch = this.#watch(node, () => request.socket?.bytesRead ?? 0, request)

      request
        .once('upgrade', (_response, socket, head) => {
          configure(socket).unshift(head)
          const stream = this.#frame(node, socket)
          const abort = (): void => void stream.destroy()
          signal.addEventListener('abort', abort, { once: true })
          stream.once('close', () => signal.removeEventListener('abort', abort))
          resolve(stream)
        })
        .once('response', (response) => void readRefusal(response).then(reject, reject))
        .on('error', (error) =>
          reject(signal.aborted ? error : new StreamInterruptedError(describeFault(error))),
        )
        .once('close', unwatch)
        .end()
    })
  }

  /** Takes over an upgrade request of an authenticated node. It never rejects. */
  async accept(peer: NodeId, req: IncomingMessage, socket: Duplex): Promise<void> {
    socket.on('error', () => socket.destroy())
    const closed = new AbortController()
    socket.once('close', () => {
      this.#accepted.delete(socket)
      closed.abort()
    })

    try {
      const url = new URL(req.url ?? '', 'https://node')
      const handler = this.#handlers.get(url.pathname.slice(pathPrefix.length))
      // With a request body, Node passes a wrapper and not the socket.
      if (req.headers.upgrade !== protocol || !(socket instanceof Socket)) {
        throw new Error(`the request needs an upgrade to ${protocol}, without a body`)
      }
      this.#requireShare(peer)
      if (handler === undefined) {
        throw new StreamInterruptedError('the node does not serve this kind of stream')
      }

      this.#accepted.set(configure(socket), peer)
      const params = Object.fromEntries(url.searchParams)

      // While the handler authorises the request, heartbeats keep the peer waiting.
      using waiting = new DisposableStack()
      // The peer sends nothing before the response.
      waiting.defer(this.#watch(peer, () => null, socket))
      const beat = (): void => {
        if (socket.writableLength === 0) socket.write(processing)
      }
      beat()
      waiting.defer(this.#deps.clock.every(heartbeatMs, beat))
      const receive = await handler({ peer, params, signal: closed.signal })

      socket.write(switchingProtocols)
      if (socket.destroyed) return receive(socket)
      receive(this.#frame(peer, socket))
    } catch (error) {
      const { code, message, remedy } = toRefusal(error)
      const body = JSON.stringify({ code, message, remedy })
      const fields = `content-length: ${Buffer.byteLength(body)}\r\nconnection: close`
      const status = code === 'temporary' ? 503 : 403
      const response = `HTTP/1.1 ${status} Refused\r\n${fields}\r\n\r\n${body}`
      // The peer could otherwise keep its direction open.
      if (socket.writable) socket.resume().end(response, () => socket.destroy())
    }
  }

  /**
   * Destroys `stream` once a peer is lost, or its connection has been silent for a little longer than that takes.
   * A connection can die while its node lives, as when the node gets a new address.
   *
   * @param bytesRead - Returns null if the peer sends no heartbeats.
   */
  #watch(peer: NodeId, bytesRead: () => number | null, stream: Writable): () => void {
    const { clock, isDown, lostAfterMs } = this.#deps
    let downMs = 0
    let heardBytes: number | null = 0
    let silentMs = 0
    // It counts ticks, so that a pause of this process is no silence of the peer.
    return clock.every(heartbeatMs, () => {
      const bytes = bytesRead()
      silentMs = bytes !== null && bytes === heardBytes ? silentMs + heartbeatMs : 0
      heardBytes = bytes
      downMs = isDown(peer) ? downMs + heartbeatMs : 0
      const isLost = downMs >= lostAfterMs()
      if (!isLost && silentMs < lostAfterMs() + retransmitMs) return
      const silence = `the connection was silent for ${silentMs / 1000} s`
      stream.destroy(new StreamInterruptedError(isLost ? 'the node is down' : silence))
    })
  }

  /** Wraps an upgraded socket in a stream that ends once the peer is lost or silent. */
  #frame(peer: NodeId, socket: Socket): Duplex {
    const { clock, idleTimeoutMs = defaultIdleTimeoutMs } = this.#deps
    const unwatch = this.#watch(peer, () => socket.bytesRead, socket)
    socket.once('close', unwatch)
    return new FramedSocket(socket, clock, idleTimeoutMs)
  }

  /**
   * Throws unless a peer may open a further stream. It must also hold fewer than are free, so that several
   * peers at their limits leave room for one that has none. It first ends the streams of removed nodes.
   */
  #requireShare(peer: NodeId): void {
    const { roleOf } = this.#deps
    const role = roleOf(peer)
    if (role === undefined) throw new Error('the caller is not a member of the cluster')
    let held = 0
    let free = maxStreams
    for (const [socket, owner] of this.#accepted) {
      if (roleOf(owner) === undefined) socket.destroy()
      else free--
      if (owner === peer) held++
    }
    if (held >= Math.min(maxStreamsByRole[role], free)) {
      throw new StreamInterruptedError(
        `the node serves too many streams, ${held} of them to the caller`,
      )
    }
  }

  [Symbol.dispose](): void {
    this.#handlers.clear()
    for (const socket of this.#accepted.keys()) socket.destroy()
  }
}

function configure(socket: Socket): Socket {
  socket.allowHalfOpen = true
  return socket.setNoDelay(true).on('error', () => socket.destroy())
}

/** Converts the error of a handler to the refusal that its caller gets. */
export function toRefusal(error: unknown): StreamRefusedError {
  const { text, remedy } = toNodeError(error)
  return new StreamRefusedError(text, refusalCodeOf(error), remedy)
}

/** Returns the code that the peer gets for the error of a handler. */
function refusalCodeOf(error: unknown): StreamRefusalCode {
  if (error instanceof StreamInterruptedError) return 'temporary'
  return (error instanceof MeshError && refusalByFault[error.fault.code]) || 'other'
}

/** Reads a peer's refusal. Without a known code, the status decides whether it is temporary. */
async function readRefusal(response: IncomingMessage): Promise<StreamRefusedError> {
  const body = await readAtMost(response, maxErrorBytes)
  const { code, message, remedy } = parseJsonObject(String(body)) ?? {}
  const fallback = response.statusCode === 503 ? 'temporary' : 'other'
  return new StreamRefusedError(
    typeof message === 'string' ? message : `status ${response.statusCode}`,
    refusalCodes.find((known) => known === code) ?? fallback,
    remedySchema.parse(remedy),
  )
}
