import type { Clock } from '../../../mesh/base/clock.ts'
import { plainHost } from '../../../mesh/base/host-port.ts'
import type { Sockets } from '../../kernel/sockets.ts'
import { errorName } from '../../kernel/syscalls.ts'
import type { Completion } from '../../kernel/uring/ring.ts'
import type { AcceptTarget } from '../accept-target.ts'
import type { ConnectionBalancer } from '../connection-balancer.ts'
import { acceptBacklog } from '../limits.ts'
import type { ListenerHandler, Address, ListenerId, ListenSpec } from '../loop.ts'
import { PortRefcount } from '../port-refcount.ts'
import { exhaustionByErrno } from '../resource-exhaustion.ts'

/** After the kernel had no descriptor for a client. */
const acceptAgainMs = 50

export interface RingListenersDeps {
  readonly clock: Clock
  readonly sockets: Sockets
  /** At the next turn. */
  readonly soon: (action: () => void) => void
  /** Accepts from now on, and says so under this tag; others may send clients of the port. */
  readonly arm: (fd: number, tag: number, port: number) => void
  readonly disarm: (fd: number, tag: number) => void
  readonly giveUp: (fd: number) => void
  /** Null: this thread is alone. */
  readonly shares: ConnectionBalancer | null
  /** To another thread's ring. */
  readonly handOver: (fd: number, ring: number) => void
  /** False: there is no room for one more. */
  readonly onClient: (fd: number, through: AcceptTarget) => boolean
}

interface Listener extends AcceptTarget {
  readonly fd: number
  readonly listening: ListenerId
  /** Where it listens, as the kernel says. */
  readonly address: string
  /** It goes on listening for its owner. */
  readonly isHeld: boolean
}

/** Whom the ring accepts for. Their numbers are never used again. */
export class RingListeners {
  readonly #deps: RingListenersDeps
  readonly #listeners = new Map<ListenerId, Listener>()
  readonly #byAddress = new Map<string, Listener>()
  readonly #ports = new PortRefcount()
  #next = 1

  constructor(deps: RingListenersDeps) {
    this.#deps = deps
  }

  open(spec: ListenSpec, acceptor: ListenerHandler): ListenerId {
    const { sockets, soon } = this.#deps
    const listening = this.#next++ as ListenerId
    const { host, port, reusePort, isV6Only = false, boundFd } = spec
    const options = { host, port, reusePort, isV6Only, boundFd, backlog: acceptBacklog }
    const opened = sockets.listen(options)
    if ('code' in opened) {
      soon(() => acceptor.onListenFailed(opened.code))
      return listening
    }
    const at = sockets.localAddress(opened.fd) ?? { host, port }
    const address = addressKey(at.host, at.port)
    const isHeld = boundFd !== undefined
    const listener = { fd: opened.fd, port: at.port, listening, acceptor, address, isHeld }
    this.#listeners.set(listening, listener)
    this.#ports.enter(at.port)
    this.#byAddress.set(address, listener)
    soon(() => {
      if (!this.#listeners.has(listening)) return
      this.#accept(listener)
      acceptor.onListening(at)
    })
    return listening
  }

  close(listening: ListenerId): void {
    const listener = this.#listeners.get(listening)
    if (listener === undefined) return
    this.#listeners.delete(listening)
    if (this.#byAddress.get(listener.address) === listener) {
      this.#byAddress.delete(listener.address)
    }
    if (this.#ports.leave(listener.port)) this.#deps.shares?.close(listener.port)
    if (listener.isHeld) this.#deps.disarm(listener.fd, listener.listening)
    else this.#deps.sockets.shutdown(listener.fd)
    this.#deps.giveUp(listener.fd)
  }

  closeAll(): void {
    for (const listening of this.#listeners.keys()) this.close(listening)
  }

  accepted(tag: number, { result: value, hasMore }: Completion): void {
    const listener = this.#listeners.get(tag as ListenerId)
    if (listener === undefined) {
      if (value >= 0) this.#refuse(value)
      return
    }
    if (!hasMore) this.#acceptAgain(listener, value < 0 ? acceptAgainMs : 0)
    if (value < 0) return this.#failed(listener, errorName(-value))
    const { shares, handOver } = this.#deps
    const to = shares?.fewest(listener.port) ?? null
    if (shares === null || to === null) this.#take(value, listener)
    else handOver(value, shares.expect(listener.port, to))
  }

  /** A client whom another thread accepted, or one that nobody else could take. */
  visited(fd: number, isExpected: boolean): void {
    const at = this.#deps.sockets.localAddress(fd)
    if (isExpected && at !== null) this.#deps.shares?.received(at.port)
    const listener = at === null ? undefined : this.#listenerAt(at)
    if (listener === undefined) this.#refuse(fd)
    else this.#take(fd, listener)
  }

  #failed({ acceptor }: Listener, code: string): void {
    const shortage = exhaustionByErrno[code]
    if (shortage !== undefined) acceptor.onExhausted?.(shortage)
  }

  #take(fd: number, listener: Listener): void {
    if (!this.#deps.onClient(fd, listener)) this.#refuse(fd)
  }

  #listenerAt({ host, port }: Address): Listener | undefined {
    const any = host.includes(':') ? '::' : '0.0.0.0'
    return (
      this.#byAddress.get(addressKey(host, port)) ??
      this.#byAddress.get(addressKey(any, port)) ??
      this.#byAddress.get(addressKey('::', port))
    )
  }

  #accept(listener: Listener): void {
    this.#deps.arm(listener.fd, listener.listening, listener.port)
  }

  #acceptAgain(listener: Listener, delayMs: number): void {
    this.#deps.clock.after(delayMs, () => {
      if (this.#listeners.has(listener.listening)) this.#accept(listener)
    })
  }

  #refuse(fd: number): void {
    this.#deps.sockets.disconnect(fd)
    this.#deps.giveUp(fd)
  }
}

const addressKey = (host: string, port: number): string => `${plainHost(host)} ${port}`
