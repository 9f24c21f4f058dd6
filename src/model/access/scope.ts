// Selects the destinations whose ways a check must list. The ways of hundreds of sites take long to list.
import type { CompiledEdge } from '../edge/compile.ts'
import { hasSameItems } from '../edge/declarations.ts'
import type { LinkedRouter } from '../edge/link/linked-router.ts'
import type { AccessState } from './access-state.ts'
import type { DestinationFilter } from './list-ways.ts'

/** Names the destinations of a router, which include those of its replicas in other stacks. */
function destinationNamesOf({ target }: LinkedRouter): string[] {
  if (target.kind !== 'forward') return []
  const { members, servers = [] } = target.upstream
  return [...members.map(({ serviceName }) => serviceName), ...servers.map(({ host }) => host)]
}

/**
 * Selects the destinations whose ways decide the bypasses to the `named` destinations. A route may take a path from
 * a guarded route of its stack, so they include the destinations of each stack that routes to a named destination.
 */
export function scopeOfBypasses(
  { routers }: CompiledEdge,
  named: ReadonlySet<string>,
): DestinationFilter {
  const leading = routers.filter((linked) =>
    destinationNamesOf(linked).some((name) => named.has(name)),
  )
  const stacks = new Set(leading.flatMap(({ service }) => service.stack || []))
  const ofStacks = routers.filter(({ service }) => stacks.has(service.stack))

  const names = new Set([...named, ...ofStacks.flatMap(destinationNamesOf)])
  return ({ name }) => names.has(name)
}

/**
 * Selects the destinations for the check before a change that writes the `named` services. Most deploys
 * change only images and environments. No way changes then, and only the warnings about the named
 * services remain. Any other change can affect any stack, by a host, a name or a network.
 */
export function scopeOfChange(
  before: AccessState,
  after: AccessState,
  named: ReadonlySet<string>,
): DestinationFilter {
  // An `EdgeService` keeps its identity while its name, labels, ports and networks stay.
  const keepsWays =
    after.edge !== null &&
    before.edge?.settings === after.edge.settings &&
    hasSameItems(before.edge.services, after.edge.services) &&
    hasSameItems(before.networks, after.networks)
  return keepsWays ? scopeOfBypasses(after.edge, named) : () => true
}
