import { PortRefcount } from '../../io/port-refcount.ts'
import { bindKey, type BindAddress, type PortKey } from '../listener/bind-address.ts'
import type { DatagramLoop } from './datagram-loop.ts'
import { UdpListener, type UdpBinding, type UdpListenerDeps } from './udp-listener.ts'

export interface UdpListenerManagerOptions {
  readonly datagrams: DatagramLoop
  /** Whether other threads listen in the same places. */
  readonly isShared: boolean
  onListenFailed(place: BindAddress, code: string): void
  /** Runs the set-up of one port, so that an exception closes only that port. */
  isolate(port: PortKey, setUp: () => void): void
}

/** The published UDP ports of this thread. */
export class UdpListenerManager {
  readonly #deps: UdpListenerDeps
  readonly #options: UdpListenerManagerOptions
  readonly #bound = new Map<string, UdpBinding>()
  readonly #ports = new PortRefcount()
  readonly #entrances = new Map<number, UdpListener>()

  constructor(deps: UdpListenerDeps, options: UdpListenerManagerOptions) {
    this.#deps = deps
    this.#options = options
  }

  open(place: BindAddress): void {
    const key = bindKey(place)
    if (this.#bound.has(key)) return
    const { port } = place
    const entrance = this.#entrances.get(port) ?? new UdpListener(port, this.#deps)
    this.#entrances.set(port, entrance)
    const { datagrams, isShared } = this.#options
    const socket = datagrams.bind(
      { ...place, reusePort: isShared },
      {
        onBound: () => {},
        onDatagram: (bytes, from) => entrance.receive(bytes, from, { place, socket }),
        onFailed: (code) => {
          this.close(place)
          this.#options.onListenFailed(place, code)
        },
      },
    )
    this.#bound.set(key, { place, socket })
    this.#ports.enter(port)
  }

  /** Flows end with the last place of their port. */
  close(place: BindAddress): void {
    const key = bindKey(place)
    const door = this.#bound.get(key)
    if (door === undefined) return
    this.#bound.delete(key)
    const entrance = this.#entrances.get(place.port)
    entrance?.closeDoor(door.place)
    door.socket.close()
    if (!this.#ports.leave(place.port)) return
    this.#entrances.delete(place.port)
    entrance?.stop()
  }

  closeAll(): void {
    for (const { place } of this.#bound.values()) this.close(place)
  }

  /** Also when a task begins to drain: its flows move at once. */
  routesChanged(): void {
    for (const [port, entrance] of this.#entrances) {
      this.#options.isolate({ protocol: 'udp', port }, () => entrance.routesChanged())
    }
  }
}
