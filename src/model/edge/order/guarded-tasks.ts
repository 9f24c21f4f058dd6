// Keeps the routers and error pages of one owner from the guarded tasks of another owner. Guards are not
// compared: a port with a guarded route is lent only by `mesh.route.share-with`.
import { fileOwner, type EdgeService } from '../declarations.ts'
import { closeRouter, warn, type LinkedRouter } from '../link/linked-router.ts'
import { describeOwner, isSameOwner, isSharedWith, shareHintOf } from '../ownership.ts'
import { subrequestOf } from '../resolve/middlewares.ts'
import type { EdgeUpstream } from '../resolve/upstreams.ts'

/** A port of a service, of a container, or of a server of the dynamic file. Several upstreams may lead to it. */
interface OwnedPort {
  readonly owner: EdgeService
  readonly key: string
}

/** Closes the routers, and leaves out the error pages, that lead to guarded tasks which are not lent to them. */
export function protectGuardedTasks(
  routers: readonly LinkedRouter[],
  servicesById: ReadonlyMap<string, EdgeService>,
): readonly LinkedRouter[] {
  const ports = new GuardedPorts(routers, servicesById)
  return routers.map((linked) => {
    const { service, target, middlewares } = linked
    const refusal = target.kind === 'forward' && ports.refusalOf(service, target.upstream)
    if (refusal) return closeRouter(linked, `it would reach ${refusal}`)

    let result = linked
    for (const step of middlewares) {
      const page = step.kind === 'error-page' && subrequestOf(step)
      const reason = page && ports.refusalOf(page.definer, page.upstream)
      if (!reason) continue
      const problem = `its error page is left out, because it would reach ${reason}`
      const remaining = result.middlewares.filter((other) => other !== step)
      result = { ...warn(result, problem, { isConflict: true }), middlewares: remaining }
    }
    return result
  })
}

/** The ports that their owner, or the dynamic file, has put behind a guard. */
class GuardedPorts {
  readonly #routers: readonly LinkedRouter[]
  readonly #servicesById: ReadonlyMap<string, EdgeService>
  /** A guarded router for each port. It is built on first use, because few routers name a foreign backend. */
  #guards: ReadonlyMap<string, LinkedRouter> | undefined

  constructor(routers: readonly LinkedRouter[], servicesById: ReadonlyMap<string, EdgeService>) {
    this.#routers = routers
    this.#servicesById = servicesById
  }

  /** Names the tasks of an upstream that `user` may not reach, with the remedy. Undefined if there are none. */
  refusalOf(user: EdgeService, upstream: EdgeUpstream): string | undefined {
    const isOwn = !upstream.servers && upstream.members.every((it) => it.serviceId === user.id)
    if (user === fileOwner || isOwn) return undefined

    for (const { owner, key } of this.#portsOf(upstream)) {
      if (isSameOwner(owner, user) || isSharedWith(owner, user)) continue
      const guard = (this.#guards ??= this.#indexGuards()).get(key)
      if (guard === undefined) continue
      const remedy =
        owner === fileOwner ? 'define it in the dynamic file' : shareHintOf(owner, user)
      return `the tasks behind the guarded route ${guard.router.name} of ${describeOwner(guard.service)}; if that is intended, ${remedy}`
    }
    return undefined
  }

  #indexGuards(): Map<string, LinkedRouter> {
    const guards = new Map<string, LinkedRouter>()
    for (const linked of this.#routers) {
      const { service, backend, isGuarded } = linked
      if (!isGuarded || backend === undefined) continue
      for (const { owner, key } of this.#portsOf(backend)) {
        if (service === fileOwner || isSameOwner(owner, service)) guards.getOrInsert(key, linked)
      }
    }
    return guards
  }

  #portsOf({ backend, members, servers = [] }: EdgeUpstream): OwnedPort[] {
    // A UDP route has no guard, and its ports are not those of TCP.
    if (backend.protocol === 'udp') return []
    return [
      ...members.map(({ serviceId, port }) => ({
        owner: this.#servicesById.get(serviceId) ?? fileOwner,
        key: `${serviceId} ${port}`,
      })),
      ...servers.map(({ host, port }) => ({ owner: fileOwner, key: `${host}:${port}` })),
    ]
  }
}
