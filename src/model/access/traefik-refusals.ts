// The routes that the edge serves, but that a Traefik with the same labels did not.
import type { CompiledEdge } from '../edge/compile.ts'
import {
  isSameDeclaration,
  type MiddlewareDeclaration,
  type RouteProtocol,
} from '../edge/declarations.ts'
import { labelProviderOf } from '../edge/ownership.ts'
import { importedDeclarationsOf, isExposed } from '../edge/read/active-declarations.ts'
import { routeLabel } from '../edge/read/mesh-route.ts'
import { meaningsOf, qualifyReference } from '../edge/read/reference.ts'
import { entryPointNamed } from '../edge/settings.ts'
import type { AccessWay } from './way.ts'

/** Says why Traefik has kept a way closed, or returns null. */
export type TraefikRefusal = (way: AccessWay) => string | null

/**
 * Returns the rule for the ways of `edge`. Traefik drops a router, a service or a middleware that is
 * defined twice in different ways, whereas the edge gives each stack its own definition.
 */
export function traefikRefusalOf(edge: CompiledEdge): TraefikRefusal {
  const names = new GlobalNames(edge)
  const ownRouters = importedDeclarationsOf(edge.settings).routers

  return ({ route }) => {
    if (route === undefined) return null
    const { service, router } = route.linked
    const { protocol, declared = router } = router
    if (service.mesh.routers.includes(declared)) return `Traefik does not read ${routeLabel}`

    // The edge always has `web` and `websecure`, and takes `http` and `https` as their names too.
    // Traefik skips each name that it lacks, so only the names of this way's entry point count.
    const wanted = declared.entryPoints.filter(
      (name) => entryPointNamed(edge.settings, name) === route.entryPoint,
    )
    const known = edge.settings.TraefikReach?.EntryPoints
    if (known && wanted.length > 0 && !wanted.some((name) => known.includes(name))) {
      return `Traefik has no entry point ${wanted.join(' or ')}`
    }

    const hasNamesake = ownRouters
      .filter(({ name }) => [name, `${name}@docker`].includes(declared.name))
      .some((own) => own.protocol === protocol && own.rule !== declared.rule)
    if (hasNamesake) {
      return `Traefik drops the router ${declared.name}, which its own labels define differently`
    }

    const scope = { protocol, provider: labelProviderOf(service) }
    const contested = names.findContested([
      { ...scope, kind: 'router', text: declared.name },
      { ...scope, kind: 'service', text: router.backend },
      ...router.middlewares.map((text) => ({ ...scope, kind: 'middleware', text }) as const),
    ])
    return contested ? `Traefik drops the ${contested}, which has different definitions` : null
  }
}

/** A name as it is written, with the provider of the labels or the file in which it stands. */
interface WrittenName {
  readonly kind: 'router' | 'service' | 'middleware'
  readonly protocol: RouteProtocol
  readonly provider: string
  readonly text: string
}

/** The first definition of a name. */
interface GlobalDefinition {
  readonly options: object
  /** The names in the definition of a chain or an error page. */
  readonly uses: readonly WrittenName[]
  isContested: boolean
}

/** The definitions as Traefik sees them: in one namespace for each provider. */
class GlobalNames {
  readonly #definitions = new Map<string, GlobalDefinition>()

  constructor({ services, settings, file }: CompiledEdge) {
    for (const middleware of file.middlewares) this.#addMiddleware(middleware, 'file')

    for (const service of services.filter((it) => isExposed(it, settings))) {
      const { routers, backends, middlewares } = service.traefik
      const provider = labelProviderOf(service)
      for (const router of routers) {
        const { protocol, name: text } = router
        this.#add({ kind: 'router', protocol, provider, text }, router)
      }
      // The servers of one Traefik service may differ.
      for (const { port: _port, scheme: _scheme, isIdle: _isIdle, ...options } of backends) {
        const { protocol, name: text } = options
        this.#add({ kind: 'service', protocol, provider, text }, options)
      }
      for (const middleware of middlewares) this.#addMiddleware(middleware, provider)
    }

    // The imported Traefik was a service or a container.
    for (const middleware of importedDeclarationsOf(settings).middlewares) {
      for (const provider of ['swarm', 'docker']) this.#addMiddleware(middleware, provider)
    }
  }

  /** Finds a name with different definitions among these names and the names that their definitions use. */
  findContested(names: readonly WrittenName[]): string | undefined {
    // The loop also visits the names that it adds, and each only once.
    const pending = new Set(names)
    for (const { kind, protocol, provider, text } of pending) {
      const key = meaningsOf(text, provider)
        .map((name) => `${protocol} ${kind} ${name}`)
        .find((it) => this.#definitions.has(it))
      const definition = this.#definitions.get(key ?? '')
      if (definition?.isContested) return key
      for (const used of definition?.uses ?? []) pending.add(used)
    }
    return undefined
  }

  #addMiddleware({ protocol, name, definition }: MiddlewareDeclaration, provider: string): void {
    const written = (kind: WrittenName['kind'], text: string) => ({
      kind,
      protocol,
      provider,
      text,
    })
    const chained = definition.kind === 'chain' ? definition.references : []
    const steps = definition.kind === 'steps' ? definition.steps : []
    this.#add(written('middleware', name), definition, [
      ...chained.map((text) => written('middleware', text)),
      ...steps.flatMap((it) => (it.kind === 'error-page' ? written('service', it.upstream) : [])),
    ])
  }

  #add(name: WrittenName, options: object, uses: readonly WrittenName[] = []): void {
    const key = `${name.protocol} ${name.kind} ${qualifyReference(name.text, name.provider)}`
    const first = this.#definitions.getOrInsert(key, { options, uses, isContested: false })
    if (!isSameDeclaration(first.options, options)) first.isContested = true
  }
}
