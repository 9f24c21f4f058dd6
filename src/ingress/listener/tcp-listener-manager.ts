import type { ListenerHandler, ListenerId } from '../../io/loop.ts'
import { PortRefcount } from '../../io/port-refcount.ts'
import type { ResourceExhaustion } from '../../io/resource-exhaustion.ts'
import type { KeyedHttpCount } from '../../wire/ingress-counts.ts'
import { TcpListener, type TcpListenerDeps } from '../tcp/tcp-listener.ts'
import { bindKey, type BindAddress, type PortKey } from './bind-address.ts'

export interface TcpListenerManagerOptions {
  /** Whether other threads listen in the same places. */
  readonly isShared: boolean
  onListenFailed(place: BindAddress, code: string): void
  /** Runs the set-up of one port, so that an exception closes only that port. */
  isolate(port: PortKey, setUp: () => void): void
  readonly onExhausted: (of: ResourceExhaustion) => void
}

interface Listener {
  readonly place: BindAddress
  readonly listening: ListenerId
}

/** The published TCP ports of this thread. */
export class TcpListenerManager {
  readonly #deps: TcpListenerDeps
  readonly #options: TcpListenerManagerOptions
  readonly #listeners = new Map<string, Listener>()
  readonly #ports = new PortRefcount()
  /** By port; those that were closed stay for as long as somebody is inside. */
  readonly #entrances = new Map<number, TcpListener>()

  constructor(deps: TcpListenerDeps, options: TcpListenerManagerOptions) {
    this.#deps = deps
    this.#options = options
  }

  get openConnections(): number {
    let open = 0
    for (const entrance of this.#entrances.values()) open += entrance.openConnections
    return open
  }

  open(place: BindAddress): void {
    const key = bindKey(place)
    if (this.#listeners.has(key)) return
    const { port } = place
    const entrance = this.#entrances.get(port) ?? new TcpListener(port, this.#deps)
    this.#entrances.set(port, entrance)
    const acceptor: ListenerHandler = {
      onListening: () => {},
      onListenFailed: (code) => {
        this.close(place)
        this.#options.onListenFailed(place, code)
      },
      onAccept: (conn) => entrance.accept(conn),
      onExhausted: this.#options.onExhausted,
    }
    const spec = { ...place, reusePort: this.#options.isShared }
    this.#listeners.set(key, { place, listening: this.#deps.loop.listen(spec, acceptor) })
    this.#ports.enter(port)
  }

  /** Its connections live on. */
  close(place: BindAddress): void {
    const key = bindKey(place)
    const listener = this.#listeners.get(key)
    if (listener === undefined) return
    this.#listeners.delete(key)
    this.#deps.loop.unlisten(listener.listening)
    if (this.#ports.leave(place.port)) this.#forgetIfOver(place.port)
  }

  /** What was asked over HTTP, by port, and by task behind it. */
  httpCounts(): { readonly http: KeyedHttpCount[]; readonly httpTasks: KeyedHttpCount[] } {
    const asked = [...this.#entrances.values()].flatMap(({ httpPort }) => httpPort ?? [])
    return {
      http: asked.flatMap((port) => port.count() ?? []),
      httpTasks: asked.flatMap((port) => port.taskCounts()),
    }
  }

  routesChanged(): void {
    for (const port of this.#entrances.keys()) this.#forgetIfOver(port)
    for (const [port, entrance] of this.#entrances) {
      this.#options.isolate({ protocol: 'tcp', port }, () => entrance.routesChanged())
    }
  }

  /** Nobody comes in any more, and whoever asks one thing after the other is told to leave. */
  finish(): void {
    for (const { place } of this.#listeners.values()) this.close(place)
    for (const entrance of this.#entrances.values()) entrance.finish()
  }

  /** Resets every client. */
  resetAll(): void {
    for (const entrance of this.#entrances.values()) entrance.stop()
  }

  #forgetIfOver(port: number): void {
    const entrance = this.#entrances.get(port)
    if (entrance === undefined || this.#ports.has(port) || entrance.openConnections > 0) return
    this.#entrances.delete(port)
    entrance.stop()
  }
}
