import { BoundSocket, type Server } from 'node:net'
import {
  createRawServer,
  detachFd,
  nativeSockets,
  shutDownListener,
} from '../../io/node/node-socket.ts'
import { bindKey, type BindAddress } from '../listener/bind-address.ts'

interface Held {
  readonly place: BindAddress
  readonly close: () => void
  /** Accepts while the worker cannot. */
  standIn: Server | null
}

/**
 * The sockets that a worker listens on. The main thread holds them, so that they outlive it, with all
 * who wait in them to be accepted: by its successor, or by the main thread for another worker.
 */
export class ListenSockets {
  readonly #isShared: boolean
  readonly #held = new Map<string, Held>()

  constructor(isShared: boolean) {
    this.#isShared = isShared
  }

  /** Where it can hold none, the worker opens its own. */
  hold(place: BindAddress): BindAddress {
    return this.#canHold(place) ? this.#bind(place) : place
  }

  giveUpAll(): void {
    for (const key of this.#held.keys()) this.#giveUp(key)
  }

  /** Whoever waits there is refused, and may come again. */
  giveUp(place: BindAddress): void {
    this.#giveUp(bindKey(place))
  }

  /** Whoever comes, or waits already, is given away, by descriptor. */
  acceptFor(onClient: (client: number) => void): void {
    for (const held of this.#held.values()) held.standIn ??= standInFor(held.place, onClient)
  }

  /** Whoever comes waits for the worker. */
  leaveToWorker(): void {
    for (const held of this.#held.values()) {
      held.standIn?.close()
      held.standIn = null
    }
  }

  #giveUp(key: string): void {
    const held = this.#held.get(key)
    if (held === undefined) return
    this.#held.delete(key)
    held.standIn?.close()
    held.close()
  }

  /** Datagrams wait where there is nobody else to read them: of several workers, the others do. */
  #canHold({ protocol }: BindAddress): boolean {
    // Threads share a descriptor's number; a second one for the same socket takes a native call.
    return nativeSockets() !== null && (protocol === 'tcp' || !this.#isShared)
  }

  #bind(place: BindAddress): BindAddress {
    const key = bindKey(place)
    const known = this.#held.get(key)
    if (known !== undefined) return known.place
    const held = place.protocol === 'tcp' ? holdTcp(place, this.#isShared) : holdUdp(place)
    // The worker meets the same fault, and says so.
    if (held === null) return place
    this.#held.set(key, held)
    return held.place
  }
}

function holdTcp(place: BindAddress, isShared: boolean): Held | null {
  try {
    const { host, port } = place
    const socket = new BoundSocket({ host, port, reusePort: isShared })
    const close = (): void => {
      // The worker may be busy, and gives up its share in the socket later.
      shutDownListener(socket.fd())
      socket.close()
    }
    return { place: { ...place, boundFd: socket.fd() }, close, standIn: null }
  } catch {
    return null
  }
}

function holdUdp(place: BindAddress): Held | null {
  const opened = nativeSockets()?.bindUdp(place) ?? null
  if (opened === null || 'code' in opened) return null
  const { fd } = opened
  return {
    place: { ...place, boundFd: fd },
    close: () => nativeSockets()?.close(fd),
    standIn: null,
  }
}

function standInFor(place: BindAddress, onClient: (client: number) => void): Server {
  return createRawServer(
    { ...place, reusePort: true },
    {
      onListening: () => {},
      // Then clients wait for the worker.
      onListenFailed: () => {},
      onClient: (handle) => {
        const client = detachFd(handle)
        if (client === null) handle.close()
        else onClient(client)
      },
    },
  )
}
