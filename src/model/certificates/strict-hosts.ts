// Finds the hosts that `sniStrict` closes. The default certificate, which would serve them, does not count.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { CompiledEdge } from '../edge/compile.ts'
import { isServed, type LinkedRouter } from '../edge/link/linked-router.ts'
import { hostsOf } from '../edge/rule-overlap.ts'
import { certificatesFor } from './certificate.ts'

/** Whether the edge terminates TLS for a router, with options that have `sniStrict`. */
function isSniStrict({ file }: CompiledEdge, { router, tlsOptions }: LinkedRouter): boolean {
  const isTerminated = router.tls === 'terminate' || router.tls === 'redirect'
  return isTerminated && (tlsOptions ?? file.tlsOptions.get('default'))?.isSniStrict === true
}

/** Lists the hosts of a router whose handshakes fail, because it has `sniStrict` and they have no certificate. */
export function refusedHostsOf(
  catalog: CatalogReader,
  edge: CompiledEdge,
  linked: LinkedRouter,
): string[] {
  const { matcher } = linked.router
  if (matcher === null || !isSniStrict(edge, linked) || !isServed(linked)) return []
  return [...new Set(hostsOf(matcher))].filter(
    (host) => host !== '*' && certificatesFor(catalog, host).length === 0,
  )
}
