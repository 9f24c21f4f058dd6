import QuickLRU from 'quick-lru'
import type { DialHandler } from '#platform/io/byte-stream.ts'
import type { Loop } from '#platform/io/loop.ts'
import type { Endpoint } from '#wire/tables/route-table.ts'
import { publicCaPem, type TlsInitiator, type TlsProvider } from '../tls/tls-codec.ts'
import { TlsStream } from '../tls/tls-stream.ts'
import type { ConnectTimeoutDeps } from './connect-timeout.ts'
import type { Dialer } from './dialer.ts'
import { dialWithHandshake, type UpstreamHandshake } from './handshake-dial.ts'
import type { CancelDial, DialRequest, UpstreamTls } from './local-dialer.ts'

export interface TlsDialerDeps extends ConnectTimeoutDeps {
  readonly loop: Loop
  readonly provider: TlsProvider
  /**
   * Called when the TLS handshake with a task fails. The reason tells, for example, why the task's
   * certificate was rejected.
   */
  onHandshakeFailed(serverName: string, reason: string): void
}

/** Adds TLS to the dials that ask for it. The session ends at the task, also through a tunnel. */
export class TlsDialer implements Dialer {
  readonly dialFlow: Dialer['dialFlow']
  readonly isReachable: Dialer['isReachable']
  readonly #inner: Dialer
  readonly #deps: TlsDialerDeps
  /**
   * The TLS client contexts, by the PEM of their trusted certificates. The key is null without
   * verification.
   */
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
    const { tls } = request
    if (tls === undefined) return this.#inner.dial(endpoint, request, handler)
    const dial = (opened: DialHandler): CancelDial => this.#inner.dial(endpoint, request, opened)
    return dialWithHandshake(
      { request, dial, handshake: this.#handshake(tls) },
      handler,
      this.#deps,
    )
  }

  /** Frees the TLS contexts. */
  stop(): void {
    for (const initiator of this.#initiators.values()) initiator.free()
    this.#initiators.clear()
  }

  #handshake(tls: UpstreamTls): UpstreamHandshake {
    return (transport, result) => {
      const stream = new TlsStream(transport, this.#deps.loop, (events) =>
        this.#initiatorOf(tls).connect(tls.serverName, tls.protocols, events),
      )
      stream.handshake({
        onEstablished: () => result.onOpen(stream),
        onHandshakeFailed: (reason) => {
          this.#deps.onHandshakeFailed(tls.serverName, reason)
          // After a semicolon, Node advises a flag of its own.
          const detail = `TLS: ${reason.split(';')[0]}`
          result.onFailed({ kind: 'failed', cause: 'failed', detail })
        },
      })
      return () => stream.reset()
    }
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
