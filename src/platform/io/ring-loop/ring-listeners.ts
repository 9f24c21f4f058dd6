import { plainHost } from '#mesh/base/host-port.ts'
import { errorName } from '../../kernel/syscalls.ts'
import type { Completion, OpTarget } from '../../kernel/io-engine.ts'
import type { ConnectionBalancer } from '../connection-balancer.ts'
import {
  acceptBacklog,
  type AcceptTarget,
  type Address,
  type ListenerHandler,
  type ListenerId,
  type ListenSpec,
} from '../loop.ts'
import { exhaustionByErrno } from '../resource-exhaustion.ts'
import type { RingContext } from './ring-context.ts'

/** The delay before accepting again after a failure such as EMFILE. */
const acceptRetryMs = 50
const maxFinalAccepts = 64

export interface RingListenersDeps extends RingContext {
  /**
   * Spreads accepted connections over the threads. Null if this thread does not balance connections
   * with others.
   */
  readonly balancer: ConnectionBalancer | null
  readonly closeFd: (fd: number) => void
  /** Takes an accepted socket. Returns false if the connection table is full. */
  readonly onClient: (fd: number, target: AcceptTarget) => boolean
}

interface Listener extends AcceptTarget {
  readonly fd: number
  readonly id: ListenerId
  /** The bound address, as a key of `#byAddress`. */
  readonly address: string
  /** `fd` duplicates a socket that its owner keeps listening on, so it must not be shut down. */
  readonly isDuplicate: boolean
  /**
   * The state of the listener's accept operation. `stopping`: the accept is being cancelled.
   * `stopped`: `fd` is closed.
   */
  state: 'idle' | 'accepting' | 'stopping' | 'stopped'
}

/** The listening sockets of a `RingLoop`. Listener ids are never reused. */
export class RingListeners {
  readonly #deps: RingListenersDeps
  readonly #listeners = new Map<ListenerId, Listener>()
  readonly #byAddress = new Map<string, Listener>()
  /** The number of listeners on each port, across all addresses. */
  readonly #countByPort = new Map<number, number>()
  #nextId = 1

  constructor(deps: RingListenersDeps) {
    this.#deps = deps
  }

  open(spec: ListenSpec, handler: ListenerHandler): ListenerId {
    const { sockets, scheduler } = this.#deps
    const id = this.#nextId++ as ListenerId
    const opened = sockets.listen(spec, acceptBacklog)
    if ('code' in opened) {
      scheduler.nextIteration(() => handler.onListenFailed(opened.code))
      return id
    }

    const { fd } = opened
    const at = sockets.localAddress(fd) ?? { host: spec.host, port: spec.port }
    const address = addressKey(at.host, at.port)
    const isDuplicate = spec.boundFd !== undefined
    const { port } = at
    const listener: Listener = { fd, id, port, handler, address, isDuplicate, state: 'idle' }
    this.#listeners.set(id, listener)
    this.#countByPort.set(at.port, (this.#countByPort.get(at.port) ?? 0) + 1)
    this.#byAddress.set(address, listener)

    scheduler.nextIteration(() => {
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
    const { fd, port, address } = listener
    if (this.#byAddress.get(address) === listener) this.#byAddress.delete(address)
    const remaining = (this.#countByPort.get(port) ?? 0) - 1
    if (remaining > 0) this.#countByPort.set(port, remaining)
    else {
      this.#countByPort.delete(port)
      this.#deps.balancer?.close(port)
    }
    if (listener.state === 'stopped') return
    if (listener.isDuplicate) this.#deps.engine.cancelMultishot(opTargetOf(listener), 'accept')
    else this.#deps.sockets.shutdown(fd)
    this.#deps.closeFd(fd)
  }

  stopAccepting(): void {
    const { balancer, engine, scheduler } = this.#deps
    for (const listener of this.#listeners.values()) {
      balancer?.close(listener.port)
      if (listener.state === 'idle') this.#release(listener)
      if (listener.state !== 'accepting') continue
      listener.state = 'stopping'
      engine.cancelMultishot(opTargetOf(listener), 'accept')
    }
    scheduler.requestIteration()
  }

  closeAll(): void {
    for (const id of this.#listeners.keys()) this.close(id)
  }

  onAccepted(id: number, { result, hasMore }: Completion): void {
    const listener = this.#listeners.get(id as ListenerId)
    if (listener === undefined) {
      if (result >= 0) this.#reject(result)
      return
    }
    if (listener.state === 'stopping') {
      if (result >= 0) this.#admit(result, listener)
      if (!hasMore) this.#release(listener)
      return
    }

    if (!hasMore) this.#rearm(listener, result < 0 ? acceptRetryMs : 0)
    if (result < 0) return this.#onAcceptFailed(listener, errorName(-result))

    const { balancer, engine, scheduler } = this.#deps
    const to = balancer?.pickThread(listener.port) ?? null
    if (balancer === null || to === null) return this.#admit(result, listener)
    engine.handOff(result, balancer.reserve(listener.port, to), to)
    scheduler.requestIteration()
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

  /**
   * Accepts the clients that still wait, and closes the listener's descriptor. The kernel wakes
   * only one waiter for a client. If that was the cancelled accept, no other process would notice
   * the client.
   */
  #release(listener: Listener): void {
    const { sockets, engine, closeFd } = this.#deps
    listener.state = 'stopped'
    for (let count = 0; count < maxFinalAccepts; count++) {
      const client = sockets.accept(listener.fd)
      if (client === null) break
      engine.calls.tracker?.trackFd(client)
      this.#admit(client, listener)
    }
    closeFd(listener.fd)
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
    const { balancer, engine, scheduler } = this.#deps
    if (listener.state !== 'idle') return
    listener.state = 'accepting'
    engine.accept(opTargetOf(listener))
    // Open the port only now. A thread without clients attracts all hand-offs.
    balancer?.open(listener.port, engine.fd)
    scheduler.requestIteration()
  }

  #rearm(listener: Listener, delayMs: number): void {
    listener.state = 'idle'
    this.#deps.clock.after(delayMs, () => {
      if (this.#listeners.has(listener.id)) this.#arm(listener)
    })
  }

  #reject(fd: number): void {
    this.#deps.sockets.disconnect(fd)
    this.#deps.closeFd(fd)
  }
}

/**
 * Returns the target of a listener's operations. The CQEs of its accept carry the listener's
 * id in place of a generation.
 */
const opTargetOf = ({ fd, id }: Listener): OpTarget => ({ fd, slot: 0, generation: id })

const addressKey = (host: string, port: number): string => `${plainHost(host)} ${port}`
