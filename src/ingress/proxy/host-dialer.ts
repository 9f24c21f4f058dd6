import type { ByteStream, DialHandler } from '#platform/io/byte-stream.ts'
import type { Loop } from '#platform/io/loop.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import type { Dialer } from '../upstream/dialer.ts'
import type { CancelDial, DialRequest } from '../upstream/local-dialer.ts'
import type { Upstream } from '../upstream/route-index.ts'
import type { ConnectionOwner, UpstreamCodec, UpstreamStream } from '../http/message/streams.ts'

/** One request's need for a new connection. */
export interface HttpDial extends DialHandler<UpstreamStream> {
  readonly endpoint: Endpoint
  readonly request: DialRequest
  /** Decides the HTTP version. With `http`, HTTP/2 is neither used nor offered. */
  readonly scheme: Upstream['scheme']
  /** The request accepts a connection that was dialled for others too. */
  readonly mayShare: boolean
}

export interface HostDialerContext {
  readonly deps: { readonly loop: Loop; readonly dialer: Pick<Dialer, 'dial'> }
  readonly upstreamCodec: UpstreamCodec
}

/** A dial in progress, and the requests that wait for it. */
interface DialGroup {
  readonly waiters: Set<Waiter>
  cancel: CancelDial | null
}

interface Waiter {
  readonly dial: HttpDial
  group: DialGroup | null
}

/** Offered by ALPN to a task that speaks HTTPS. */
const protocols = ['h2', 'http/1.1']

/**
 * Opens the connections to one task, and chooses their HTTP version. Requests that may get HTTP/2
 * wait for the same dial, so that a burst does not open a connection for each of them.
 */
export class HostDialer {
  readonly #pool: ConnectionOwner
  /** The dial that further requests join. */
  #shared: DialGroup | null = null
  /** The task has chosen HTTP/1.1 in the last handshake, so waiting would gain nothing. */
  #isHttp1Only = false

  constructor(pool: ConnectionOwner) {
    this.#pool = pool
  }

  /**
   * Starts a dial for a request, or joins a dial in progress. The handler may be called before this
   * returns.
   */
  dial(dial: HttpDial, context: HostDialerContext): CancelDial {
    const waiter: Waiter = { dial, group: null }
    this.#start(waiter, context)
    return () => {
      const { group } = waiter
      if (group?.waiters.delete(waiter) !== true || group.waiters.size > 0) return
      this.#closeGroup(group)
      group.cancel?.()
    }
  }

  #start(waiter: Waiter, context: HostDialerContext): void {
    const { endpoint, request, scheme, mayShare } = waiter.dial
    const mayGetHttp2 = scheme === 'h2c' || (scheme === 'https' && !this.#isHttp1Only)
    const isShared = mayShare && mayGetHttp2
    const group = (isShared ? this.#shared : null) ?? { waiters: new Set(), cancel: null }
    waiter.group = group
    if (group.waiters.add(waiter).size > 1) return
    if (isShared) this.#shared = group
    const tls = scheme === 'https' && request.tls && { ...request.tls, protocols }
    let isPending = true
    const cancel = context.deps.dialer.dial(endpoint, tls ? { ...request, tls } : request, {
      onOpen: (connection) => {
        isPending = false
        const isHttp2 = scheme === 'h2c' || connection.alpnProtocol === 'h2'
        if (scheme === 'https') this.#isHttp1Only = !isHttp2
        this.#onOpen(group, connection, isHttp2, context)
      },
      onFailed: (failure) => {
        isPending = false
        for (const { dial } of this.#take(group)) dial.onFailed(failure)
      },
    })
    if (isPending) group.cancel = cancel
  }

  /**
   * Hands a new connection to the requests that wait for it. The first request gets the connection.
   * The others get a stream of it, or dial again.
   */
  #onOpen(
    group: DialGroup,
    connection: ByteStream,
    isHttp2: boolean,
    context: HostDialerContext,
  ): void {
    const { upstreamCodec, deps } = context
    let first: UpstreamStream | null = isHttp2
      ? upstreamCodec.createSharedStream(connection, this.#pool)
      : upstreamCodec.createStream(connection, deps.loop, this.#pool)
    for (const waiter of this.#take(group)) {
      const stream = first ?? this.#pool.acquireShared()
      first = null
      if (stream === null) this.#start(waiter, context)
      else waiter.dial.onOpen(stream)
    }
  }

  /** Ends a group, and yields its waiters. One that is cancelled meanwhile is left out. */
  *#take(group: DialGroup): Generator<Waiter> {
    this.#closeGroup(group)
    group.cancel = null
    for (const waiter of group.waiters) {
      group.waiters.delete(waiter)
      yield waiter
    }
  }

  #closeGroup(group: DialGroup): void {
    if (this.#shared === group) this.#shared = null
  }
}
