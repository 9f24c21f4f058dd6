// Resolves references to middlewares across services and the dynamic file.
import { hash32 } from '#mesh/base/hash.ts'
import { memoize } from '../catalog-object.ts'
import {
  fileOwner,
  isSameDeclaration,
  type EdgeService,
  type MiddlewareDeclaration,
  type MiddlewareDefinition,
  type RouterDeclaration,
} from './declarations.ts'
import { parseHttpUrl } from './http-url.ts'
import { isGuard, type Middleware } from './middleware.ts'
import { isKept, isSameStack, labelProviderOf } from './ownership.ts'
import { meaningsOf, splitReference } from './reference.ts'
import { ownerKeyOf } from './scope/bindings.ts'
import {
  hasOwnBindings,
  type NameCandidate,
  type NameReference,
  type NameScope,
} from './scope/name-scope.ts'
import { httpsPortOf, type EdgeSettings } from './settings.ts'
import type { EdgeUpstream, UpstreamRegistry } from './upstreams.ts'

/** Bounds a route's middlewares, including chains, which could otherwise grow exponentially. */
const maxReferences = 100

interface Registered {
  readonly definition: MiddlewareDefinition
  /** The service that defines the middleware, or null for the dynamic file. */
  readonly owner: EdgeService | null
}

/** A definition in labels. */
interface Definition extends NameCandidate {
  readonly key: string
  readonly definition: MiddlewareDefinition
}

const traitsOf = memoize((definition: MiddlewareDefinition) => ({
  digest: hash32(JSON.stringify(definition)),
  isSelfContained:
    definition.kind === 'steps' &&
    definition.steps.every(({ kind }) => kind !== 'forward-auth' && kind !== 'error-page'),
}))

/**
 * One middleware of a router after its chains are expanded. `text` is the reference that named it.
 */
interface Expanded extends Pick<Registered, 'owner'> {
  readonly text: string
  readonly key: string
  readonly steps: readonly Middleware[]
}

/** The middlewares of all exposed services and of the dynamic file. */
export class MiddlewareRegistry {
  readonly #byKey = new Map<string, Registered>()
  /**
   * By a middleware's key: the services whose definition was overruled by that of an older service.
   */
  readonly #losers = new Map<string, EdgeService[]>()
  readonly #linked = new Map<string, readonly Middleware[] | string>()
  /** By a middleware's key: all its definitions in labels, oldest first. */
  readonly #definitions = new Map<string, Definition[]>()
  /** `KEY OWNER` of all definitions in labels. */
  readonly #defined = new Set<string>()
  readonly #upstreams: UpstreamRegistry
  readonly #scope: NameScope
  /** The imported Traefik read both services and containers, so `@docker` never meant a service. */
  readonly #hasBothProviders: boolean

  constructor(
    file: readonly MiddlewareDeclaration[],
    upstreams: UpstreamRegistry,
    scope: NameScope,
    settings: EdgeSettings,
  ) {
    this.#hasBothProviders = settings.TraefikReach?.Providers.length === 2
    this.#scope = scope
    this.#upstreams = upstreams
    for (const { protocol, name, definition } of file) {
      this.#byKey.set(`${protocol}/${name}@file`, { definition, owner: null })
    }
    // Traefik generates this middleware for the redirect of an entry point, and labels refer to it.
    const definition = { kind: 'steps', steps: [redirectToHttps(httpsPortOf(settings))] } as const
    for (const name of ['redirect-web-to-websecure', 'redirect-http-to-https']) {
      this.#byKey.set(`http/${name}@internal`, { definition, owner: null })
    }
  }

  /**
   * Registers a middleware of a service. Services must be added oldest first.
   *
   * @returns A problem if an older service defines it differently, otherwise null.
   */
  add(owner: EdgeService, { protocol, name, definition }: MiddlewareDeclaration): string | null {
    const key = `${protocol}/${name}@${labelProviderOf(owner)}`
    const known = this.#byKey.getOrInsert(key, { definition, owner })
    this.#definitions.getOrInsert(key, []).push({ key, owner, definition, ...traitsOf(definition) })
    this.#defined.add(`${key} ${ownerKeyOf(owner)}`)
    // No container replaces the login of an imported Traefik, not even for other containers.
    if (owner === fileOwner) this.#byKey.set(`${protocol}/${name}@docker`, known)
    if (isSameDeclaration(known.definition, definition)) return null
    this.#losers.getOrInsert(key, []).push(owner)
    return `middleware ${name} is defined differently by ${known.owner?.name}; rename it`
  }

