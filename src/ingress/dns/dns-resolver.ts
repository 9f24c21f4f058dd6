import { isIP } from 'node:net'
import dnsPacket from 'dns-packet'
import QuickLRU from 'quick-lru'
import { unreachable } from '#mesh/base/assert.ts'
import type { Log } from '#mesh/base/log.ts'
import { shuffled } from '#mesh/base/random.ts'
import { LogThrottle, TokenBucket } from '#mesh/base/rate-limit.ts'
import { DnsZone, type Resolution } from './dns-zone.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import { dnsResults, type DnsCounts, type DnsResult } from '#wire/ingress-series.ts'
import {
  forwardQuery,
  isServerFailure,
  type DnsTransport,
  type DnsForwarderDeps,
} from './dns-forwarder.ts'
import {
  decodeQuery,
  encodeResponse,
  maxTcpBytes,
  rcodes,
  type DnsQuery,
  type DnsResponse,
} from './dns-message.ts'

export interface DnsResolverDeps extends DnsForwarderDeps {
  readonly log: Log
  /** Returns the addresses of the host's name servers. */
  readonly hostServers: () => readonly string[]
  /** The port of all upstream servers. Default: 53. */
  readonly upstreamPort?: number
  /** The address on which the edge listens. Default: all. */
  readonly publishAddr?: string
}

/** The origin of a query. */
export interface QuerySource {
  readonly address: string
  readonly transport: DnsTransport
}

/**
 * Longest wait for the upstream servers. It is less than the 5 s after which glibc, musl and Go
 * repeat a query.
 */
export const forwardTimeoutMs = 4000
/** The timeout for a name that an upstream server is unlikely to know. */
export const localNameTimeoutMs = 1000
/**
 * Limit on one container's forwarded queries in flight. It also ends a loop through a name server
 * in a container that forwards to this server.
 */
export const maxForwardsPerClient = 256
const maxForwards = 1024
/** The queries a second that one client may send, and the size of a burst. Others are dropped. */
export const maxQueryRate = 5000
const maxRateBuckets = 4096

/** Responds to queries from the zone or from upstream servers, and counts the results. */
export class DnsResolver {
  readonly #deps: DnsResolverDeps
  readonly #throttle: LogThrottle
  readonly #counts = new Map<DnsResult, number>(dnsResults.map((result) => [result, 0]))
  readonly #forwards = new ClientLimiter(maxForwardsPerClient, maxForwards)
  readonly #rates = new QuickLRU<string, TokenBucket>({ maxSize: maxRateBuckets })
  #zone: DnsZone | null = null

  constructor(deps: DnsResolverDeps) {
    this.#deps = deps
    this.#throttle = new LogThrottle(deps.clock)
  }

