import { BoundSocket, type Server } from 'node:net'
import {
  createRawServer,
  detachFd,
  nativeSockets,
  shutDownListener,
} from '../../io/node/node-socket.ts'
import { bindKey, type BindAddress } from '../listener/bind-address.ts'

interface ListenSocket {
  readonly address: BindAddress
  readonly close: () => void
  /** A server on the main thread that accepts while the worker is dead. */
  standIn: Server | null
}

/**
 * The listen sockets of one worker slot. The main thread owns them, so they and their accept queues
 * survive the worker. Queued clients are then accepted by its successor, or by the main thread for
 * another worker.
 */
export class ListenSockets {
  readonly #isShared: boolean
  readonly #sockets = new Map<string, ListenSocket>()

  constructor(isShared: boolean) {
    this.#isShared = isShared
  }

  /**
   * Binds `address` and returns it with its descriptor. If that is not possible, it returns
   * `address` unchanged and the worker binds it.
   */
  open(address: BindAddress): BindAddress {
    if (!this.#canOwn(address)) return address
    const key = bindKey(address)
    const existing = this.#sockets.get(key)
    if (existing !== undefined) return existing.address
    const socket = address.protocol === 'tcp' ? bindTcp(address, this.#isShared) : bindUdp(address)
    // The worker's own bind fails in the same way, and reports the error.
    if (socket === null) return address
    this.#sockets.set(key, socket)
    return socket.address
  }

  closeAll(): void {
    for (const { address } of this.#sockets.values()) this.close(address)
  }

  /** Closes the socket. Its queued clients are reset and can reconnect. */
  close(address: BindAddress): void {
    const key = bindKey(address)
    const socket = this.#sockets.get(key)
    this.#sockets.delete(key)
    socket?.standIn?.close()
    socket?.close()
  }

  /**
   * Accepts queued and new clients on the main thread, and passes their descriptors to `onClient`.
   */
  startAccepting(onClient: (client: number) => void): void {
    for (const socket of this.#sockets.values())
      socket.standIn ??= createStandIn(socket.address, onClient)
  }

  /** Leaves new clients in the accept queue for the worker. */
  stopAccepting(): void {
    for (const socket of this.#sockets.values()) {
      socket.standIn?.close()
      socket.standIn = null
    }
  }

  /**
   * A UDP socket is owned only for a sole worker. With several, the others should get a dead one's
   * datagrams.
   */
  #canOwn({ protocol }: BindAddress): boolean {
    // Threads share descriptor numbers, so the worker needs dup(2), which takes a native call.
    return nativeSockets() !== null && (protocol === 'tcp' || !this.#isShared)
  }
}

function bindTcp(address: BindAddress, isShared: boolean): ListenSocket | null {
  try {
    const { host, port } = address
    const socket = new BoundSocket({ host, port, reusePort: isShared })
    const close = (): void => {
      // Stop listening now: a busy worker may close its duplicate of the descriptor much later.
      shutDownListener(socket.fd())
      socket.close()
    }
    return { address: { ...address, boundFd: socket.fd() }, close, standIn: null }
  } catch {
    return null
  }
}

function bindUdp(address: BindAddress): ListenSocket | null {
  const opened = nativeSockets()?.bindUdp(address) ?? null
  if (opened === null || 'code' in opened) return null
  const close = (): void => nativeSockets()?.close(opened.fd)
  return { address: { ...address, boundFd: opened.fd }, close, standIn: null }
}

function createStandIn(address: BindAddress, onClient: (client: number) => void): Server {
  return createRawServer(
    { ...address, reusePort: true },
    {
      onListening: () => {},
      // Clients then stay queued for the worker.
      onListenFailed: () => {},
      onClient: (handle) => {
        const client = detachFd(handle)
        if (client === null) handle.close()
        else onClient(client)
      },
    },
  )
}
