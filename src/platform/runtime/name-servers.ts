// The host's name servers, from resolv.conf(5).
import { existsSync, readFileSync } from 'node:fs'
import { isIP, isIPv4 } from 'node:net'
import type { Clock } from '#mesh/base/clock.ts'
import { isLoopbackIp } from '#mesh/base/ip-address.ts'
import { orNull } from '#mesh/base/mesh-error.ts'
import { readablePathOf } from './name-lookup.ts'

const rereadMs = 1000

/**
 * Returns a function that lists the name servers in a file, including those on loopback addresses.
 * It reads the file at most once a second, so a change by DHCP or a VPN takes effect.
 */
export function watchNameServers(path: string, clock: Clock): () => readonly string[] {
  let servers: readonly string[] = []
  let readAtMs = -Infinity
  return () => {
    if (clock.monotonicMs() - readAtMs >= rereadMs) {
      readAtMs = clock.monotonicMs()
      try {
        servers = parseNameServers(readFileSync(readablePathOf(path), 'utf8'))
      } catch {
        // The file is absent for a moment while some programs replace it.
      }
    }
    // Without an entry, resolvers query the local machine.
    return servers.length > 0 ? servers : ['127.0.0.1']
  }
}

/** Returns the host's IPv4 name servers that a container can reach. */
export function readNameServers(): string[] {
  // Behind systemd-resolved's loopback address, the engine uses the servers of the second file.
  const paths = ['/etc/resolv.conf', '/run/systemd/resolve/resolv.conf']
  const files = paths
    .filter(existsSync)
    .flatMap((path) => orNull(() => readFileSync(path, 'utf8')) ?? [])
  const servers = files.flatMap(parseNameServers).filter((ip) => isIPv4(ip) && !isLoopbackIp(ip))
  return [...new Set(servers)]
}

function parseNameServers(text: string): string[] {
  const listed = Array.from(text.matchAll(/^nameserver[ \t]+([^\s#;]+)/gm), ([, host = '']) => host)
  return listed.filter((host) => isIP(host) !== 0)
}