  get counts(): DnsCounts {
    return Object.fromEntries(this.#counts)
  }

  setNetworks(table: NetworkTable): void {
    this.#zone = new DnsZone(table, this.#zone, this.#deps.publishAddr)
  }

  /** Whether the address is that of a container of this node. */
  isClient(address: string): boolean {
    return (this.#zone?.clientAt(address) ?? null) !== null
  }

  /** Returns the response to any bytes, or null if none is to be sent. It never rejects. */
  async respond(bytes: Buffer, source: QuerySource): Promise<Buffer | null> {
    if (!this.#isWithinRate(source.address)) {
      this.#count('overloaded')
      return null
    }
    const decoded = decodeQuery(bytes)
    if (decoded.kind === 'malformed') {
      this.#count('malformed')
      return decoded.response
    }
    const { query } = decoded
    const maxBytes = source.transport === 'udp' ? query.maxUdpBytes : maxTcpBytes
    const [result, response] = await this.#resolve(query, source)
    this.#count(result)
    if (!Buffer.isBuffer(response)) return encodeResponse(query, response, maxBytes)
    if (response.length <= maxBytes) return response
    return encodeResponse(query, { rcode: rcodes.noError, isTruncated: true }, maxBytes)
  }

  #isWithinRate(address: string): boolean {
    let bucket = this.#rates.get(address)
    if (bucket === undefined) {
      bucket = new TokenBucket(maxQueryRate, maxQueryRate)
      this.#rates.set(address, bucket)
    }
    return bucket.take(this.#deps.clock.monotonicMs())
  }

  async #resolve(query: DnsQuery, source: QuerySource): Promise<Outcome> {
    const client = this.#zone?.clientAt(source.address) ?? null
    if (this.#zone === null || client === null) return refused
    const resolution = query.isInternet
      ? this.#zone.resolve(client, query.name, query.type)
      : this.#zone.forward(client, false)
    switch (resolution.kind) {
      case 'records': {
        // Most clients use the first address, so its choice balances their connections.
        const records = { ...resolution, data: shuffled(resolution.data, this.#deps.random) }
        return ['resolved', { rcode: rcodes.noError, records }]
      }
      case 'nxdomain':
        return ['nxdomain', { rcode: rcodes.nxDomain }]
      case 'refused':
        return refused
      case 'forward':
        return this.#forward(query, source, resolution)
      default:
        return unreachable(resolution)
    }
  }

  async #forward(
    query: DnsQuery,
    { address, transport }: QuerySource,
    { servers: chosen, isLocalName, hasAddress, pid }: Extract<Resolution, { kind: 'forward' }>,
  ): Promise<Outcome> {
    const { hostServers, upstreamPort: port = 53, log } = this.#deps
    if (!this.#forwards.acquire(address)) return ['overloaded', { rcode: rcodes.servFail }]

    const hosts = (chosen.length > 0 ? chosen : hostServers()).filter(
      (host) => isIP(host) !== 0 && this.#zone?.isGateway(host) !== true,
    )
    const servers = hosts.map((host) => ({ host, port }))
    const timeoutMs = isLocalName ? localNameTimeoutMs : forwardTimeoutMs
    const path = pid === undefined ? { transport } : ({ transport: 'udp', pid } as const)
    const response = await forwardQuery({ query, servers, timeoutMs, ...path }, this.#deps)
    this.#forwards.release(address)

    if (pid !== undefined) {
      const isUnusable = response === null || (transport === 'tcp' && isTruncated(response))
      // The client then queries the server in its own namespace, which is next in its resolv.conf.
      if (isUnusable) return refused
    }
    if (response !== null && !isServerFailure(response)) return ['forwarded', response]

    // systemd-resolved, for one, fails every name with a single label.
    if (isLocalName && hasAddress) return ['resolved', { rcode: rcodes.noError }]
    if (isLocalName) return ['nxdomain', { rcode: rcodes.nxDomain }]
    if (response === null && this.#throttle.shouldLog(hosts.join())) {
      log.warn({ servers: hosts }, "no name server responds to a container's query")
    }
    return ['failed', response ?? { rcode: rcodes.servFail }]
  }

  #count(result: DnsResult): void {
    this.#counts.set(result, (this.#counts.get(result) ?? 0) + 1)
  }
}

/**
 * The result under which a query is counted, and its response. A buffer is the response of an
 * upstream server.
 */
type Outcome = readonly [result: DnsResult, response: DnsResponse | Buffer]

const isTruncated = (response: Buffer): boolean =>
  (response.readUInt16BE(2) & dnsPacket.TRUNCATED_RESPONSE) !== 0

const refused: Outcome = ['refused', { rcode: rcodes.refused }]

/** Bounds a resource in total and for each client, so that one container cannot use all of it. */
export class ClientLimiter {
  readonly #maxPerClient: number
  readonly #byClient = new Map<string, number>()
  #free: number

  constructor(maxPerClient: number, maxTotal: number) {
    this.#maxPerClient = maxPerClient
    this.#free = maxTotal
  }

  /**
   * Takes one unit of the resource for `client`. Returns false at a limit. Otherwise the caller
   * must call `release` later.
   */
  acquire(client: string): boolean {
    const held = this.#byClient.get(client) ?? 0
    if (this.#free === 0 || held === this.#maxPerClient) return false
    this.#free--
    this.#byClient.set(client, held + 1)
    return true
  }

  release(client: string): void {
    const held = (this.#byClient.get(client) ?? 0) - 1
    this.#free++
    if (held > 0) this.#byClient.set(client, held)
    else this.#byClient.delete(client)
  }
}
