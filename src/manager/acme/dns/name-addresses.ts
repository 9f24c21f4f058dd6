// Explains a failed validation by the addresses of its name, which are the usual cause.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { floatingAddressesOf } from '#model/cluster/floating-address.ts'
import { listOf } from '#model/formats/words.ts'
import { nodesOf } from '#model/node.ts'
import { createResolver } from './propagation.ts'

/** Returns the A and AAAA records of a name, or null if DNS gives no answer. Like a CA, it ignores `/etc/hosts`. */
export async function resolveAddresses(name: string): Promise<string[] | null> {
  const resolver = createResolver()
  const lookups = [resolver.resolve4(name), resolver.resolve6(name)].map((lookup) =>
    lookup.catch(({ code }: NodeJS.ErrnoException) =>
      code === 'ENOTFOUND' || code === 'ENODATA' ? [] : null,
    ),
  )
  const [ipv4, ipv6] = await Promise.all(lookups)
  return ipv4 && ipv6 ? [...ipv4, ...ipv6] : null
}

/**
 * Returns a sentence that compares the DNS addresses of a name with the cluster's addresses. It
 * gives no verdict, because a foreign address may be a router's, and so be right.
 */
export function describeAddresses(
  name: string,
  found: readonly string[],
  catalog: CatalogReader,
): string {
  const own = [
    ...floatingAddressesOf(catalog).map(({ Address }) => Address),
    ...nodesOf(catalog).flatMap(({ address, mesh }) => [address, mesh.SecondaryHost ?? address]),
  ]
  if (found.length === 0) return `${name} has no address in DNS, and the nodes have ${listOf(own)}`
  const foreign = found.filter((address) => !own.includes(address))
  return foreign.length > 0
    ? `${name} points to ${listOf(foreign)}, but the nodes have ${listOf(own)}`
    : `${name} points to this cluster (${listOf(found)}), where the CA must reach ports 80 and 443`
}
