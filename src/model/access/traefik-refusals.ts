// The routes that the edge serves, but that a Traefik with the same labels did not.
import type { CompiledEdge } from '../edge/compile.ts'
import { isSameDeclaration, type EdgeService } from '../edge/declarations.ts'
import { routeLabel } from '../edge/read/mesh-route.ts'
import { labelProviderOf } from '../edge/ownership.ts'
import { importedDeclarationsOf } from '../edge/read/active-declarations.ts'
import { splitReference } from '../edge/read/reference.ts'
import type { AccessWay } from './way.ts'

/** Says why Traefik has kept a way closed, or returns null. */
export type TraefikRefusal = (way: AccessWay) => string | null

/**
 * Returns the rule for the ways of `edge`. Traefik drops a router or a middleware that is defined
 * twice in different ways, whereas the edge goes on serving it.
 */
export function traefikRefusalOf({ services, settings }: CompiledEdge): TraefikRefusal {
  const first = new Map<string, object>()
  const contested = new Set<string>()
  for (const service of services.filter((it) => it.isEnabled ?? settings.ExposedByDefault)) {
    const { routers, middlewares } = service.traefik
    for (const [kind, declarations] of Object.entries({
      router: routers,
      middleware: middlewares,
    })) {
      for (const one of declarations) {
        const key = keyOf(service, `${one.protocol} ${kind}`, one.name)
        if (!isSameDeclaration(first.getOrInsert(key, one), one)) contested.add(key)
      }
    }
  }

  return ({ route }) => {
    if (route === undefined) return null
    const { service, router } = route.linked
    const declared = router.declared ?? router
    if (service.mesh.routers.includes(declared)) return `Traefik does not read ${routeLabel}`
    const isNamesake = importedDeclarationsOf(settings).routers.some(
      ({ protocol, name, rule }) =>
        protocol === router.protocol &&
        `${name}@docker` === declared.name &&
        rule !== declared.rule,
    )
    if (isNamesake)
      return `Traefik drops the router ${declared.name}, which its own labels define differently`

    const key = [
      keyOf(service, `${router.protocol} router`, declared.name),
      ...router.middlewares.map((name) => keyOf(service, `${router.protocol} middleware`, name)),
    ].find((it) => contested.has(it))
    return key === undefined ? null : `Traefik drops the ${key}, which has different definitions`
  }
}

function keyOf(service: EdgeService, kind: string, reference: string): string {
  const { name, provider } = splitReference(reference, labelProviderOf(service))
  return `${kind} ${name}@${provider}`
}
