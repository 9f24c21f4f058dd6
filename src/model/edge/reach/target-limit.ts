// Keeps the routes of one compilation within the edge's reach.
import { formatHostPort, type HostPort } from '#mesh/base/host-port.ts'
import type { LinkedRouter } from '../build-routes.ts'
import type { ReachVerdict } from '../container-record.ts'
import { hasSameItems, type Declarations, type EdgeService } from '../declarations.ts'
import { parseHttpUrl } from '../http-url.ts'
import type { Middleware } from '../middleware.ts'
import type { EdgeSettings } from '../settings.ts'
import type { EdgeUpstream, UpstreamMember } from '../upstreams.ts'
import { judgeAddress, judgeLoopback, judgeService, type NetworkNames } from './reach.ts'

/** Says why the edge does not dial an address, or returns undefined if it does. */
function findAddressProblem(settings: EdgeSettings, server: HostPort): string | undefined {
  const { verdict, target } = judgeAddress(settings, server)
  if (verdict !== 'outside') return undefined
  return `${formatHostPort(server)} is private to the host, and Traefik's container could not reach it; to allow it, run \`meshctl edge update --reach-add ${target}\``
}

/** Returns the address that a middleware dials itself, as a list of at most one. */
function addressesOfStep(step: Middleware): HostPort[] {
  const url = step.kind === 'forward-auth' && step.upstream === undefined && parseHttpUrl(step.url)
  return url ? [{ host: url.host.replace(/^\[|\]$/g, ''), port: url.port }] : []
}

/** Returns a problem for each address in these declarations that is outside the reach. */
export function findAddressProblems(
  settings: EdgeSettings,
  sources: readonly Pick<Declarations, 'backends' | 'middlewares'>[],
): string[] {
  const addresses = sources.flatMap(({ backends, middlewares }) => [
    ...backends.flatMap(({ servers = [] }) => servers),
    ...middlewares.flatMap(({ definition }) =>
      definition.kind === 'steps' ? definition.steps.flatMap(addressesOfStep) : [],
    ),
  ])
  return [...new Set(addresses.flatMap((it) => findAddressProblem(settings, it) ?? []))]
}

const networkProblem = (name: string): string =>
  `${name} is dialled on no network that the edge may reach; put it on the proxy's network, or run \`meshctl edge update --reach-add NETWORK\``

/** Removes the targets outside the edge's reach from upstreams and routers. */
export class TargetLimit {
  readonly #settings: EdgeSettings
  /** By id: the services and containers that are not known to be within the reach. */
  readonly #beyond = new Map<string, { service: EdgeService; verdict: ReachVerdict }>()
  readonly #limited = new Map<EdgeUpstream, EdgeUpstream>()

  constructor(settings: EdgeSettings, services: readonly EdgeService[], names: NetworkNames) {
    this.#settings = settings
    for (const service of services) {
      const verdict = judgeService(settings, service, names)
      if (verdict !== 'inside') this.#beyond.set(service.id, { service, verdict })
    }
  }

