// The cases in which the edge may serve what Traefik does not. They are recognised from the set-up alone,
// so that a fault of the edge cannot excuse itself.
import { isDeepStrictEqual } from 'node:util'
import {
  defaultHostOf,
  lookUp,
  ruleOf,
  traefikNetworks,
  type SetupMiddleware,
  type SetupProbe,
  type Router,
  type Setup,
  type Workload,
} from './setup.ts'

/** A router with the workload that declares it. The dynamic file has no holder. */
interface HeldRouter extends Router {
  readonly holder?: Workload
}

/** A router that matches a request, and a router of a higher priority that matches it too. */
interface Rivals {
  readonly setup: Setup
  readonly lower: HeldRouter
  readonly higher: HeldRouter
  /** The workload to which `lower` leads. */
  readonly target: Workload
}

const olderKeepsName =
  'Traefik drops both definitions of a name; the edge keeps the older, so that a newcomer closes no site'

const dockerMeansSwarm = '`@docker` also finds the names of services, as in Traefik 2'

/** By reason: when a router may get a request although Traefik prefers another router. */
const precedences: Record<string, (rivals: Rivals) => boolean> = {
  'a stack that is deployed later does not change the routes of older owners': ({
    higher,
    lower,
  }) => higher.holder?.isNew === true && !lower.holder?.isNew,

  "a node reports its own containers, so their labels have no say in a service's route": ({
    higher,
    lower,
    target,
  }) => isOfContainer(higher) && !isOfContainer(lower) && target.provider === 'swarm',

  'no container takes a guarded route of the dynamic file, whose own guards still apply': ({
    setup,
    higher,
    lower,
  }) =>
    isOfContainer(higher) &&
    lower.holder === undefined &&
    lower.middlewares.some((it) => definitionsOf(setup, lower, it)[0]?.kind !== 'header'),

  "a service cannot use a container's names, so its router cannot be built, and closes no other site":
    ({ higher, lower }) => namesContainer(higher) && higher.holder?.owner !== lower.holder?.owner,

  'a router that admits the client is inactive because of a conflict, and the next router serves its own site':
    ({ setup, higher }) => !refuses(setup, higher) && hasConflict(setup, higher),

  "a workload outside Traefik's networks gets no default route, so a rule for all hosts applies": ({
    setup,
    higher,
  }) => higher.holder?.routers.length === 0 && targetsOf(setup, higher).length === 0,
}

/**
 * Returns the reason for which `name` may answer a request only behind the edge, if there is any. No
 * reason excuses a target outside Traefik's networks, or a request that its own router's guards refuse.
 */
export function findDifference(setup: Setup, probe: SetupProbe, name: string): string | undefined {
  const target = setup.workloads.find((one) => one.name === name)
  if (target === undefined) return undefined
  const matching = routersOf(setup).filter((router) => matches(router, probe))
  const open = matching.filter((one) => {
    const meant = withNamesOfServices(setup, one)
    return targetsOf(setup, meant).includes(target) && admits(setup, meant)
  })

  for (const lower of open) {
    const reasons = matching
      .filter((higher) => priorityOf(higher) > priorityOf(lower) && isInTraefik(setup, higher))
      .map(
        (higher) =>
          Object.entries(precedences).find(([, applies]) =>
            applies({ setup, lower, higher, target }),
          )?.[0],
      )
    if (hasClash(setup, lower)) reasons.push(olderKeepsName)
    else if (!isInTraefik(setup, lower) || namesContainer(lower)) reasons.push(dockerMeansSwarm)
    if (reasons.length > 0 && !reasons.includes(undefined)) return reasons[0]
  }
  return undefined
}

const exposedOf = ({ workloads, isExposedByDefault }: Setup, provider?: string): Workload[] =>
  workloads.filter(
    (one) => (one.enable ?? isExposedByDefault) && one.provider === (provider ?? one.provider),
  )

function routersOf(setup: Setup): HeldRouter[] {
  const ofLabels = exposedOf(setup).flatMap((holder): HeldRouter[] => {
    const { routers, backend } = holder
    if (routers.length > 0) return routers.map((router) => ({ ...router, holder }))
    const name = defaultHostOf(holder)
    return [
      {
        name,
        hosts: [name],
        path: '/',
        isTls: false,
        priority: undefined,
        middlewares: [],
        backend,
        holder,
      },
    ]
  })
  return [...setup.file.routers, ...ofLabels]
}

const priorityOf = (router: Router): number => router.priority ?? ruleOf(router).length

const matches = ({ hosts, path, isTls }: Router, probe: SetupProbe): boolean =>
  isTls === probe.isTls &&
  probe.path.startsWith(path) &&
  (hosts.length === 0 || hosts.includes(probe.host))

function split(reference: string, { holder }: HeldRouter): [name: string, provider: string] {
  const [name = '', provider = holder?.provider ?? 'file'] = reference.split('@')
  return [name, provider]
}

