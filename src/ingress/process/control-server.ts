import { chmodSync, statSync } from 'node:fs'
import { createServer, type Server, type Socket } from 'node:net'
import { MeshError } from '#mesh/base/mesh-error.ts'
import type { Log } from '#mesh/base/log.ts'
import { decodeJson, encodeFrame, encodeJson, FrameSplitter, isRefused } from '#mesh/wire/frames.ts'
import { listenOnPath } from '#platform/runtime/unix-socket.ts'
import {
  maxIngressMessageBytes,
  toIngressSchema,
  type FromIngress,
  type ToIngress,
} from '#wire/ingress-message.ts'

/** Receives the events of a `ControlServer`. */
export interface ControlHandler {
  onMessage(message: ToIngress): void
  /** The current daemon's connection has closed. */
  onDisconnect(): void
}

const maxConnections = 16
/**
 * Limit on the unsent messages to the daemon. A daemon that does not read is disconnected. It loses
 * nothing, because the first reports on a connection are complete.
 */
const maxQueuedBytes = 8 * 1024 * 1024

/**
 * The ingress's end of the control socket. It serves one daemon at a time: the last one that sent
 * `hello`.
 */
export class ControlServer {
  readonly #server: Server
  readonly #log: Log
  readonly #handler: ControlHandler
  #current: Socket | null = null
  #hasOwnPath = (): boolean => false

  constructor(log: Log, handler: ControlHandler) {
    this.#log = log
    this.#handler = handler
    this.#server = createServer((socket) => this.#accept(socket))
    this.#server.maxConnections = maxConnections
  }

  /**
   * Listens on the unix socket `path`.
   *
   * @throws MeshError `ingress/already-running` if another ingress is listening there.
   */
  async listen(path: string): Promise<void> {
    const isFree = await listenOnPath(this.#server, path)
    if (!isFree) throw new MeshError({ code: 'ingress/already-running', path })
    // Synchronous, so that no connection is accepted before the caller is ready to reply to
    // `hello`.
    chmodSync(path, 0o600)
    const { ino } = statSync(path)
    this.#hasOwnPath = () => statSync(path, { throwIfNoEntry: false })?.ino === ino
  }

  /** Listens on a socket that the daemon has bound. The daemon also removes its path. */
  listenOnDescriptor(fd: number): void {
    this.#server.listen({ fd })
    this.#hasOwnPath = () => true
  }

  get isConnected(): boolean {
    return this.#current !== null
  }

  /** Sends to the current daemon. Without one, the message is dropped. */
  send(message: FromIngress): void {
    const socket = this.#current
    if (socket === null) return
    socket.write(encodeFrame(encodeJson(message)))
    if (socket.writableLength > maxQueuedBytes) socket.destroy()
  }

  /** Frees the path for the next ingress. The current connection stays open. */
  stopListening(): void {
    // Closing removes the path. In a handover the socket was renamed, and the path is another's.
    if (this.#hasOwnPath()) this.#server.close()
    else this.#server.unref()
  }

  #accept(socket: Socket): void {
    const splitter = new FrameSplitter(maxIngressMessageBytes)
    socket.on('data', (chunk: Buffer) => {
      const payloads = splitter.push(chunk)
      if (isRefused(payloads)) this.#reject(socket, payloads.refused)
      else for (const payload of payloads) this.#receive(socket, payload)
    })
    socket.on('error', (cause) => this.#log.debug({ cause: cause.message }, 'control socket error'))
    socket.on('close', () => {
      if (this.#current !== socket) return
      this.#current = null
      this.#handler.onDisconnect()
    })
  }

  #receive(socket: Socket, payload: Uint8Array): void {
    const message = decodeJson(toIngressSchema, payload)
    if (isRefused(message)) return this.#reject(socket, message.refused)
    if (message.kind === 'hello') this.#makeCurrent(socket)
    if (this.#current === socket) this.#handler.onMessage(message)
    else this.#reject(socket, 'the first message was not "hello"')
  }

  #makeCurrent(socket: Socket): void {
    const previous = this.#current
    this.#current = socket
    if (previous !== socket) previous?.destroy()
  }

  #reject(socket: Socket, reason: string): void {
    this.#log.error({ reason }, 'invalid control message; closing the connection')
    socket.destroy()
  }
}
