import { createSocket } from 'node:dgram'
import { isIP, isIPv6 } from 'node:net'
import { afterRunning, type Clock } from '#mesh/base/clock.ts'
import { inNetworkNamespace } from '#platform/kernel/network-namespace.ts'
import type { ResolverQuery } from '#wire/ingress-message.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'

/** Longest wait for a resolver's response. The ingress waits just as long. */
const timeoutMs = 4000
const maxInFlight = 512

/**
 * Sends DNS queries to the engine's resolver in a stand-alone container, on behalf of the ingress,
 * which may not enter a network namespace. It reaches only the servers that the network table lists
 * for that container, and parses nothing.
 */
export class ContainerResolvers {
  readonly #clock: Clock
  readonly #table: () => NetworkTable | null
  readonly #port: number
  /** The resolvers that each table allows to be queried, as `PID SERVER`. */
  readonly #allowed = new WeakMap<NetworkTable, ReadonlySet<string>>()
  #inFlight = 0

  constructor(clock: Clock, table: () => NetworkTable | null, port = 53) {
    this.#port = port
    this.#clock = clock
    this.#table = table
  }

  /**
   * Sends a query from the container's network namespace. Resolves with the response in Base64, or
   * with null if there is none. It never rejects.
   */
  async query({ pid, host, message }: ResolverQuery): Promise<string | null> {
    const table = this.#table()
    const allowed = table && this.#allowed.getOrInsertComputed(table, () => resolversOf(table))
    if (allowed?.has(`${pid} ${host}`) !== true || this.#inFlight === maxInFlight) return null
    const { promise, resolve } = Promise.withResolvers<string | null>()
    const socket = createSocket(isIPv6(host) ? 'udp6' : 'udp4').unref()
    socket.on('error', () => resolve(null))
    socket.on('message', (response) => resolve(response.toString('base64')))
    const cancelTimeout = afterRunning(this.#clock, timeoutMs, () => resolve(null))
    this.#inFlight += 1
    try {
      inNetworkNamespace(pid, () => socket.bindSync())
      socket.once('connect', () => socket.send(Buffer.from(message, 'base64')))
      socket.connect(this.#port, host)
      return await promise
    } catch {
      return null
    } finally {
      this.#inFlight -= 1
      cancelTimeout()
      socket.close()
    }
  }
}

const resolversOf = ({ self, networks }: NetworkTable): Set<string> =>
  new Set(
    networks
      .flatMap(({ endpoints }) => endpoints)
      .flatMap(({ node, resolverPid, dnsServers = [] }) =>
        node !== self || resolverPid === undefined
          ? []
          : dnsServers.filter((host) => isIP(host) !== 0).map((host) => `${resolverPid} ${host}`),
      ),
  )
