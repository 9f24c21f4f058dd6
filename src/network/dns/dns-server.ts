import { createSocket, type Socket as UdpSocket } from 'node:dgram'
import { once } from 'node:events'
import { createServer, type Socket } from 'node:net'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { sleep } from '../../../mesh/base/clock.ts'
import type { NetworkTable } from '../../routing/network-table.ts'
import type { DnsCounts } from '../../wire/ingress-counts.ts'
import { frameMessage, readMessages } from './dns-message.ts'
import { ClientLimiter, DnsResolver, type DnsResolverDeps } from './dns-resolver.ts'

/** Settings and dependencies of a `DnsServer`. */
export interface DnsServerOptions extends DnsResolverDeps {
  /** The UDP and TCP port on each gateway address. */
  readonly port: number
}

/** A TCP connection is closed if it takes this long to send a query and read the response. */
export const tcpTimeoutMs = 10_000
/** The limit of TCP connections from one container. */
export const maxConnectionsPerClient = 64
const maxConnections = 1024
/** Responses are dropped while this many wait for the socket. */
const maxQueuedDatagrams = 1024
/** A new bridge's first container starts about 200 ms after it, and may send a query at once. */
const fastRetry = { delayMs: 20, attempts: 500 }
const slowRetryMs = 200

/**
 * Serves DNS over UDP and TCP on the gateway address of each network.
 *
 * A socket stays bound when its address is removed, and receives again when the address returns, so
 * a recreated bridge needs no new socket. SO_REUSEPORT lets a new ingress process bind while its
 * predecessor still drains.
 */
export class DnsServer implements Disposable {
  readonly #options: DnsServerOptions
  readonly #resolver: DnsResolver
  /** By gateway address. Aborting one closes its sockets. */
  readonly #gateways = new Map<string, AbortController>()
  readonly #connections = new ClientLimiter(maxConnectionsPerClient, maxConnections)

  constructor(options: DnsServerOptions) {
    this.#options = options
    this.#resolver = new DnsResolver(options)
  }

  get counts(): DnsCounts {
    return this.#resolver.counts
  }

  /** Replaces the zone, and opens and closes sockets. A gateway need not exist yet. */
  setNetworks(table: NetworkTable): void {
    this.#resolver.setNetworks(table)
    this.#setGateways(new Set(table.networks.map(({ gateway }) => gateway)))
  }

  [Symbol.dispose](): void {
    this.#setGateways(new Set())
  }

  #setGateways(addresses: ReadonlySet<string>): void {
    for (const [address, closed] of this.#gateways) {
      if (addresses.has(address)) continue
      closed.abort()
      this.#gateways.delete(address)
    }
    for (const address of addresses) {
      if (this.#gateways.has(address)) continue
      const closed = new AbortController()
      this.#gateways.set(address, closed)
      void this.#listen(address, closed.signal)
    }
  }

  /** Binds both sockets, and tries again until that succeeds or `signal` aborts. */
  async #listen(address: string, signal: AbortSignal): Promise<void> {
    const { clock, log, port } = this.#options
    let lastCode: string | undefined
    for (let attempt = 0; !signal.aborted; attempt++) {
      using sockets = new DisposableStack()
      try {
        await this.#bind(address, sockets)
        if (!signal.aborted) await once(signal, 'abort')
      } catch (error) {
        const { code } = error as NodeJS.ErrnoException
        if (code !== lastCode && code !== 'EADDRNOTAVAIL') {
          const message = 'cannot open the DNS port, so containers resolve no names'
          log.error({ address, port, code }, `${message} (try: ss -lntup 'sport = ${port}')`)
        }
        lastCode = code
        sockets.dispose()
        await sleep(clock, attempt < fastRetry.attempts ? fastRetry.delayMs : slowRetryMs, signal)
      }
    }
  }

  /** @throws The error of bind(2) or listen(2). */
  async #bind(address: string, sockets: DisposableStack): Promise<void> {
    const { port, log } = this.#options
    const udp = sockets.adopt(createSocket({ type: 'udp4', reusePort: true }), (it) => it.close())
    udp.on('message', (message, from) => {
      const source = { address: from.address, transport: 'udp' } as const
      void this.#resolver.respond(message, source).then((response) => {
        if (response !== null && !sockets.disposed) sendDatagram(udp, response, from)
      })
    })
    await once(udp.bind(port, address), 'listening')
    udp.on('error', (error) => log.debug({ error: error.message }, 'DNS socket error'))
    const tcp = createServer({ noDelay: true, allowHalfOpen: true }, (it) => void this.#serve(it))
    sockets.defer(() => void tcp.close())
    await once(tcp.listen({ port, host: address, reusePort: true }), 'listening')
    tcp.on('error', (error) => log.debug({ error: error.message }, 'DNS socket error'))
  }

  /** Responds to the queries of one connection, in order (RFC 7766). */
  async #serve(socket: Socket): Promise<void> {
    const { remoteAddress: address = '' } = socket
    socket.on('error', () => {})
    if (!this.#resolver.isClient(address) || !this.#connections.acquire(address)) {
      return void socket.destroy()
    }
    const startTimeout = () => this.#options.clock.after(tcpTimeoutMs, () => socket.destroy())
    let cancelTimeout = startTimeout()
    try {
      for await (const message of readMessages(socket)) {
        const response = await this.#resolver.respond(message, { address, transport: 'tcp' })
        if (response === null || socket.destroyed) break
        await new Promise((resolve) => socket.write(frameMessage(response), resolve))
        cancelTimeout()
        cancelTimeout = startTimeout()
        // Pipelined queries must not keep the thread from its other sockets.
        await nextIteration()
      }
    } catch {
      // The client reset the connection, or it timed out.
    }
    cancelTimeout()
    socket.destroy()
    this.#connections.release(address)
  }
}

function sendDatagram(
  socket: UdpSocket,
  datagram: Buffer,
  { address, port }: { address: string; port: number },
): void {
  // Node throws for port 0, which only a forged datagram has as its source.
  if (port === 0 || socket.getSendQueueCount() >= maxQueuedDatagrams) return
  socket.send(datagram, port, address, () => {})
}
