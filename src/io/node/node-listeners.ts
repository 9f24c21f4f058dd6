import type { Server } from 'node:net'
import type { AcceptTarget } from '../accept-target.ts'
import type { ConnectionHandoff } from '../connection-handoff.ts'
import type { ListenerHandler, ListenerId, ListenSpec } from '../loop.ts'
import { serve } from './node-server.ts'
import { askable } from './node-socket.ts'
import { handleOf, handleOn, type TcpHandle } from './tcp-handle.ts'

/** Of one listener, in one turn. */
const acceptsMost = 256

export interface ClientHost {
  onClient(client: TcpHandle, through: AcceptTarget): void
  isCrowded(): boolean
}

interface Listener extends AcceptTarget {
  readonly server: Server
  port: number
}

/** Whom servers of Node's accept for. Their numbers are never used again. */
export class NodeListeners {
  readonly #listeners = new Map<ListenerId, Listener>()
  /** Those that do listen. */
  readonly #byPort = new Map<number, readonly Listener[]>()
  /** Null: this thread is alone. */
  readonly #sharing: ConnectionHandoff | null
  readonly #host: ClientHost
  #next = 1

  constructor(sharing: ConnectionHandoff | null, host: ClientHost) {
    this.#sharing = sharing
    this.#host = host
  }

  open(spec: ListenSpec, acceptor: ListenerHandler): ListenerId {
    const listening = this.#next++ as ListenerId
    const server = serve(spec, {
      onListening: (at) => {
        listener.port = at.port
        this.#byPort.set(at.port, [...(this.#byPort.get(at.port) ?? []), listener])
        this.#sharing?.shares.open(at.port)
        acceptor.onListening(at)
      },
      onListenFailed: (code) => {
        if (this.#listeners.delete(listening)) acceptor.onListenFailed(code)
      },
      onClient: (handle) => {
        if (!this.#sharing?.gives(handle, listener.port)) this.#host.onClient(handle, listener)
        if (this.#host.isCrowded()) this.#acceptOthers(listener)
      },
    })
    const listener: Listener = { server, acceptor, port: spec.port }
    this.#listeners.set(listening, listener)
    return listening
  }

  close(listening: ListenerId): void {
    const listener = this.#listeners.get(listening)
    if (listener === undefined) return
    this.#listeners.delete(listening)
    listener.server.close()
    const others = this.#byPort.get(listener.port)?.filter((each) => each !== listener) ?? []
    if (others.length > 0) return void this.#byPort.set(listener.port, others)
    this.#byPort.delete(listener.port)
    this.#sharing?.shares.close(listener.port)
  }

  closeAll(): void {
    for (const listening of this.#listeners.keys()) this.close(listening)
  }

  at(port = 0): AcceptTarget | undefined {
    return this.#byPort.get(port)?.[0]
  }

  /** libuv accepts one client a turn, and a turn of thousands of busy ones takes a tenth of a second. */
  #acceptOthers(listener: Listener): void {
    for (let count = 0; count < acceptsMost; count++) {
      const fd = askable()?.accept(handleOf(listener.server)?.fd ?? -1) ?? null
      if (fd === null) return
      this.#host.onClient(handleOn(fd), listener)
    }
  }
}
