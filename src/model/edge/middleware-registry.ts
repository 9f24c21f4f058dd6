// Resolves references to middlewares across services and the dynamic file.
import {
  fileOwner,
  isSameDeclaration,
  type EdgeService,
  type MiddlewareDeclaration,
  type MiddlewareDefinition,
  type RouteProtocol,
} from './declarations.ts'
import { parseHttpUrl } from './http-url.ts'
import type { Middleware } from './middleware.ts'
import { splitReference } from './reference.ts'
import type { UpstreamRegistry } from './upstreams.ts'

/** Bounds a route's middlewares, including chains, which could otherwise grow exponentially. */
const maxReferences = 100

interface Registered {
  readonly definition: MiddlewareDefinition
  /** Null for the dynamic file. */
  readonly owner: EdgeService | null
}

/** The middlewares of all exposed services and of the dynamic file. */
export class MiddlewareRegistry {
  readonly #byKey = new Map<string, Registered>()
  /** `SERVICE_ID KEY` of the definitions that lost to an older service. */
  readonly #rejected = new Set<string>()
  readonly #linked = new Map<string, readonly Middleware[] | string>()
  readonly #upstreams: UpstreamRegistry

  constructor(file: readonly MiddlewareDeclaration[], upstreams: UpstreamRegistry, port: number) {
    this.#upstreams = upstreams
    for (const { protocol, name, definition } of file) {
      this.#byKey.set(`${protocol}/${name}@file`, { definition, owner: null })
    }
    // Traefik generates this middleware for the redirect of an entry point, and labels refer to it.
    const definition = { kind: 'steps', steps: [redirectToHttps(port)] } as const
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
    const key = `${protocol}/${name}@swarm`
    const known = this.#byKey.getOrInsert(key, { definition, owner })
    if (isSameDeclaration(known.definition, definition)) return null
    this.#rejected.add(`${owner.id} ${key}`)
    return `middleware ${name} is defined differently by ${known.owner?.name}; rename it`
  }

  /** Returns the steps for a router of `user`, with chains expanded, or a problem. */
  resolve(
    user: EdgeService,
    protocol: RouteProtocol,
    references: readonly string[],
  ): Middleware[] | string {
    const steps: Middleware[] = []
    const pending = references.map((text) => ({ text, from: 'swarm' }))
    for (let count = 0; count <= maxReferences; count++) {
      const next = pending.shift()
      if (next === undefined) return steps
      const { name, provider } = splitReference(next.text, next.from)
      const key = `${protocol}/${name}@${provider}`
      const known = this.#byKey.get(key)
      if (known === undefined) {
        const hint = provider === 'file' ? '; define it with `meshctl edge apply`' : ''
        return `middleware ${next.text} does not exist${hint}`
      }
      // The other service's definition could admit users that this service does not want.
      if (this.#rejected.has(`${user.id} ${key}`)) {
        return `middleware ${next.text} belongs to ${known.owner?.name}`
      }
      const { definition, owner } = known
      if (definition.kind === 'invalid') return `middleware ${next.text}: ${definition.problem}`
      if (definition.kind === 'chain') {
        const chained = definition.references.slice(0, maxReferences)
        pending.unshift(...chained.map((text) => ({ text, from: provider })))
        continue
      }
      const linked = this.#linked.getOrInsertComputed(key, () =>
        this.#link(definition.steps, owner),
      )
      if (typeof linked === 'string') return `middleware ${next.text}: ${linked}`
      steps.push(...linked)
    }
    return `its middlewares form a cycle, or number more than ${maxReferences}`
  }

  /** The ingress is on no overlay network, so it reaches a service of the cluster as an upstream. */
  #link(steps: readonly Middleware[], owner: EdgeService | null): readonly Middleware[] | string {
    const [step] = steps
    if (step?.kind === 'error-page') {
      const pages = this.#upstreams.resolve(owner ?? fileOwner, 'http', step.upstream)
      return typeof pages === 'string' ? pages : [{ ...step, upstream: pages.key }]
    }
    if (step?.kind !== 'forward-auth') return steps
    const url = parseHttpUrl(step.url)
    const upstream = url && this.#upstreams.resolveAddress(url, owner, step.skipsVerification)
    if (typeof upstream === 'string') return upstream
    return upstream === null ? steps : [{ ...step, upstream: upstream.key }]
  }
}

/** The permanent redirect to HTTPS on `port`. */
export const redirectToHttps = (port: number): Middleware => ({
  kind: 'redirect-scheme',
  scheme: 'https',
  ...(port !== 443 && { port }),
  isPermanent: true,
})