  /** Returns an upstream without its targets outside the reach. If it has none, it keeps its identity. */
  limitUpstream(upstream: EdgeUpstream): EdgeUpstream {
    if (this.#problemsOf(upstream).length === 0) return upstream
    return this.#limited.getOrInsertComputed(upstream, ({ members, servers }) => ({
      ...upstream,
      members: members.filter((it) => this.#judge(upstream, it) !== 'outside'),
      ...(servers && { servers: servers.filter((it) => !findAddressProblem(this.#settings, it)) }),
    }))
  }

  /**
   * Closes the routers whose login or whose every target is outside the reach. Such a router is left
   * out if nobody has asked for it, because it has only the default rule.
   */
  limitRouters(
    routers: LinkedRouter[],
    upstreams: readonly EdgeUpstream[],
    report: (service: EdgeService, problem?: string) => void,
  ): LinkedRouter[] {
    if (this.#beyond.size === 0 && this.#settings.TraefikReach === undefined) return routers
    const byKey = new Map(upstreams.map((it) => [it.key, it]))

    return routers.flatMap((linked): LinkedRouter | [] => {
      const { service, router, middlewares, target } = linked
      const ofLogins = middlewares.flatMap((step) => this.#problemsOfLogin(step, byKey))
      const ofTarget = target.kind === 'forward' ? this.#problemsOf(target.upstream) : []
      const problems = [...linked.problems, ...ofTarget, ...ofLogins]
      const upstream = target.kind === 'forward' ? this.limitUpstream(target.upstream) : undefined
      const isEmpty = ofTarget.length > 0 && !upstream?.members.length && !upstream?.servers?.length

      const isDefault =
        router.hasDefaultRule && (router.declared ?? router).middlewares.length === 0
      if (isEmpty && isDefault && this.#beyond.has(service.id)) {
        if (service.isEnabled || service.hasTraefikLabels) report(service, ofTarget[0])
        return []
      }
      if (isEmpty || ofLogins.length > 0) {
        const closed = { kind: 'respond', status: 503 } as const
        return { ...linked, problems, middlewares: [], target: closed, isOutOfReach: true }
      }

      const steps = middlewares.map((step) => this.#limitLookup(step))
      if (ofTarget.length === 0 && hasSameItems(steps, middlewares)) return linked
      return {
        ...linked,
        problems,
        middlewares: steps,
        ...(upstream && { target: { kind: 'forward', upstream } }),
      }
    })
  }

  /** Lists the targets of a router that it keeps only because the limit is not known. */
  unknownTargetsOf({ target, middlewares }: LinkedRouter): string[] {
    if (target.kind !== 'forward') return []
    const { members, servers = [] } = target.upstream
    const addresses = [...servers, ...middlewares.flatMap(addressesOfStep)].filter(
      (it) => judgeAddress(this.#settings, it).verdict === 'unknown',
    )
    const unknown = members.filter((it) => this.#judge(target.upstream, it) === 'unknown')
    return [...unknown.map((it) => it.serviceName), ...addresses.map(formatHostPort)]
  }

  #judge({ backend }: EdgeUpstream, { serviceId }: UpstreamMember): ReachVerdict {
    const found = this.#beyond.get(serviceId)
    const isExplicit = found?.service.mesh.backends.some(({ name }) => name === backend.name)
    if (found === undefined || isExplicit) return 'inside'

    // Without an import, the limit concerns only the routes that a service gets by default.
    const { TraefikReach, RuleSyntax } = this.#settings
    const isOwn = found.service.traefik.backends.some(({ name }) => name === backend.name)
    return isOwn || TraefikReach || RuleSyntax !== undefined ? found.verdict : 'inside'
  }

  #problemsOf(upstream: EdgeUpstream): string[] {
    const { members, servers = [] } = upstream
    const outside = members.filter((it) => this.#judge(upstream, it) === 'outside')
    return [
      ...outside.map(({ serviceName }) => networkProblem(serviceName)),
      ...servers.flatMap((it) => findAddressProblem(this.#settings, it) ?? []),
    ]
  }

  #problemsOfLogin(step: Middleware, upstreams: ReadonlyMap<string, EdgeUpstream>): string[] {
    const upstream = step.kind === 'forward-auth' && upstreams.get(step.upstream ?? '')
    if (upstream) return this.#problemsOf(upstream)
    return addressesOfStep(step).flatMap((it) => findAddressProblem(this.#settings, it) ?? [])
  }

  /** Tells the ingress if the DNS name of a login's server must not lead to the loopback. */
  #limitLookup(step: Middleware): Middleware {
    const avoidsLoopback = addressesOfStep(step).some(
      ({ port }) => judgeLoopback(this.#settings, port) === 'outside',
    )
    return step.kind === 'forward-auth' && avoidsLoopback ? { ...step, avoidsLoopback } : step
  }
}
