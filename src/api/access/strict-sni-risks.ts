// The rule for the risk `route` of a site that `sniStrict` would close. It needs the certificates, which no way has.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { changeRisk, type ChangeRisk } from '#model/access/risk.ts'
import { refusedHostsOf } from '#model/certificates/strict-hosts.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { isServed } from '#model/edge/link/linked-router.ts'
import { hostsOf } from '#model/edge/rule-overlap.ts'

/** Finds the hosts that have only the default certificate, and whose handshakes the change would refuse. */
export function findStrictSniRisks(
  catalog: CatalogReader,
  before: CompiledEdge | null,
  after: CompiledEdge | null,
): ChangeRisk[] {
  if (before === null || after === null || before === after) return []
  const refused = after.routers.flatMap((linked) =>
    refusedHostsOf(catalog, after, linked).map((host) => ({ host, linked })),
  )
  if (refused.length === 0) return []

  const served = new Set(
    before.routers
      .filter(isServed)
      .flatMap(({ router }) =>
        router.matcher && router.tls !== 'none' ? hostsOf(router.matcher) : [],
      ),
  )
  const working = served.difference(
    new Set(before.routers.flatMap((linked) => refusedHostsOf(catalog, before, linked))),
  )
  return refused
    .filter(({ host }) => working.has(host))
    .map(({ host, linked }) => ({
      ...changeRisk(
        'route',
        host,
        [linked.service],
        `sniStrict would close ${host}, which has no certificate of its own`,
      ),
      remedy: 'first add one with `meshctl cert add`, or let ACME order it',
    }))
}