  /** Returns the steps for a router of `user`, with chains expanded, or a problem. */
  resolve(user: EdgeService, router: RouterDeclaration): Middleware[] | string {
    const expanded = this.#expand(user, router)
    if (typeof expanded === 'string') return expanded
    const all: Middleware[] = []
    for (const { text, key, steps, owner } of expanded) {
      const linked = this.#linked.getOrInsertComputed(`${key} ${owner?.id}`, () =>
        this.#link(steps, owner),
      )
      if (typeof linked === 'string') return `middleware ${text}: ${linked}`
      all.push(...linked)
      for (const step of linked) stepKeys.set(step, key)
    }
    return all
  }

  /** Whether a router restricts access, or may be meant to. It needs no backend to be registered. */
  isGuarded(user: EdgeService, router: RouterDeclaration): boolean {
    const expanded = this.#expand(user, router)
    return typeof expanded === 'string' || expanded.some(({ steps }) => steps.some(isGuard))
  }

  /**
   * Returns a warning for each middleware that a router gets from another stack, and whose name a
   * newer service defines differently.
   */
  findAmbiguous(user: EdgeService, router: RouterDeclaration): string[] {
    const expanded = this.#losers.size === 0 ? [] : this.#expand(user, router)
    return (typeof expanded === 'string' ? [] : expanded).flatMap(({ text, key, owner }) => {
      const loser = this.#losers.get(key)?.find((one) => one !== owner)
      if (loser === undefined || owner === null || isSameStack(owner, user)) return []
      return `it uses the middleware ${text} of ${owner.name}, not that of ${loser.name}`
    })
  }

  #expand(user: EdgeService, router: RouterDeclaration): Expanded[] | string {
    const found: Expanded[] = []
    const pending = router.middlewares.map((text) => ({
      text,
      from: labelProviderOf(user),
      holder: user,
    }))
    for (let count = 0; count <= maxReferences; count++) {
      const next = pending.shift()
      if (next === undefined) return found

      const { text } = next
      const own = router.ownMiddlewares?.[text]
      if (own?.kind === 'invalid') return own.problem
      if (own?.kind === 'steps') {
        found.push({ text, key: `${router.protocol}/${text}`, steps: own.steps, owner: user })
        continue
      }

      const { provider } = splitReference(text, next.from)
      const isOfContainer =
        this.#hasBothProviders && text.endsWith('@docker') && isKept(user, router)
      const meanings = isOfContainer ? [text] : meaningsOf(text, next.from)
      const keys = meanings.map((one) => `${router.protocol}/${one}`)
      const kind = `${router.protocol} middleware`
      const known = this.#find({ user: next.holder, kind, name: text }, keys)
      if (typeof known === 'string') return `middleware ${known}`
      if (known === undefined) {
        const hint = provider === 'file' ? '; define it with `meshctl edge apply`' : ''
        return `middleware ${text} does not exist${hint}`
      }

      const { key, definition, owner } = known
      // The other definition could admit users that this service, or its stack, does not want.
      const isMeant = (loser: EdgeService): boolean => {
        if (loser === owner) return isSameStack(loser, this.#byKey.get(key)?.owner ?? fileOwner)
        if (loser === user) return true
        // Containers are created anew in any order, so the older definition is a matter of chance.
        const isOfOtherContainer = owner?.container !== undefined && owner !== user
        if (isOfOtherContainer && isSameStack(loser, owner)) return true
        const isOfOtherStack = !isSameStack(owner ?? fileOwner, user)
        return isSameStack(loser, user) && isOfOtherStack && !isKept(user, router)
      }
      if (this.#losers.get(key)?.some(isMeant)) {
        return `middleware ${text} belongs to ${owner?.name}`
      }

      if (definition.kind === 'invalid') return `middleware ${text}: ${definition.problem}`
      if (definition.kind === 'steps') found.push({ text, key, steps: definition.steps, owner })
      else {
        const chained = definition.references.slice(0, maxReferences)
        const from = owner === null ? provider : labelProviderOf(owner)
        pending.unshift(...chained.map((one) => ({ text: one, from, holder: owner ?? fileOwner })))
      }
    }
    return `its middlewares form a cycle, or number more than ${maxReferences}`
  }

  /** Finds the definition that a reference means among those with `keys`, or returns a problem. */
  #find(
    reference: NameReference,
    keys: readonly string[],
  ): (Registered & { readonly key: string }) | string | undefined {
    const key = keys.find((one) => this.#byKey.has(one)) ?? ''
    const first = this.#byKey.get(key)
    const { user } = reference
    const isService = !hasOwnBindings(user)
    const isOfFile = first?.owner === null || first?.owner === fileOwner
    const isOfOwnStack = isService && this.#defined.has(`${key} ${ownerKeyOf(user)}`)
    if (isOfFile || isOfOwnStack) return first && { ...first, key }

    const candidates = keys.flatMap((one) => this.#definitions.get(one) ?? [])
    const chosen = this.#scope.choose(reference, candidates)
    if (typeof chosen !== 'object') return chosen
    if (isService) {
      const { definition } = chosen
      const mayGuard = definition.kind !== 'steps' || definition.steps.some(isGuard)
      if (mayGuard) this.#scope.bind(reference, chosen)
      return chosen
    }

    // Two projects may both ask `http://auth`, and each mean its own container.
    const own = candidates.find(
      ({ owner, definition }) =>
        ownerKeyOf(owner) === ownerKeyOf(user) && isSameDeclaration(definition, chosen.definition),
    )
    const isConflict = own === undefined && candidates.some(({ owner }) => owner === user)
    if (!isConflict) this.#scope.bind(reference, own ?? chosen)
    return own ?? chosen
  }

  /**
   * Resolves the service that an error page or a forward authentication names to an upstream, or
   * returns a problem. The ingress is on no overlay network, so it cannot dial a service by its
   * name.
   */
  #link(steps: readonly Middleware[], owner: EdgeService | null): readonly Middleware[] | string {
    const [step] = steps
    const definer = owner ?? fileOwner
    if (step?.kind === 'error-page') {
      const pages = this.#upstreams.resolve(definer, 'http', step.upstream)
      return typeof pages === 'string'
        ? pages
        : [withSubrequest(step, { definer, upstream: pages })]
    }
    if (step?.kind !== 'forward-auth') return steps
    const url = parseHttpUrl(step.url)
    const user = owner === fileOwner ? null : owner
    const found = url && this.#upstreams.resolveAddress(url, user, step.skipsVerification)
    if (typeof found === 'string') return found
    return found === null ? steps : [withSubrequest(step, { definer, ...found })]
  }
}

