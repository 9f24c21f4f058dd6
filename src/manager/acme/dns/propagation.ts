// Looks up the TXT record of a challenge as the CA will. A failed validation counts against the CA's
// rate limits, so it is requested only once the record is visible.
import { Resolver } from 'node:dns/promises'
import { backoffMs } from '#mesh/base/backoff.ts'
import { sleep } from '#mesh/base/clock.ts'
import type { AcmeDnsSettings } from '#model/edge/acme-settings.ts'
import { orderError } from '../http-call.ts'
import { enclosingNames, type DnsCallContext } from './dns-provider.ts'

const maxAliases = 8
const maxNameServers = 8
const maxWaitMs = 5 * 60_000

/** Returns a resolver with short timeouts. Without `servers`, it uses those of the system. */
export function createResolver(servers: readonly string[] = []): Resolver {
  const resolver = new Resolver({ timeout: 2000, tries: 2 })
  if (servers.length > 0) resolver.setServers(servers)
  return resolver
}

const orNone = <T>(lookup: Promise<T[]>): Promise<T[]> => lookup.catch(() => [])

/**
 * Returns the name of the TXT record for a name or its wildcard (RFC 8555 §8.4). It follows CNAME
 * records, as the CA does, so that challenges can be delegated to another zone.
 */
export async function challengeRecordName(name: string, dns: AcmeDnsSettings): Promise<string> {
  const resolver = createResolver(dns.Resolvers)
  let fqdn = `_acme-challenge.${name.replace(/^\*\./, '')}`
  for (let aliases = 0; aliases < maxAliases; aliases++) {
    const [target] = await orNone(resolver.resolveCname(fqdn))
    if (target === undefined) break
    // A wildcard CNAME matches every name and delegates nothing. A record of its own overrides it.
    const [wildcard] = await orNone(
      resolver.resolveCname(`_meshd-probe${fqdn.replace(/^[^.]*/, '')}`),
    )
    if (wildcard === target) break
    fqdn = target.toLowerCase()
  }
  return fqdn
}

/**
 * Waits until all of the zone's name servers, or all configured resolvers, return the value.
 *
 * @throws MeshError `acme/failed` after five minutes.
 */
export async function waitForRecord(
  fqdn: string,
  value: string,
  { Resolvers = [], DelayMs }: AcmeDnsSettings,
  { clock, signal }: DnsCallContext,
): Promise<void> {
  if (DelayMs !== undefined) return sleep(clock, DelayMs, signal)

  const servers = Resolvers.length > 0 ? Resolvers : await findNameServers(fqdn)
  const hasValue = async (server: string): Promise<boolean> => {
    const records = await orNone(createResolver([server]).resolveTxt(fqdn))
    return records.some((strings) => strings.join('') === value)
  }

  const deadlineMs = clock.monotonicMs() + maxWaitMs
  for (let attempt = 0; !signal.aborted; attempt++) {
    const found = await Promise.all(servers.map(hasValue))
    const missing = servers.filter((_server, at) => !found[at])
    if (missing.length === 0) return
    if (clock.monotonicMs() >= deadlineMs) {
      const message = `the TXT record ${fqdn} did not appear on ${missing.join(', ')}; ${remedy}`
      throw orderError('rejected', message)
    }
    await sleep(clock, backoffMs(attempt, 250, 5000), signal)
  }
}

const remedy = 'if the leader cannot query them, set --acme-dns-opt resolver=IP or delay=90s'

/** Returns one IPv4 address of each authoritative server. A resolver would cache a miss. */
async function findNameServers(fqdn: string): Promise<string[]> {
  const resolver = createResolver()
  for (const zone of enclosingNames(fqdn).slice(0, -1)) {
    // The NS records of an alias are those of its target.
    if ((await orNone(resolver.resolveCname(zone))).length > 0) continue
    const hosts = (await orNone(resolver.resolveNs(zone))).slice(0, maxNameServers)
    const lookups = await Promise.all(hosts.map((host) => orNone(resolver.resolve4(host))))
    const addresses = lookups.flatMap((ofHost) => ofHost.slice(0, 1))
    if (addresses.length > 0) return addresses
  }
  throw orderError('unavailable', `cannot find the name servers of ${fqdn}; ${remedy}`)
}
