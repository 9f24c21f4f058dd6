// Name lookups of a confined process. A rule of Landlock names an inode, so the process loses
// `/etc/hosts` or `/etc/resolv.conf` when an editor or a DHCP client replaces the file. It then reads
// the daemon's copies, which getaddrinfo(3) cannot use.

import type { LookupAddress } from 'node:dns'
import { lookup, Resolver } from 'node:dns/promises'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { isIP, type LookupFunction } from 'node:net'
import { basename, join } from 'node:path'
import { leadsToLoopback } from '#mesh/base/ip-address.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import { nameCopiesVariable, nameFiles } from '../kernel/confinement.ts'

/** Returns the path at which this process can read one of `nameFiles`. */
export function readablePathOf(path: string): string {
  const copies = process.env[nameCopiesVariable]
  const isReadable = copies === undefined || orNull(() => closeSync(openSync(path, 'r'))) !== null
  return isReadable ? path : join(copies, basename(path))
}

/** Resolves with the addresses of a host, IPv4 first. It rejects if there is none. */
export async function lookUpHost(host: string): Promise<LookupAddress[]> {
  const paths = nameFiles.map(readablePathOf)
  if (paths.join() === nameFiles.join()) return lookup(host, { all: true, order: 'ipv4first' })
  const [hosts = '', resolvConf = ''] = paths.map(
    (at) => orNull(() => readFileSync(at, 'utf8')) ?? '',
  )
  const addresses = await resolveWith(host, { hosts, resolvConf })
  return addresses
    .map((address) => ({ address, family: isIP(address) }))
    .toSorted((a, b) => a.family - b.family)
}

/** Like `lookUpHost`, but without loopback addresses. The host's own name often has such an address. */
export async function lookUpRemoteHost(host: string): Promise<LookupAddress[]> {
  const found = (await lookUpHost(host)).filter(({ address }) => !leadsToLoopback(address))
  if (found.length > 0) return found
  throw new Error(
    `${host} is the host's loopback, which needs \`meshctl edge update --reach-add localhost:PORT\``,
  )
}

const forSockets =
  (lookUp: typeof lookUpHost): LookupFunction =>
  (host, { all }, done) => {
    void lookUp(host).then(
      (found) =>
        all === true ? done(null, found) : done(null, found[0]?.address ?? '', found[0]?.family),
      (error: NodeJS.ErrnoException) => done(error, ''),
    )
  }

/** `lookUpHost` as the option `lookup` of Node's sockets. */
export const socketLookup: LookupFunction = forSockets(lookUpHost)
/** `lookUpRemoteHost` as the option `lookup` of Node's sockets. */
export const remoteSocketLookup: LookupFunction = forSockets(lookUpRemoteHost)

/**
 * Looks a name up in the text of hosts(5), and then with the servers and the search list of
 * resolv.conf(5). Like glibc, it skips a server that is not an address. It rejects if the name has no address.
 */
export async function resolveWith(
  host: string,
  files: { readonly hosts: string; readonly resolvConf: string },
  port = 53,
): Promise<string[]> {
  const listed = linesOf(files.hosts).flatMap(([address = '', ...names]) =>
    isIP(address) !== 0 && names.includes(host.toLowerCase()) ? address : [],
  )
  if (listed.length > 0) return listed

  const settings = linesOf(files.resolvConf)
  const servers = settings.flatMap(([key, server = '']) =>
    key === 'nameserver' && isIP(server) !== 0 ? server : [],
  )
  const [, ...domains] = settings.findLast(([key]) => key === 'search' || key === 'domain') ?? []
  const searched = domains.map((domain) => `${host}.${domain}`)
  const resolver = new Resolver({ timeout: 5000, tries: 2 })
  const withPort = (ip: string): string => (isIP(ip) === 6 ? `[${ip}]:${port}` : `${ip}:${port}`)
  resolver.setServers((servers.length > 0 ? servers : ['127.0.0.1']).map(withPort))

  const candidates = host.includes('.') ? [host, ...searched] : [...searched, host]
  for (const name of candidates) {
    const results = await Promise.allSettled([resolver.resolve4(name), resolver.resolve6(name)])
    const found = results.flatMap((result) => (result.status === 'fulfilled' ? result.value : []))
    if (found.length > 0) return found
  }
  throw new Error(`no address was found for ${host}`)
}

/** Returns the lower-case words of each line, without comments. */
const linesOf = (text: string): string[][] =>
  text
    .toLowerCase()
    .split('\n')
    .map((line) =>
      line
        .replace(/[#;].*/, '')
        .trim()
        .split(/\s+/),
    )
