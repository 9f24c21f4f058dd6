// A router whose names are resolved. The later stages refine it, and `route ls` and `access` read it.
import { fileOwner, type EdgeService, type RouterDeclaration } from '../declarations.ts'
import type { Middleware } from '../middleware.ts'
import { leadsToService, type EdgeUpstream } from '../resolve/upstreams.ts'
import type { Matcher, NamedTlsOptions, PingAction, RespondAction } from '../route-model.ts'
import { httpsEntryPoint } from '../settings.ts'
import type { ClientAuth } from '../tls-requirement.ts'

/** A router whose references are resolved. */
export interface LinkedRouter {
  readonly service: EdgeService
  readonly router: RouterDeclaration
  /** The router's name, or `NAME@SERVICE` if other routers have that name too. */
  readonly name: string
  readonly entryPoints: readonly string[]
  /** The traffic that it listens for: the names of its entry points, with ` tls` appended for TLS. */
  readonly inputs: readonly string[]
  readonly middlewares: readonly Middleware[]
  /**
   * What the router does with a matching request. `none`: the router is not served. For TCP,
   * `respond` closes the connection.
   */
  readonly target:
    | { readonly kind: 'forward'; readonly upstream: EdgeUpstream }
    | RespondAction
    | PingAction
    | { readonly kind: 'none' }
  /** The backend that the router names, also while the router is not served, and without its replicas. */
  readonly backend?: EdgeUpstream
  /** The guards among its middlewares, as far as they are known. A closed router keeps them here. */
  readonly guardSteps: readonly Middleware[]
  /** It has a guard, or names a middleware that is unknown and may be a guard. */
  readonly isGuarded: boolean
  /** It answers all requests with a redirect. */
  readonly onlyRedirects: boolean
  /** If the router is not served, the last entry says why. */
  readonly problems: readonly string[]
  /** The entry of `problems` that `doctor` reports although the router is served. */
  readonly conflict?: string
  /** The TLS options that the router names, if they exist. */
  readonly tlsOptions?: NamedTlsOptions
  /** The client certificate that the router's TLS options require. */
  readonly requiredCertificate?: ClientAuth
  /** The client certificate that other routers require for all its hosts. */
  readonly hostCertificate?: ClientAuth
  /** An equal router has the route, and forwards to the tasks of both routers. */
  readonly isDuplicate?: true
  /** It belongs to a container, and is not served because services have all its hosts. */
  readonly isInactive?: true
  /** For a container: a service that has one of the hosts in its rule, and does not share that host. */
  readonly displacedBy?: EdgeService
  /** It is closed only because its target or login is outside the edge's reach. */
  readonly isOutOfReach?: true
  /** The hosts of services, which a container's route leaves out although its rule matches them. */
  readonly excluded?: readonly Matcher[]
  /** For a container: the upstream of a service with the same rule. The container serves while no task is ready. */
  readonly standbyFor?: EdgeUpstream
}

/** The input of HTTPS on its usual entry point. */
export const secureInput: string = `${httpsEntryPoint} tls`

/** Whether an entry of `LinkedRouter.inputs` stands for TLS. */
export const isTlsInput = (input: string): boolean => input.endsWith(' tls')

/** Adds a problem to a router. `doctor` reports its first conflict. The cause of a closed router stays last. */
export const warn = (
  linked: LinkedRouter,
  problem: string,
  { isConflict = false }: { readonly isConflict?: boolean } = {},
): LinkedRouter => ({
  ...(isConflict && { conflict: problem }),
  ...linked,
  problems: isClosedRouter(linked) ? [problem, ...linked.problems] : [...linked.problems, problem],
})

/** Makes a router answer 503. It keeps its place, so no lower route gets its requests. */
export const closeRouter = (linked: LinkedRouter, problem?: string): LinkedRouter => ({
  ...linked,
  ...(problem !== undefined && { problems: [...linked.problems, problem] }),
  middlewares: [],
  onlyRedirects: false,
  target: { kind: 'respond', status: 503 },
})

/** Returns the requests that a router answers: `matcher` without the excluded hosts. */
export function servedMatcherOf({ excluded }: LinkedRouter, matcher: Matcher): Matcher {
  if (excluded === undefined) return matcher
  const otherHosts: Matcher = { kind: 'not', operand: { kind: 'or', operands: excluded } }
  return { kind: 'and', operands: [matcher, otherHosts] }
}

/** Whether a router gets a route, provided that its rule is valid. */
export const isServed = ({ target, entryPoints, isDuplicate }: LinkedRouter): boolean =>
  target.kind !== 'none' && entryPoints.length > 0 && !isDuplicate

/** Returns the state of a router, as `route ls` shows it. */
export function stateOf(linked: LinkedRouter): 'active' | 'closed' | 'off' | 'inactive' {
  const { router, target, entryPoints, isInactive } = linked
  if (isInactive) return 'inactive'
  if (router.matcher === null || target.kind === 'none' || entryPoints.length === 0) return 'off'
  return isClosedRouter(linked) ? 'closed' : 'active'
}

/** Whether a router answers 503 because it could not be built. */
export const isClosedRouter = ({ target }: LinkedRouter): boolean =>
  target.kind === 'respond' && target.status === 503

/** Whether a router leads to a page of Traefik itself, such as the dashboard, which the edge lacks. */
export const leadsToTraefik = ({ router, onlyRedirects }: LinkedRouter): boolean =>
  /^(?!noop@|ping@).*@internal$/.test(router.backend) && !onlyRedirects

/** Returns a router's name as its labels or its file have it. All parts that `withDefaults` makes share that name. */
export const declaredNameOf = ({ router }: LinkedRouter): string => (router.declared ?? router).name

/** Whether it is a TLS router with HostSNI(`*`), which is the last at any priority. */
export const isTlsCatchAll = ({ protocol, tls, matcher }: RouterDeclaration): boolean =>
  protocol === 'tcp' && tls !== 'none' && matcher?.kind === 'host' && matcher.name === '*'

/** Whether a service declares the router, or the dynamic file does for the tasks of a service. */
export const belongsToService = ({ service, backend }: LinkedRouter): boolean =>
  service === fileOwner
    ? backend !== undefined && leadsToService(backend)
    : service.container === undefined
