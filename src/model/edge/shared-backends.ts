// Decides whether services that declare one backend name are balanced together, as in Traefik.
import {
  fileOwner,
  isSameDeclaration,
  type BackendDeclaration,
  type EdgeService,
  type RouterDeclaration,
} from './declarations.ts'
import { isConfined, isKept, isSameStack, isSharedWith, shareLabelFor } from './ownership.ts'
import { routeOwnerOf } from './scope/bindings.ts'
import { keysOfReference, upstreamKey } from './upstreams.ts'

/** A router with the service that declares it. */
export type OwnedRouter = readonly [service: EdgeService, router: RouterDeclaration]

/** What happens to a backend whose name an older service declares too. */
export interface SharingResult {
  /**
   * Whether the backend stays apart from the older backend of its name. The routers of its stack
   * then reach only that stack's tasks, and no other router reaches them.
   */
  readonly isSeparate: boolean
  readonly problem?: string
  /** An unguarded route reaches the tasks of a guarded one. */
  readonly isExposing?: true
}

const shared: SharingResult = { isSeparate: false }

/** Whether two containers outside of Compose projects declare the same routers and middlewares. */
const areReplicas = (left: EdgeService, right: EdgeService): boolean =>
  [left, right].every(({ container }) => container && container.project === undefined) &&
  isSameDeclaration(left.traefik.routers, right.traefik.routers) &&
  isSameDeclaration(left.traefik.middlewares, right.traefik.middlewares)

/**
 * Decides whether services that declare the same backend name share their requests. The backends
 * must be judged oldest first.
 */
export class BackendSharing {
  readonly #routers: readonly OwnedRouter[]
  readonly #isGuarded: (router: OwnedRouter) => boolean
  readonly #oldest = new Map<string, EdgeService>()
  #routersByKey: ReadonlyMap<string, readonly OwnedRouter[]> | undefined

  constructor(routers: readonly OwnedRouter[], isGuarded: (router: OwnedRouter) => boolean) {
    this.#routers = routers
    this.#isGuarded = isGuarded
  }

  judge(service: EdgeService, backend: BackendDeclaration): SharingResult {
    const key = upstreamKey(backend.protocol, backend.name)
    const oldest = this.#oldest.getOrInsert(key, service)
    if (oldest === service) return shared

    const isOneStack = isSameStack(oldest, service)
    const subject = `${backend.protocol} service ${backend.name} is also declared by ${oldest.name}`
    const isStranger =
      routeOwnerOf(oldest).Name !== routeOwnerOf(service).Name && !areReplicas(oldest, service)
    if (isStranger && isConfined(service, backend) && !isSharedWith(oldest, service)) {
      const problem = `${subject}; they do not share their requests; rename it, or give ${oldest.name} the label ${shareLabelFor(service)}`
      return { isSeparate: true, problem }
    }

    // Names such as `app` are common, so two nodes share one only for the same site.
    if (service.container && !isOneStack) {
      return { isSeparate: !isSameDeclaration(oldest.traefik.routers, service.traefik.routers) }
    }

    // A side with a guarded route objects, unless its label allows the other side.
    const routersOf = (owner: EdgeService): OwnedRouter[] =>
      this.#routersTo(key).filter(([one]) => {
        if (one === fileOwner) return owner === oldest
        return isOneStack ? one === owner : isSameStack(one, owner)
      })
    const theirs = routersOf(oldest)
    const own = routersOf(service)
    const objections = [
      ...(theirs.some(this.#isGuarded) ? [[oldest, service] as const] : []),
      ...(own.some(this.#isGuarded) ? [[service, oldest] as const] : []),
    ].filter(([owner, other]) => !isSharedWith(owner, other))
    const [owner, other] = objections[0] ?? [oldest, service]
    const remedy = `rename it, or give ${owner.name} the label ${shareLabelFor(other)}`

    const hasSameRouters = isSameDeclaration(
      theirs.map(([, router]) => router),
      own.map(([, router]) => router),
    )
    if (objections.length === 0 || hasSameRouters) {
      if (isOneStack || isSharedWith(owner, other)) return shared
      return { ...shared, problem: `${subject}, so both share their requests; ${remedy}` }
    }

    if (isOneStack || (isKept(service, backend) && isKept(oldest, backend))) {
      const isExposing = [...theirs, ...own].some((router) => !this.#isGuarded(router))
      if (isOneStack && !isExposing) return shared
      const problem = `${subject}, so requests reach the tasks of ${owner.name} past its guard; ${remedy}`
      return { ...shared, problem, isExposing: true }
    }

    const problem = `${subject}; they do not share their requests, because a route of ${owner.name} is guarded; ${remedy}`
    return { isSeparate: true, problem }
  }

  #routersTo(key: string): readonly OwnedRouter[] {
    this.#routersByKey ??= Map.groupBy(
      this.#routers,
      ([user, { protocol, backend }]) => keysOfReference(user, protocol, backend)[0] ?? '',
    )
    return this.#routersByKey.get(key) ?? []
  }
}
