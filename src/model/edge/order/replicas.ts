// Routers are local to their owner, so several may have one name. Equal routers share their requests, as in
// Traefik, and the other routers get names that tell them apart.
import type { LinkedRouter } from '../link/linked-router.ts'
import { isSameOwner, ownerKeyOf } from '../ownership.ts'
import { sharedPartOf, upstreamKey } from '../resolve/upstreams.ts'

/** Gives each set of equal routers one route to all their tasks, and makes the names of all routers unique. */
export function mergeReplicas(routers: readonly LinkedRouter[]): readonly LinkedRouter[] {
  const replacements = new Map<LinkedRouter, LinkedRouter[]>()
  for (const named of Map.groupBy(routers, ({ name }) => name).values()) {
    if (named.length === 1) continue
    for (const namesakes of Map.groupBy(named, ({ router }) => router.protocol).values()) {
      for (const [linked, result] of mergeNamesakes(namesakes)) replacements.set(linked, result)
    }
  }
  return replacements.size === 0 ? routers : routers.flatMap((it) => replacements.get(it) ?? it)
}

/** Yields each router of one name with what replaces it. */
function* mergeNamesakes(
  routers: readonly LinkedRouter[],
): Generator<[LinkedRouter, LinkedRouter[]]> {
  const groups = [...Map.groupBy(routers, behaviourOf).values()]
  const serviceGroupCount = groups.filter(([first]) => !first?.service.container).length

  for (const [first, ...others] of groups) {
    if (first === undefined) continue
    // No container changes the name of a service's route.
    const isUnique = (first.service.container ? groups.length : serviceGroupCount) === 1
    const name = isUnique ? first.name : qualifiedNameOf(first)
    const target = sharedTargetOf(first, others)
    yield [first, [{ ...first, name, target }]]

    for (const other of others) {
      const isScaledContainer = other.service.container && isSameOwner(other.service, first.service)
      const duplicate = { ...other, name: qualifiedNameOf(other), isDuplicate: true } as const
      yield [other, isScaledContainer ? [] : [duplicate]]
    }
  }
}

const qualifiedNameOf = ({ name, service }: LinkedRouter): string => `${name}@${service.name}`

const behaviours = new WeakMap<LinkedRouter, string>()

/** Returns a text that two routers have in common if they differ only in their tasks. */
const behaviourOf = (linked: LinkedRouter): string =>
  behaviours.getOrInsertComputed(linked, describeBehaviour)

function describeBehaviour({
  service,
  router,
  middlewares,
  target,
  excluded,
  problems,
}: LinkedRouter): string {
  const { declared: _, hasExplicitPriority: _origin, backend, ...rule } = router
  return JSON.stringify([
    rule,
    // The backend of a `mesh.route` is named after its service.
    router.tls === 'redirect' ? '' : backend,
    target.kind === 'forward' ? sharedPartOf(target.upstream.backend) : [target, problems],
    // Each replica may bring its error pages, but a login must ask the same server.
    middlewares.map((step) => (step.kind === 'error-page' ? { ...step, upstream: '' } : step)),
    [service.container !== undefined, service.keepsPath, service.allowsSeparators, excluded],
  ])
}

/** Returns the target of equal routers. It is an upstream of its own, so other routers keep to their owner's tasks. */
function sharedTargetOf(
  first: LinkedRouter,
  others: readonly LinkedRouter[],
): LinkedRouter['target'] {
  const { target, router, service } = first
  if (target.kind !== 'forward') return target
  const all = [first, ...others].flatMap((it) =>
    it.target.kind === 'forward' ? it.target.upstream : [],
  )
  const upstreams = [...new Set(all)]
  if (upstreams.length === 1) return target

  const members = new Map(upstreams.flatMap((it) => it.members).map((it) => [it.serviceId, it]))
  const key = `${upstreamKey(router.protocol, router.name)} replicas of ${ownerKeyOf(service)} ${service.name}`
  return { kind: 'forward', upstream: { ...target.upstream, key, members: [...members.values()] } }
}
