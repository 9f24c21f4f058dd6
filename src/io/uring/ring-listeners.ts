import type { Clock } from '../../../mesh/base/clock.ts'
import { plainHost } from '../../../mesh/base/host-port.ts'
import type { Sockets } from '../../kernel/sockets.ts'
import { errorName } from '../../kernel/syscalls.ts'
import type { Completion } from '../../kernel/uring/ring.ts'
import type { ConnectionBalancer } from '../connection-balancer.ts'
import {
  acceptBacklog,
  type AcceptTarget,
  type Address,
  type ListenerHandler,
  type ListenerId,
  type ListenSpec,
} from '../loop.ts'
import { PortRefcount } from '../port-refcount.ts'
import { exhaustionByErrno } from '../resource-exhaustion.ts'

/** The delay before accepting again after a failure such as EMFILE. */
const acceptRetryMs = 50

/** What `RingListeners` needs from its loop. */
export interface RingListenersDeps {
  readonly clock: Clock
  readonly sockets: Sockets
  readonly nextIteration: (action: () => void) => void
  /** Starts a multishot accept whose CQEs carry `tag`, and opens the port for hand-offs. */
  readonly arm: (fd: number, tag: number, port: number) => void
  readonly disarm: (fd: number, tag: number) => void
  readonly closeFd: (fd: number) => void
  /** Null if this thread does not balance connections with others. */
  readonly balancer: ConnectionBalancer | null
  /** Passes a socket to another thread's ring. */
  readonly handOff: (fd: number, ring: number) => void
  /** Returns false if the connection table is full. */
  readonly onClient: (fd: number, target: AcceptTarget) => boolean
}

interface Listener extends AcceptTarget {
  readonly fd: number
  readonly id: ListenerId
  /** The bound address, as a key of `#byAddress`. */
  readonly address: string
  /** `fd` duplicates a socket that its owner keeps listening on, so it must not be shut down. */
  readonly isDuplicate: boolean
}

/** The listening sockets of a `RingLoop`. Listener ids are never reused. */
export class RingListeners {
  readonly #deps: RingListenersDeps
  readonly #listeners = new Map<ListenerId, Listener>()
  readonly #byAddress = new Map<string, Listener>()
  readonly #ports = new PortRefcount()
  #nextId = 1

  constructor(deps: RingListenersDeps) {
    this.#deps = deps
  }

  open(spec: ListenSpec, handler: ListenerHandler): ListenerId {
    const { sockets, nextIteration } = this.#deps
    const id = this.#nextId++ as ListenerId
    const { host, port, reusePort, isV6Only = false, boundFd } = spec
    const options = { host, port, reusePort, isV6Only, boundFd, backlog: acceptBacklog }
    const opened = sockets.listen(options)
    if ('code' in opened) {
      nextIteration(() => handler.onListenFailed(opened.code))
      return id
    }
    const at = sockets.localAddress(opened.fd) ?? { host, port }
    const address = addressKey(at.host, at.port)
    const isDuplicate = boundFd !== undefined
    const listener = { fd: opened.fd, port: at.port, id, handler, address, isDuplicate }
    this.#listeners.set(id, listener)
    this.#ports.enter(at.port)
    this.#byAddress.set(address, listener)
    nextIteration(() => {
      if (!this.#listeners.has(id)) return
      this.#arm(listener)
      handler.onListening(at)
    })
    return id
  }

  close(id: ListenerId): void {
    const listener = this.#listeners.get(id)
    if (listener === undefined) return
    this.#listeners.delete(id)
    if (this.#byAddress.get(listener.address) === listener) {
      this.#byAddress.delete(listener.address)
    }
    if (this.#ports.leave(listener.port)) this.#deps.balancer?.close(listener.port)
    if (listener.isDuplicate) this.#deps.disarm(listener.fd, listener.id)
    else this.#deps.sockets.shutdown(listener.fd)
    this.#deps.closeFd(listener.fd)
  }

  closeAll(): void {
    for (const id of this.#listeners.keys()) this.close(id)
  }

  onAccepted(tag: number, { result, hasMore }: Completion): void {
    const listener = this.#listeners.get(tag as ListenerId)
    if (listener === undefined) {
      if (result >= 0) this.#reject(result)
      return
    }
    if (!hasMore) this.#rearm(listener, result < 0 ? acceptRetryMs : 0)
    if (result < 0) return this.#onAcceptFailed(listener, errorName(-result))
    const { balancer, handOff } = this.#deps
    const to = balancer?.pickThread(listener.port) ?? null
    if (balancer === null || to === null) this.#admit(result, listener)
    else handOff(result, balancer.reserve(listener.port, to))
  }

  /**
   * Takes a socket that was accepted elsewhere. `isCounted`: the balancer reserved it for this
   * thread.
   */
  adopt(fd: number, isCounted: boolean): void {
    const at = this.#deps.sockets.localAddress(fd)
    if (isCounted && at !== null) this.#deps.balancer?.releaseReservation(at.port)
    const listener = at === null ? undefined : this.#listenerAt(at)
    if (listener === undefined) this.#reject(fd)
    else this.#admit(fd, listener)
  }

  #onAcceptFailed({ handler }: Listener, code: string): void {
    const resource = exhaustionByErrno[code]
    if (resource !== undefined) handler.onExhausted?.(resource)
  }

  #admit(fd: number, listener: Listener): void {
    if (!this.#deps.onClient(fd, listener)) this.#reject(fd)
  }

  #listenerAt({ host, port }: Address): Listener | undefined {
    const wildcard = host.includes(':') ? '::' : '0.0.0.0'
    return (
      this.#byAddress.get(addressKey(host, port)) ??
      this.#byAddress.get(addressKey(wildcard, port)) ??
      this.#byAddress.get(addressKey('::', port))
    )
  }

  #arm(listener: Listener): void {
    this.#deps.arm(listener.fd, listener.id, listener.port)
  }

  #rearm(listener: Listener, delayMs: number): void {
    this.#deps.clock.after(delayMs, () => {
      if (this.#listeners.has(listener.id)) this.#arm(listener)
    })
  }

  #reject(fd: number): void {
    this.#deps.sockets.disconnect(fd)
    this.#deps.closeFd(fd)
  }
}

const addressKey = (host: string, port: number): string => `${plainHost(host)} ${port}`
