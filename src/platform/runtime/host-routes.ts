// The main IPv4 routing table of this process's network namespace.
import { readFile } from 'node:fs/promises'
import { endianness } from 'node:os'

/** One route. Unlike `os.networkInterfaces`, routes also show the bridges that have no carrier. */
export interface HostRoute {
  readonly device: string
  /** CIDR. */
  readonly destination: string
}

/** Reads `/proc/net/route`. Without that file, as on other systems than Linux, there are no routes. */
export async function readHostRoutes(): Promise<HostRoute[]> {
  try {
    return parseRoutes(await readFile('/proc/net/route', 'latin1'))
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return []
    throw error
  }
}

/** The file has addresses in host byte order. */
function parseRoutes(table: string): HostRoute[] {
  const rows = table.trim().split('\n').slice(1)
  return rows.map((row) => {
    const [device = '', destination = '', , , , , , mask = ''] = row.split(/\s+/)
    const bytes = Buffer.from(destination, 'hex')
    const prefixLength = Number.parseInt(mask, 16).toString(2).replaceAll('0', '').length
    const address = (endianness() === 'LE' ? bytes.reverse() : bytes).join('.')
    return { device, destination: `${address}/${prefixLength}` }
  })
}
