// Decides which of two containers counts as the older one.
import { hash32 } from '#mesh/base/hash.ts'
import { memoize } from '../../catalog-object.ts'
import { hostsOf } from '../build-routes.ts'
import type { EdgeService } from '../declarations.ts'
import { splitReference } from '../reference.ts'
import { noBindings, ownerKey, ownerKeyOf, type EdgeBindings } from './bindings.ts'

/** Caches the copies of `asOwnStack`, because what is derived from a container is cached by identity. */
const copies = new WeakMap<EdgeService, EdgeService>()

const asOwnStack = (container: EdgeService): EdgeService =>
  copies.getOrInsertComputed(container, () => ({
    ...container,
    stack: `@${ownerKeyOf(container)}`,
    isScoped: true,
  }))

/** Hashes the names of the backends on its node that a container declares, routes to or takes error pages from. */
export const backendsOf: (container: EdgeService) => readonly number[] = memoize(
  ({ traefik, container, isEnabled }: EdgeService) => {
    if (!isEnabled) return []
    const steps = traefik.middlewares.flatMap(({ definition }) =>
      definition.kind === 'steps' ? definition.steps : [],
    )
    return [
      ...traefik.backends.map(({ name }) => name),
      ...traefik.routers.map(({ backend }) => backend),
      ...steps.flatMap((step) => (step.kind === 'error-page' ? step.upstream : [])),
    ]
      .filter((name) => !/@(?:file|internal)$/.test(name))
      .map((name) => hash32(`${container?.node} ${splitReference(name).name}`))
  },
)

/**
 * Orders containers by the age of their owners, and makes each later owner a stack of its own. The
 * original containers of a node stay one stack, because one Traefik had served them. A new
 * container leaves that stack if it starts to use the backend of another owner. A container that names
 * the host of another owner comes after that owner, unless it has named the host first.
 */
export function rankContainers(
  containers: readonly EdgeService[],
  { Owners, Hosts, ListedAt }: EdgeBindings = noBindings,
): EdgeService[] {
  const ranks = new Map(Owners.map((one, at) => [ownerKey(one), one.IsOriginal ? -1 : at]))
  const hosts = new Map(Hosts.map((one) => [one.Name, one]))

  const used = new Map(Owners.map((one) => [ownerKey(one), one.Backends ?? []]))
  const allUsed = new Set([...used.values()].flat())
  const startsToBorrow = (one: EdgeService): boolean =>
    backendsOf(one).some((it) => allUsed.has(it) && !used.get(ownerKeyOf(one))?.includes(it))

  const ranked = containers.map((one) => {
    const isOriginal = one.order < (ListedAt[one.container?.node ?? ''] ?? Infinity)
    const ofOwner = ranks.getOrInsert(ownerKeyOf(one), isOriginal ? -1 : ranks.size)
    const rank = ofOwner < 0 && !isOriginal && startsToBorrow(one) ? Owners.length : ofOwner
    const latest = [...one.mesh.routers, ...one.traefik.routers]
      .flatMap(({ matcher }) => (matcher ? hostsOf(matcher) : []))
      .flatMap((name) => hosts.get(name) ?? [])
      .filter(({ NamedBy }) => !NamedBy?.includes(ownerKeyOf(one)))
      .reduce((max, { Owner }) => Math.max(max, ranks.get(ownerKey(Owner)) ?? -1), rank)
    return { one, rank, latest }
  })
  return ranked
    .sort((left, right) => left.latest - right.latest || right.rank - left.rank)
    .map(({ one, rank }) => (rank < 0 ? one : asOwnStack(one)))
}
