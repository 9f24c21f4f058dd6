// The scope of the names of middlewares and backends: a name means its user's own definitions first.
import { fileOwner, type EdgeService, type RouteProtocol } from '../declarations.ts'
import { labelProviderOf, ownerKeyOf } from '../ownership.ts'
import type { Declared } from '../read/active-declarations.ts'
import { meaningsOf, qualifyReference } from '../read/reference.ts'
import type { EdgeSettings } from '../settings.ts'

/** The service, container or file in which a name stands. */
export interface NameUser {
  readonly service: EdgeService
  /** Whether the name may mean a container or its labels. False on the way to a service. */
  readonly seesContainers: boolean
}

/** Returns the user of the names inside a definition of `definer`, which `outer` has named. */
export const innerUserOf = (outer: NameUser, definer: EdgeService): NameUser => ({
  service: definer,
  seesContainers:
    outer.seesContainers && (definer === fileOwner || definer.container !== undefined),
})

/** One or more definitions of a name. A list keeps its identity, so results can be cached by it. */
export type Definitions<Declaration> = [Declared<Declaration>, ...Declared<Declaration>[]]

/** The definitions of one kind of object, by name and owner. */
export class NameTable<Declaration extends { readonly protocol: RouteProtocol }> {
  readonly #all = { http: new Map(), tcp: new Map(), udp: new Map() } as Record<
    RouteProtocol,
    Map<string, Definitions<Declaration>>
  >
  readonly #byOwner = new Map<Definitions<Declaration>, Map<string, Declared<Declaration>[]>>()
  /** The imported Traefik read both services and containers, so `@docker` never meant a service. */
  readonly #hasBothProviders: boolean

  constructor({ TraefikReach }: EdgeSettings) {
    this.#hasBothProviders = TraefikReach?.Providers.length === 2
  }

  /** Adds a definition under `NAME@PROVIDER`. All definitions must be added before the first lookup. */
  add(name: string, definition: Declared<Declaration>): void {
    const byName = this.#all[definition.declaration.protocol]
    const known = byName.get(name)
    if (known === undefined) byName.set(name, [definition])
    else known.push(definition)
  }

  /**
   * Finds the definitions that a reference may mean: those of the user's owner, or else all.
   *
   * @param provider - The provider of a reference without `@PROVIDER`.
   */
  find(
    { service, seesContainers }: NameUser,
    protocol: RouteProtocol,
    reference: string,
    provider: string = labelProviderOf(service),
  ): Definitions<Declaration> | undefined {
    const qualified = qualifyReference(reference, provider)
    const isOfContainer = this.#hasBothProviders && qualified.endsWith('@docker')
    for (const name of isOfContainer ? [qualified] : meaningsOf(reference, provider)) {
      const all = this.#all[protocol].get(name)
      if (all === undefined) continue

      // Beside containers, only the imported Traefik's own labels have the provider `docker`.
      const isHidden = !seesContainers && all.at(-1)?.service.container !== undefined
      const found = this.#ownedBy(all, service) ?? (isHidden ? this.#ownedBy(all, fileOwner) : all)
      if (found !== undefined) return found
    }
    return undefined
  }

  #ownedBy(
    all: Definitions<Declaration>,
    owner: EdgeService,
  ): Definitions<Declaration> | undefined {
    if (all.length === 1) return ownerKeyOf(all[0].service) === ownerKeyOf(owner) ? all : undefined
    const groups = this.#byOwner.getOrInsertComputed(all, () =>
      Map.groupBy(all, ({ service }) => ownerKeyOf(service)),
    )
    return groups.get(ownerKeyOf(owner)) as Definitions<Declaration> | undefined
  }
}

/** Ends the problem of a name that has several meanings. */
export const describeClash = (first: EdgeService, other: EdgeService): string =>
  `is defined differently by ${first.name} and ${other.name}; rename one of the definitions`