/** Where an error page or a login sends its own request. */
interface Subrequest {
  /** The service that defines the middleware, or the dynamic file. */
  readonly definer: EdgeService
  readonly upstream: EdgeUpstream
  /** The service or container that a login asks. */
  readonly server?: EdgeService
}

/** Kept beside the steps, because those are sent to the ingress. */
const subrequests = new WeakMap<Middleware, Subrequest>()

function withSubrequest(
  step: Extract<Middleware, { kind: 'error-page' | 'forward-auth' }>,
  subrequest: Subrequest,
): Middleware {
  const linked = { ...step, upstream: subrequest.upstream.key }
  subrequests.set(linked, subrequest)
  return linked
}

/** Returns the subrequest of a linked router's step, if the step has an upstream. */
export const subrequestOf = (step: Middleware): Subrequest | undefined => subrequests.get(step)

/** The key of the middleware that each resolved step comes from. Steps have no name, because they are compared by value. */
const stepKeys = new WeakMap<Middleware, string>()

/** Returns the name of a linked router's step, such as `staff@file`. Undefined for a step that meshd has added. */
export const nameOfStep = (step: Middleware): string | undefined =>
  stepKeys.get(step)?.replace(/^\w+\//, '')

/** The permanent redirect to HTTPS on `port`. */
export const redirectToHttps = (port: number): Middleware => ({
  kind: 'redirect-scheme',
  scheme: 'https',
  ...(port !== 443 && { port }),
  isPermanent: true,
})
