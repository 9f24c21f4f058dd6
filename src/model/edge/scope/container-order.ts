// Decides which of two containers counts as the older one.
import { hostsOf } from '../build-routes.ts'
import type { EdgeService } from '../declarations.ts'
import { noBindings, ownerKey, ownerKeyOf, type EdgeBindings } from './bindings.ts'

/** Caches the copies of `asOwnStack`, because what is derived from a container is cached by identity. */
const copies = new WeakMap<EdgeService, EdgeService>()

const asOwnStack = (container: EdgeService): EdgeService =>
  copies.getOrInsertComputed(container, () => ({
    ...container,
    stack: `@${ownerKeyOf(container)}`,
    isScoped: true,
  }))

/**
 * Orders containers by the age of their owners, and makes each later owner a stack of its own. The
 * original containers of a node stay one stack, because one Traefik had served them. A container
 * that names the host of another owner comes after that owner.
 */
export function rankContainers(
  containers: readonly EdgeService[],
  { Owners, Hosts, ListedAt }: EdgeBindings = noBindings,
): EdgeService[] {
  const ranks = new Map(Owners.map((one, at) => [ownerKey(one), one.IsOriginal ? -1 : at]))
  const hostRanks = new Map(Hosts.map(({ Name, Owner }) => [Name, ranks.get(ownerKey(Owner))]))
  const ranked = containers.map((one) => {
    const isOriginal = one.order < (ListedAt[one.container?.node ?? ''] ?? Infinity)
    const rank = ranks.getOrInsert(ownerKeyOf(one), isOriginal ? -1 : ranks.size)
    const latest = [...one.mesh.routers, ...one.traefik.routers]
      .flatMap(({ matcher }) => (matcher ? hostsOf(matcher) : []))
      .reduce((max, host) => Math.max(max, hostRanks.get(host) ?? -1), rank)
    return { one, rank, latest }
  })
  return ranked
    .sort((left, right) => left.latest - right.latest || right.rank - left.rank)
    .map(({ one, rank }) => (rank < 0 ? one : asOwnStack(one)))
}
