import type { ListenerConfig } from '../../routing/route-table.ts'
import type { Address } from '../../io/loop.ts'
import type { DownstreamSocket } from '../../io/socket-stream.ts'
import { IndexedSet } from '../../io/indexed-set.ts'
import type { TrustedProxies } from '../listener/trusted-proxies.ts'
import { ClientConnection } from './h1/client-connection.ts'
import { HttpPort, type HttpDeps } from './http-port.ts'
import { ascii } from './char-classes.ts'
import type { Hop } from './h1/request-encoder.ts'

/** Time-outs are as exact as this: one look at all connections instead of a timer for each. */
const sweepMs = 100

export interface Guest {
  readonly client: DownstreamSocket
  readonly listener: ListenerConfig
  readonly trust: TrustedProxies
}

/** One published port that speaks HTTP/1.1, and everyone who came in through it. */
export class HttpConnectionManager {
  readonly #port: HttpPort
  readonly #connections = new IndexedSet<ClientConnection>()
  #endSweep: (() => void) | null = null

  constructor(port: number, deps: HttpDeps) {
    this.#port = new HttpPort(port, deps)
  }

  get openConnections(): number {
    return this.#connections.size
  }

  /** What has happened here, and at each task. */
  get port(): HttpPort {
    return this.#port
  }

  begin({ client, listener, trust }: Guest, onFinished: () => void): void {
    const hop = hopOf(client, trust, this.#port.via(listener.serviceId))
    const connection = new ClientConnection({ client, listener, hop }, this.#port, (finished) => {
      this.#connections.delete(finished)
      onFinished()
    })
    this.#connections.add(connection)
    this.#endSweep ??= this.#port.deps.clock.every(sweepMs, () => this.#sweep())
    connection.start()
  }

  /** The table has changed, or a task drains. */
  routesChanged(): void {
    this.#port.closeStray()
  }

  /** The ingress ends: every answer says so, and whoever is idle is let go. */
  finish(): void {
    this.#port.isEnding = true
    for (const connection of this.#connections) connection.finish()
    this.#port.closeStray()
  }

  /** Resets everybody. */
  stop(): void {
    this.#endSweep?.()
    this.#endSweep = null
    for (const connection of this.#connections) connection.reset()
    this.#port.resetAll()
  }

  #sweep(): void {
    const nowMs = this.#port.nowMs()
    for (const connection of this.#connections) {
      if (nowMs >= connection.deadlineMs) connection.expire()
    }
    const isIdle = this.#port.sweep(nowMs)
    if (!isIdle || this.#connections.size > 0) return
    this.#endSweep?.()
    this.#endSweep = null
  }
}

function hopOf(client: DownstreamSocket, trust: TrustedProxies, via: Uint8Array): Hop {
  const { host } = client.remoteAddress
  const node = host.includes(':') ? `"[${host}]"` : host
  return {
    client: ascii(host),
    forwardedFor: ascii(`for=${node}`),
    ownHost: ascii(authorityOf(client.localAddress)),
    host,
    trust,
    isTrusted: trust.has(host),
    via,
  }
}

function authorityOf({ host, port }: Address): string {
  return host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
}
