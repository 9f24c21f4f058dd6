import type { Server } from 'node:net'
import type { ClientEntry } from './client-entry.ts'
import type { ClientSharing } from './client-sharing.ts'
import type { Acceptor, Listening, ListenSpec } from './loop.ts'
import { serve } from './node-server.ts'
import type { Handle } from './node-socket.ts'

interface Listener extends ClientEntry {
  readonly server: Server
  port: number
}

/** Whom servers of Node's accept for. Their numbers are never used again. */
export class NetListeners {
  readonly #listeners = new Map<Listening, Listener>()
  /** Those that do listen. */
  readonly #byPort = new Map<number, readonly Listener[]>()
  /** Null: this thread is alone. */
  readonly #sharing: ClientSharing | null
  readonly #onClient: (handle: Handle, through: ClientEntry) => void
  #next = 1

  constructor(
    sharing: ClientSharing | null,
    onClient: (handle: Handle, through: ClientEntry) => void,
  ) {
    this.#sharing = sharing
    this.#onClient = onClient
  }

  open(spec: ListenSpec, acceptor: Acceptor): Listening {
    const listening = this.#next++ as Listening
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
        if (!this.#sharing?.gives(handle, listener.port)) this.#onClient(handle, listener)
      },
    })
    const listener: Listener = { server, acceptor, port: spec.port }
    this.#listeners.set(listening, listener)
    return listening
  }

  close(listening: Listening): void {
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

  at(port = 0): ClientEntry | undefined {
    return this.#byPort.get(port)?.[0]
  }
}