/**
 * Replaces `@docker` with `@swarm` where no container has the name. A service sees no container's names
 * at all, but an imported router never gets another middleware than in Traefik.
 */
function withNamesOfServices(setup: Setup, router: HeldRouter): HeldRouter {
  const { holder } = router
  const replace = (
    reference: string,
    defines: (one: Workload, name: string) => boolean,
  ): string => {
    const [name, provider] = split(reference, router)
    const isMissing =
      provider === 'docker' && !exposedOf(setup, provider).some((one) => defines(one, name))
    return isMissing ? `${name}@swarm` : reference
  }
  return {
    ...router,
    backend: replace(
      router.backend,
      ({ backend }, name) => backend === name && holder?.provider !== 'swarm',
    ),
    middlewares: router.middlewares.map((it) =>
      replace(it, (one, name) => name in one.middlewares && !holder?.isNew),
    ),
  }
}

/** Lists the workloads behind a router that Traefik can dial. */
function targetsOf(setup: Setup, router: HeldRouter): Workload[] {
  const [name, provider] = split(router.backend, router)
  if (provider === 'file') return lookUp(setup.workloads, setup.file.servers[name] ?? '')
  return exposedOf(setup, provider).filter(({ backend, networks, networkLabel = '' }) => {
    const dialled = networks.includes(networkLabel) ? [networkLabel] : networks
    return backend === name && dialled.some((one) => traefikNetworks.includes(one))
  })
}

/** Lists the definitions of a middleware: that of the router's own holder, and then the oldest first. */
function definitionsOf(setup: Setup, router: HeldRouter, reference: string): SetupMiddleware[] {
  const [name, provider] = split(reference, router)
  const sources = provider === 'file' ? [setup.file] : exposedOf(setup, provider)
  const own = sources.filter((one) => one === router.holder)
  return [...own, ...sources].flatMap(({ middlewares }) => middlewares[name] ?? [])
}

/** Whether all middlewares of a router exist, and let an anonymous client pass. */
const admits = (setup: Setup, router: HeldRouter): boolean =>
  router.middlewares.every((reference) => {
    const [first] = definitionsOf(setup, router, reference)
    if (first?.kind === 'login') return lookUp(setup.workloads, first.host)[0]?.admits === true
    return first?.kind === 'everyone' || first?.kind === 'header'
  })

const isOfContainer = ({ holder }: HeldRouter): boolean => holder?.provider === 'docker'

const namesContainer = ({ holder, backend, middlewares }: HeldRouter): boolean =>
  holder?.provider === 'swarm' && [backend, ...middlewares].some((it) => it.endsWith('@docker'))

/** Whether a router refuses an anonymous client. */
const refuses = (setup: Setup, router: HeldRouter): boolean =>
  router.backend === 'noop@internal' || !admits(setup, router)

/**
 * Whether the rules between owners may apply to a router: it shares a host with a router of another
 * origin, or leads from a container to a service.
 * They apply neither among imported stacks nor among imported projects.
 */
function hasConflict(setup: Setup, router: HeldRouter): boolean {
  const { holder, hosts } = router
  if (isOfContainer(router) && router.backend.endsWith('@swarm')) return true

  const isRival = (other: HeldRouter): boolean =>
    isOfContainer(other) !== isOfContainer(router) ||
    (holder?.isNew === true && !other.holder?.isNew)
  const sharesHost = (other: Router): boolean =>
    hosts.length === 0 || other.hosts.length === 0 || hosts.some((it) => other.hosts.includes(it))
  // An inactive guard takes the open routers of its owner with it.
  const isBroken = (other: HeldRouter): boolean =>
    other.holder?.owner === holder?.owner && (!isInTraefik(setup, other) || namesContainer(other))
  return routersOf(setup).some((other) => (isRival(other) || isBroken(other)) && sharesHost(other))
}

/** Whether a router's name, or the name of one of its middlewares, has different definitions. */
function hasClash(setup: Setup, router: HeldRouter): boolean {
  const namesakes = routersOf(setup).filter(
    ({ name, holder }) => name === router.name && holder?.provider === router.holder?.provider,
  )
  const definitions = router.middlewares.map((one) => definitionsOf(setup, router, one))
  return (
    namesakes.length > 1 ||
    definitions.some((all) => all.some((one) => !isDeepStrictEqual(one, all[0])))
  )
}

/** Whether Traefik serves a router. It drops those with a name that is ambiguous or missing. */
function isInTraefik(setup: Setup, router: HeldRouter): boolean {
  const [name, provider] = split(router.backend, router)
  const backends =
    provider === 'file'
      ? Object.keys(setup.file.servers)
      : exposedOf(setup, provider).map(({ backend }) => backend)
  const hasBackend = provider === 'internal' || backends.includes(name)
  const hasMiddlewares = router.middlewares.every(
    (one) => definitionsOf(setup, router, one).length > 0,
  )
  return hasBackend && hasMiddlewares && !hasClash(setup, router)
}
