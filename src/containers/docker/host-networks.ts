import { getServers } from 'node:dns'
import { readFile } from 'node:fs/promises'
import { endianness, networkInterfaces } from 'node:os'

/** Returns what a new bridge must not cover: the host's networks, routes and name servers. */
export async function hostNetworks(): Promise<string[]> {
  const interfaces = Object.values(networkInterfaces()).flatMap((addresses) => addresses ?? [])
  const routes = parseRoutes(await readFile('/proc/net/route', 'latin1'))
  return [...interfaces.flatMap(({ cidr }) => cidr ?? []), ...routes, ...getServers()]
}

/** Returns the destinations in `/proc/net/route` as CIDR. The file has them in host byte order. */
function parseRoutes(table: string): string[] {
  const rows = table.trim().split('\n').slice(1)
  return rows.map((row) => {
    const [, destination = '', , , , , , mask = ''] = row.split(/\s+/)
    const bytes = Buffer.from(destination, 'hex')
    const prefixLength = Number.parseInt(mask, 16).toString(2).replaceAll('0', '').length
    return `${(endianness() === 'LE' ? bytes.reverse() : bytes).join('.')}/${prefixLength}`
  })
}
