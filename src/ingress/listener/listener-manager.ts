import type { ListenSpec } from '#platform/io/loop.ts'
import { formatPort } from '#wire/ingress-series.ts'
import type { WaitingDownload } from '../limits/stalled-downloads.ts'
import { bindKey, type BindAddress, type PortKey } from './bind-address.ts'

/** Serves one published TCP or UDP port, on any number of addresses. */
export interface PortListener {
  /** The number of its open connections or flows. */
  readonly openConnections: number
  /** Listens on one more address. `onFailed` receives an errno name. Returns an unbind function. */
  bind(spec: ListenSpec, onFailed: (code: string) => void): () => void
  /** Called when the route table changes or a task starts draining. */
  onRoutesChanged(): void
  /** Closes connections that have no route yet, if their sources hold too much of a nearly full node. */
  shedIdle?(): void
  /** Returns its TCP connections whose data waits for the client, without those of the HTTP proxy. */
  listWaiting?(): WaitingDownload[]
  /** Aborts its connections or flows, and stops its timers. */
  stop(): void
}

export interface ListenerManagerOptions {
  /** Whether other threads listen on the same addresses, with SO_REUSEPORT. */
  readonly reusePort: boolean
  createListener(port: PortKey): PortListener
  onListenFailed(address: BindAddress, code: string): void
  /** Runs the set-up of one port, so that an exception closes only that port. */
  isolate(port: PortKey, setUp: () => void): void
}

interface ManagedPort extends PortKey {
  readonly listener: PortListener
  /** The unbind functions, by `bindKey`. */
  readonly bindings: Map<string, () => void>
}

/** Opens and closes one worker's TCP and UDP listeners as the main thread assigns addresses. */
export class ListenerManager {
  readonly #options: ListenerManagerOptions
  /**
   * The ports by their formatted name. A port without addresses stays here for as long as it has
   * connections.
   */
  readonly #ports = new Map<string, ManagedPort>()

  constructor(options: ListenerManagerOptions) {
    this.#options = options
  }

  get openConnections(): number {
    let open = 0
    for (const { listener } of this.#ports.values()) open += listener.openConnections
    return open
  }

  /** Listens on an address. It does nothing if the address is already open. */
  open(address: BindAddress): void {
    this.#options.isolate(address, () => {
      const { listener, bindings } = this.#ports.getOrInsertComputed(formatPort(address), () => ({
        protocol: address.protocol,
        port: address.port,
        listener: this.#options.createListener(address),
        bindings: new Map(),
      }))
      if (bindings.has(bindKey(address))) return
      const unbind = listener.bind({ ...address, reusePort: this.#options.reusePort }, (code) => {
        this.close(address)
        this.#options.onListenFailed(address, code)
      })
      bindings.set(bindKey(address), unbind)
    })
  }

  /** Stops listening on an address. TCP connections continue, and UDP flows end. */
  close(address: BindAddress): void {
    const port = this.#ports.get(formatPort(address))
    if (port !== undefined) this.#unbind(port, bindKey(address))
  }

  /** Stops listening on all addresses, or on all of one protocol. */
  closeAll(protocol?: PortKey['protocol']): void {
    for (const port of this.#ports.values()) {
      if (protocol !== undefined && port.protocol !== protocol) continue
      for (const key of port.bindings.keys()) this.#unbind(port, key)
    }
  }

  onRoutesChanged(): void {
    for (const port of this.#ports.values()) {
      if (this.#removeIfUnused(port)) continue
      this.#options.isolate(port, () => port.listener.onRoutesChanged())
    }
  }

  shedIdle(): void {
    for (const { listener } of this.#ports.values()) listener.shedIdle?.()
  }

  listWaiting(): WaitingDownload[] {
    return [...this.#ports.values()].flatMap(({ listener }) => listener.listWaiting?.() ?? [])
  }

  /** Stops listening, and aborts all connections. */
  stop(): void {
    this.closeAll()
    for (const { listener } of this.#ports.values()) listener.stop()
  }

  #unbind(port: ManagedPort, key: string): void {
    const unbind = port.bindings.get(key)
    port.bindings.delete(key)
    unbind?.()
    this.#removeIfUnused(port)
  }

  #removeIfUnused(port: ManagedPort): boolean {
    if (port.bindings.size > 0 || port.listener.openConnections > 0) return false
    this.#ports.delete(formatPort(port))
    port.listener.stop()
    return true
  }
}
