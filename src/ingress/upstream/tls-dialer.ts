import QuickLRU from 'quick-lru'
import type { DialHandler } from '../../io/byte-stream.ts'
import type { Loop } from '../../io/loop.ts'
import type { Endpoint } from '../../routing/route-table.ts'
import { publicCaPem, type TlsInitiator, type TlsProvider } from '../tls/tls-codec.ts'
import { TlsStream } from '../tls/tls-stream.ts'
import { ConnectTimeout, type ConnectTimeoutDeps } from './connect-timeout.ts'
import type { Dialer } from './dialer.ts'
import {
  defaultConnectTimeoutMs,
  type CancelDial,
  type DialRequest,
  type UpstreamTls,
} from './local-dialer.ts'

/** Dependencies of `TlsDialer`. */
export interface TlsDialerDeps extends ConnectTimeoutDeps {
  readonly loop: Loop
  readonly provider: TlsProvider
  /** The reason tells, for example, why the task's certificate was rejected. */
  onHandshakeFailed(serverName: string, reason: string): void
}

/**
 * Adds TLS to the dials that ask for it. The session ends at the task, also through a tunnel. The
 * handshake has a connect timeout of its own.
 */
export class TlsDialer implements Dialer {
  readonly dialFlow: Dialer['dialFlow']
  readonly isReachable: Dialer['isReachable']
  readonly #inner: Dialer
  readonly #deps: TlsDialerDeps
  /** By the trusted certificates. The key is null without verification. */
  readonly #initiators = new QuickLRU<string | null, TlsInitiator>({
    maxSize: 64,
    onEviction: (_, initiator) => initiator.free(),
  })

  constructor(inner: Dialer, deps: TlsDialerDeps) {
    this.#inner = inner
    this.#deps = deps
    this.dialFlow = inner.dialFlow.bind(inner)
    this.isReachable = inner.isReachable.bind(inner)
  }

  dial(endpoint: Endpoint, request: DialRequest, handler: DialHandler): CancelDial {
    const { tls, connectTimeoutMs = defaultConnectTimeoutMs } = request
    if (tls === undefined) return this.#inner.dial(endpoint, request, handler)
    let cancelHandshake: CancelDial | null = null
    const cancelDial = this.#inner.dial(endpoint, request, {
      onFailed: (failure) => handler.onFailed(failure),
      onOpen: (transport) => {
        const stream = new TlsStream(transport, this.#deps.loop, (events) =>
          this.#initiatorOf(tls).connect(tls.serverName, tls.protocols, events),
        )
        const timeout = new ConnectTimeout(handler, this.#deps, connectTimeoutMs)
        cancelHandshake = timeout.attach(() => stream.reset())
        stream.handshake({
          onEstablished: () => timeout.onOpen(stream),
          onHandshakeFailed: (reason) => {
            this.#deps.onHandshakeFailed(tls.serverName, reason)
            timeout.onFailed({ kind: 'failed', cause: 'failed' })
          },
        })
      },
    })
    return () => (cancelHandshake ?? cancelDial)()
  }

  /** Frees the TLS contexts. */
  stop(): void {
    for (const initiator of this.#initiators.values()) initiator.free()
    this.#initiators.clear()
  }

  #initiatorOf({ verification }: UpstreamTls): TlsInitiator {
    const caPem = verification === undefined ? null : (verification.caPem ?? publicCaPem())
    const known = this.#initiators.get(caPem)
    if (known !== undefined) return known
    const initiator = this.#deps.provider.createInitiator(caPem)
    this.#initiators.set(caPem, initiator)
    return initiator
  }
}
