import { plainHost } from '../../mesh/base/host-port.ts'
import type { ResourceExhaustion } from './resource-exhaustion.ts'

/**
 * The kernel as the ingress sees it. Relay, HTTP and tunnel are written once over this interface;
 * `NetLoop` implements it over the sockets of Node, `RingLoop` over io_uring. Hence:
 * connections are numbers with a generation in them, so that a late event of a closed connection
 * can never touch its successor; received bytes lie in slabs that belong to the loop, and every
 * slab is given back exactly once, by `send` or by `release`. No method calls a handler before it
 * has returned: events come from turns of the loop.
 */
export interface Loop {
  listen(spec: ListenSpec, acceptor: Acceptor): Listening
  /** Closes the listener only; its connections live on. */
  unlisten(listening: Listening): void
  /** A client who was accepted elsewhere, by descriptor; reset where nobody listens for it. */
  adopt(client: number): void
  /** The connection starts paused; exactly one of `onConnected` and `onClosed` comes first. */
  connect(to: Address, handler: ConnectionHandler, timeoutMs: number): Conn
  /** What a slab holds. Valid until the slab is given back. */
  memory(slab: Slab): Uint8Array
  release(slab: Slab): void
  /**
   * Makes a slab of bytes that did not come from this loop; they must not change afterwards. The
   * owner hears when they are needed no more: released, or taken by the kernel.
   */
  slabOf(bytes: Uint8Array, owner?: SlabOwner): Slab
  /**
   * A slab with room for so many bytes behind `headroom`, to be filled at once: the loop sends it as
   * it lies. It is not cleared. The owner hears of that many bytes, as for `slabOf`.
   */
  allocate(length: number, owner?: SlabOwner): Slab
  /**
   * Takes the slab over and sends a part of it. False when so much waits that the source should
   * pause until `onDrained`; whoever goes on regardless has the connection reset (`overflow`).
   */
  send(conn: Conn, slab: Slab, offset: number, length: number): boolean
  /**
   * Where a loop can: what one connection receives from here on goes to the other one, to which
   * nobody else sends, by itself; `onReceive` is called again once it is no long stream any more.
   */
  pass?(from: Conn, to: Conn, onPassed: (bytes: number) => void): void
  /** Nothing more is received, but the first of the `LastWords` of a peer that is gone. */
  pause(conn: Conn): void
  resume(conn: Conn): void
  /** Half-close: FIN once everything queued has left; receiving goes on. */
  shutdown(conn: Conn): void
  /** RST at once; no event of this connection follows. */
  reset(conn: Conn): void
  /**
   * RST once the peer has got all that was sent, or takes nothing any more; no event follows. What
   * still comes is ignored.
   */
  resetOnceSent(conn: Conn): void
  /** Sends what is queued, then FIN, and ignores what still comes; no event follows. */
  close(conn: Conn): void
  /**
   * Grows with every byte that the peer takes of what was sent: who reads slowly is told from who
   * does not read at all, long before there is room again. Asks the kernel.
   */
  takenBytes(conn: Conn): number
  /** Somebody has yet to get what was sent to it, and would not if this thread ended. Asks all. */
  hasUnsent(): boolean
  remoteAddress(conn: Conn): Address
  localAddress(conn: Conn): Address
  /** Runs once, when every event of this turn has been delivered: the place to flush. */
  atTurnEnd(action: () => void): void
  /**
   * A handler has left something for Node's own loop to do, which a ring lets run only now and then:
   * it runs after this turn.
   */
  yieldToNode(): void
  /** Resets every connection and closes every listener. */
  stop(): void
}

export type Conn = number & { readonly __brand: 'Conn' }
export type Slab = number & { readonly __brand: 'Slab' }
export type Listening = number & { readonly __brand: 'Listening' }

export interface SlabOwner {
  /** It goes on only then: it hears at once, not with whatever comes next. */
  readonly isWaiting?: boolean
  /** May be called by `send` or `release`, before they return. */
  onFreed(bytes: number): void
}

export interface Address {
  readonly host: string
  readonly port: number
}

export interface ListenSpec extends Address {
  /** Several listeners, in several threads, share the port; the kernel spreads connections. */
  readonly shared: boolean
  /** With host `::`: leave IPv4 to another listener; absent, clients of both come in here. */
  readonly isV6Only?: boolean
  /** The descriptor of a socket that is bound there, whose owner keeps it: this is one more user. */
  readonly held?: number
}

export interface Acceptor {
  onListening(at: Address): void
  onListenFailed(code: string): void
  /** The connection starts paused. Null refuses it with a reset. */
  onAccept(conn: Conn): ConnectionHandler | null
  /** Clients are there, and nothing to accept them with. On a ring they wait, else they are reset. */
  onShortage?(of: ResourceExhaustion): void
}

/** Why a connection is gone. `ended` is the orderly end: both sides have said all they had to say. */
export type CloseCause =
  | 'ended'
  | 'reset'
  | 'refused'
  | 'timed-out'
  | 'unreachable'
  | 'overflow'
  | 'failed'
  | ResourceExhaustion

export interface ConnectionHandler {
  onConnected(conn: Conn): void
  /** The receiver owns the slab from here on, all of it, and may write into it. */
  onReceive(conn: Conn, slab: Slab, offset: number, length: number): void
  /** The peer has half-closed. */
  onEnd(conn: Conn): void
  /** Follows a `send` that answered false, once there is room again. */
  onDrained(conn: Conn): void
  /** The last event; the number is dead. All that the peer said before it was told before. */
  onClosed(conn: Conn, cause: CloseCause): void
}

/** `host:port`, with brackets around IPv6; null when it is none. */
export function parseAddress(text: string): Address | null {
  const [, bracketed, plain, digits] = /^(?:\[([^\]]+)\]|([^:]+)):(\d{1,5})$/.exec(text) ?? []
  const host = bracketed ?? plain
  const port = Number(digits)
  return host !== undefined && port >= 1 && port <= 65_535 ? { host, port } : null
}

export function plainAddress(address: Address | null): Address {
  return { host: plainHost(address?.host), port: address?.port ?? 0 }
}
