import { PortUse } from '../loop/port-use.ts'
import { placeKey, type Place, type PortKey } from '../place.ts'
import type { DatagramLoop } from './datagram-loop.ts'
import { UdpEntrance, type Door, type UdpEntranceDeps } from './udp-entrance.ts'

export interface UdpEntrancesOptions {
  readonly datagrams: DatagramLoop
  /** Whether other threads listen in the same places. */
  readonly isShared: boolean
  onListenFailed(place: Place, code: string): void
  /** Runs the set-up of one port, so that an exception closes only that port. */
  isolate(port: PortKey, setUp: () => void): void
}

/** The published UDP ports of this thread. */
export class UdpEntrances {
  readonly #deps: UdpEntranceDeps
  readonly #options: UdpEntrancesOptions
  readonly #bound = new Map<string, Door>()
  readonly #ports = new PortUse()
  readonly #entrances = new Map<number, UdpEntrance>()

  constructor(deps: UdpEntranceDeps, options: UdpEntrancesOptions) {
    this.#deps = deps
    this.#options = options
  }

  open(place: Place): void {
    const key = placeKey(place)
    if (this.#bound.has(key)) return
    const { port } = place
    const entrance = this.#entrances.get(port) ?? new UdpEntrance(port, this.#deps)
    this.#entrances.set(port, entrance)
    const { datagrams, isShared } = this.#options
    const socket = datagrams.bind(
      { ...place, shared: isShared },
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
  close(place: Place): void {
    const key = placeKey(place)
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
