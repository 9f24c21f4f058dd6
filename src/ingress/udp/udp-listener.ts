import { listenerKey } from '../../wire/ingress-counts.ts'
import type { ConnectionLimiter, ClientKey } from '../listener/connection-limiter.ts'
import { IdleTimeout, type IdleTracked } from '../../io/idle-timeout.ts'
import type { Address } from '../../io/loop.ts'
import type { BindAddress } from '../listener/bind-address.ts'
import type { TrafficStatsMap } from '../stats/traffic-stats.ts'
import type { DatagramSocket } from './datagram-loop.ts'
import { Flow, type FlowDeps } from './flow.ts'

export interface UdpListenerDeps extends FlowDeps {
  readonly census: ConnectionLimiter
  /** By entry. */
  readonly ports: TrafficStatsMap
  /** On all ports together, of which one takes half; see `flowLimit`. */
  readonly flowsMost: number
}

const defaultIdleMs = 60_000

interface Guest extends IdleTracked {
  readonly key: string
  readonly place: BindAddress
  readonly flow: Flow
  readonly visitor: ClientKey
}

/** Where a datagram came in, and answers go out. */
export interface UdpBinding {
  readonly place: BindAddress
  readonly socket: DatagramSocket
}

/** One published UDP port, at whatever addresses it is bound, and the flows of its clients. */
export class UdpListener {
  readonly #port: number
  readonly #deps: UdpListenerDeps
  readonly #sweep: IdleTimeout<Guest>
  /** By the client's address and the one that it sends to; who spoke last stands last. */
  readonly #guests = new Map<string, Guest>()

  constructor(port: number, deps: UdpListenerDeps) {
    this.#port = port
    this.#deps = deps
    this.#sweep = new IdleTimeout(deps.clock, defaultIdleMs, (guest) => this.#close(guest))
    this.routesChanged()
  }

  routesChanged(): void {
    const options = this.#deps.routes.listener(this.#port, 'udp')?.options
    if (options !== undefined) this.#sweep.setIdleMs(options.idleTimeoutMs ?? defaultIdleMs)
    for (const { flow } of this.#guests.values()) flow.recheck()
  }

  receive(bytes: Uint8Array, from: Address, door: UdpBinding): void {
    const key = `${from.host} ${from.port} ${door.place.host}`
    const guest = this.#guests.get(key) ?? this.#admit(key, from, door)
    if (guest === null) return
    this.#guests.delete(key)
    this.#guests.set(key, guest)
    guest.flow.push(bytes)
  }

  /** Nobody can be answered from there any more. */
  closeDoor(place: BindAddress): void {
    for (const guest of this.#guests.values()) if (guest.place === place) this.#close(guest)
  }

  stop(): void {
    this.#sweep.stop()
    for (const guest of this.#guests.values()) this.#close(guest)
  }

  /** Null when there are too many already. */
  #admit(key: string, client: Address, { place, socket }: UdpBinding): Guest | null {
    const { routes, census, ports } = this.#deps
    const listener = routes.listener(this.#port, 'udp')
    if (listener === undefined) return null
    const traffic = ports.of(listenerKey(listener))
    const visitor = { protocol: 'udp', port: this.#port, source: client.host } as const
    if (!census.tryAcquire(visitor, listener.options)) {
      traffic.failed += 1
      traffic.dropped += 1
      return null
    }
    // A sender may invent addresses as it likes: beyond half of all, who was quiet longest makes room.
    if (this.#guests.size >= this.#deps.flowsMost / 2) this.#closeQuietest()
    const answer = (bytes: Uint8Array): boolean => socket.send(bytes, client)
    const facts = { port: this.#port, client, destination: place, traffic, answer }
    const flow = new Flow(facts, this.#deps)
    const countIdleTicks = (): number => flow.countIdleTicks()
    const guest = { setIndex: 0, key, place, flow, visitor, countIdleTicks }
    this.#sweep.add(guest)
    return guest
  }

  #closeQuietest(): void {
    const [quietest] = this.#guests.values()
    if (quietest !== undefined) this.#close(quietest)
  }

  #close(guest: Guest): void {
    this.#guests.delete(guest.key)
    this.#sweep.delete(guest)
    this.#deps.census.release(guest.visitor)
    guest.flow.close()
  }
}
