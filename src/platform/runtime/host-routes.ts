// The IPv4 routing tables of this process's network namespace.
import { readFile } from 'node:fs/promises'
import { endianness } from 'node:os'
import { ifExists } from '#mesh/storage/fs-disk.ts'

/** One route. Unlike `os.networkInterfaces`, routes also show the bridges that have no carrier. */
export interface HostRoute {
  readonly device: string
  /** The destination network, as CIDR. */
  readonly destination: string
  /** The next hop. Absent if the destination is on the link. */
  readonly router?: string
}

/** Returns the routes of the main table. */
export const readHostRoutes = async (): Promise<HostRoute[]> =>
  parseRoutes(await readProcFile('/proc/net/route'))

/**
 * Returns the destinations, as CIDR, of the unicast routes in other tables, such as a VPN's.
 *
 * @param ignoredTable - The number of a table to leave out.
 */
export async function readPolicyRoutes(ignoredTable?: number): Promise<string[]> {
  const tables = (await readProcFile('/proc/net/fib_trie')).split(/^(?=\S)/m)
  return tables
    .filter((table) => table.startsWith('Id ') && !table.startsWith(`Id ${ignoredTable}:`))
    .flatMap((table) => table.split('|-- ').slice(1))
    .flatMap((leaf) => {
      const address = leaf.slice(0, leaf.indexOf('\n'))
      return Array.from(leaf.matchAll(/(\/\d+) \S+ UNICAST/g), ([, length]) => address + length)
    })
}

/**
 * Reads a file under `/proc`. A missing file, as on other systems than Linux, reads as empty and so
 * has no routes.
 */
const readProcFile = async (path: string): Promise<string> =>
  (await ifExists(readFile(path, 'latin1'))) ?? ''

/** Parses an IPv4 address of /proc/net, which is hexadecimal and in host byte order. */
export function parseProcAddress(hex: string): string {
  const bytes = Buffer.from(hex, 'hex')
  return (endianness() === 'LE' ? bytes.reverse() : bytes).join('.')
}

function parseRoutes(table: string): HostRoute[] {
  const rows = table.trim().split('\n').slice(1)
  return rows.map((row) => {
    const [device = '', destination = '', router = '', , , , , mask = ''] = row.split(/\s+/)
    const prefixLength = Number.parseInt(mask, 16).toString(2).replaceAll('0', '').length
    const route = { device, destination: `${parseProcAddress(destination)}/${prefixLength}` }
    return router === '00000000' ? route : { ...route, router: parseProcAddress(router) }
  })
}
