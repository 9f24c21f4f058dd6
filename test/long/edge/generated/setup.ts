// Generates stacks, Compose projects and a dynamic file from few names, so that the names clash.
import { SeededRandom, shuffled } from '#mesh/base/random.ts'

/** A service of a stack (`swarm`), or a container of a Compose project (`docker`). */
export interface Workload {
  readonly provider: 'swarm' | 'docker'
  readonly owner: string
  readonly shortName: string
  readonly name: string
  /** The value of `mesh.route.share-with`. */
  readonly sharedWith: string | undefined
  readonly networks: readonly string[]
  readonly networkLabel: string | undefined
  /** The value of `traefik.enable`. */
  readonly enable: boolean | undefined
  /** As the server of a login, it admits everyone. Otherwise it asks for `loginPassword`. */
  readonly admits: boolean
  /** The name of its Traefik service. */
  readonly backend: string
  /** An option on which the definitions of a Traefik service can disagree. */
  readonly passesHost: boolean
  readonly routers: Router[]
  readonly middlewares: Record<string, SetupMiddleware>
}

/** A router in labels or in the dynamic file. */
export interface Router {
  readonly name: string
  /** Empty for all hosts. */
  readonly hosts: readonly string[]
  readonly path: string
  readonly isTls: boolean
  /** Undefined for the length of the rule. */
  readonly priority: number | undefined
  readonly middlewares: readonly string[]
  readonly backend: string
}

/** `office` refuses the test's client, and a `login` asks its host. */
export type SetupMiddleware =
  | { readonly kind: 'password'; readonly password: string }
  | { readonly kind: 'office' | 'everyone' | 'header' }
  | { readonly kind: 'login'; readonly host: string }

/** All that both proxies are given. */
export interface Setup {
  readonly seed: number
  readonly isExposedByDefault: boolean
  readonly workloads: readonly Workload[]
  readonly file: Pick<Workload, 'routers' | 'middlewares'> & {
    /** The host of each Traefik service's only server. */
    readonly servers: Record<string, string>
  }
}

/** A request. */
export interface SetupProbe {
  readonly isTls: boolean
  readonly host: string
  readonly path: string
  /** Undefined for an anonymous client. */
  readonly password?: string
}

/** The user of every password. */
export const userName = 'ann'
/** The password that the server of a login accepts. */
export const loginPassword = 'secret'
/** The passwords of all set-ups. */
export const passwords: readonly string[] = [loginPassword, 'other']

/** The networks of Traefik's container. Its providers prefer the first. */
export const traefikNetworks: readonly string[] = ['proxy', 'side']
/** The networks of all set-ups. */
export const networks: readonly string[] = [...traefikNetworks, 'back']
/** The paths that every workload serves. */
export const paths: readonly string[] = ['/', '/admin/', '/admin/hook/', '/api/']

const hosts = ['a.test', 'b.test', 'c.test', 'd.test', 'e.test']
const shortNames = ['web', 'auth', 'db']

/** Networks, and the label that chooses among them. None leaves the choice to chance in Traefik. */
const attachments: readonly (readonly [networks: string[], label?: string])[] = [
  [['back', 'proxy']],
  [['back', 'proxy'], 'back'],
  [['back', 'side'], 'side'],
  [['side']],
  [['back']],
  [['back']],
  [['back'], 'proxy'],
]

/** Returns the host of Traefik's default rule. */
export const defaultHostOf = ({ provider, owner, shortName }: Workload): string =>
  provider === 'swarm' ? `${owner}-${shortName}` : `${shortName}-${owner}`

/** Writes a router's rule. */
export function ruleOf({ hosts: names, path }: Pick<Router, 'hosts' | 'path'>): string {
  const prefix = `PathPrefix(\`${path}\`)`
  const anyHost = names.map((name) => `Host(\`${name}\`)`).join(' || ')
  if (names.length === 0) return prefix
  return path === '/' ? anyHost : `(${anyHost}) && ${prefix}`
}

/** Lists the workloads that Docker's DNS gives Traefik for a name. */
export const lookUp = (workloads: readonly Workload[], host: string): Workload[] =>
  workloads
    .filter(({ name, shortName }) => name === host || shortName === host)
    .filter((one) => one.networks.some((name) => traefikNetworks.includes(name)))

/** Lists the anonymous requests to try: every path of every host, and the default hosts. */
export const probesOf = ({ workloads }: Setup): SetupProbe[] => [
  ...[false, true].flatMap((isTls) =>
    hosts.flatMap((host) => paths.map((path) => ({ isTls, host, path }))),
  ),
  ...workloads.flatMap((one) =>
    ['/', '/admin/'].map((path) => ({ isTls: false, host: defaultHostOf(one), path })),
  ),
]

/** Generates the set-up of a seed, with owners of these providers. */
export const generateSetup = (seed: number, providers: readonly Workload['provider'][]): Setup =>
  new SetupGenerator(seed).generate(providers)

class SetupGenerator {
  readonly #seed: number
  readonly #random: SeededRandom
  readonly #workloads: Workload[] = []
  readonly #file: Setup['file'] = { routers: [], middlewares: {}, servers: {} }
  /** The priorities in use. Between routers of equal priority, Traefik chooses by chance. */
  readonly #priorities = new Set<number>()
  readonly #tlsPercent: number

  constructor(seed: number) {
    this.#seed = seed
    this.#random = new SeededRandom(seed)
    this.#tlsPercent = this.#pick([0, 0, 30, 90])
  }

  generate(providers: readonly Workload['provider'][]): Setup {
    const workloads = this.#workloads
    const file = this.#file
    const owners = shuffled(['shop', 'blog', 'wiki'], this.#random)
    const [first = '', second = '', third = ''] = owners
    const hasReplica = this.#chance(20)
    for (const owner of hasReplica ? [first, second] : owners) {
      this.#addOwner(this.#pick(providers), owner, first)
    }
    const routed = workloads.filter(() => this.#chance(70))
    if (hasReplica) this.#addReplica(second, third)

    // Definitions come first, so that any router can name them.
    for (const { middlewares } of [file, file, ...routed.filter(() => this.#chance(60))]) {
      middlewares[this.#pick(['auth', 'lan', 'sso', 'gate'])] = this.#middleware()
    }
    for (const name of this.#some(shortNames, 0, 2)) file.servers[name] = this.#serverHost()

    for (const name of Object.keys(file.servers)) file.routers.push(this.#router(name, name))
    for (const one of routed) {
      for (const role of this.#some(['site', 'admin'], 1, 2)) {
        const name = this.#chance(25) ? role : `${defaultHostOf(one)}-${role}`
        one.routers.push(this.#router(name, one.backend, one))
      }
    }
    return { seed: this.#seed, isExposedByDefault: this.#chance(50), workloads, file }
  }

  /** @param partner - The owner with which a workload may share. */
  #addOwner(provider: Workload['provider'], owner: string, partner: string): void {
    for (const shortName of this.#some(shortNames, 1, 2)) {
      const [attached, networkLabel] = this.#chance(55) ? [['proxy']] : this.#pick(attachments)
      const workload = {
        provider,
        owner,
        sharedWith: this.#chance(30) ? this.#pick(['*', partner]) : undefined,
        shortName,
        name: provider === 'swarm' ? `${owner}_${shortName}` : `${owner}-${shortName}-1`,
        networks: attached,
        networkLabel,
        enable: this.#chance(75) || this.#pick([undefined, undefined, undefined, false]),
        admits: this.#chance(40),
        backend: this.#chance(35) ? shortName : `${owner}-${shortName}`,
        passesHost: this.#chance(80),
        routers: [],
        middlewares: {},
      }
      this.#workloads.push(workload)
      this.#priorities.add(ruleOf({ hosts: [defaultHostOf(workload)], path: '/' }).length)
    }
  }

  /** Deploys an owner's file again as `owner`. The copies also get the routers and middlewares that are added later. */
  #addReplica(original: string, owner: string): void {
    for (const one of this.#workloads.filter((it) => it.owner === original)) {
      this.#workloads.push({ ...one, owner, name: one.name.replace(original, owner) })
    }
  }

  #middleware(): SetupMiddleware {
    if (this.#chance(35)) return { kind: 'login', host: this.#serverHost() }
    if (this.#chance(50)) return { kind: 'password', password: this.#pick(passwords) }
    return { kind: this.#pick(['office', 'office', 'everyone', 'header']) }
  }

  /** Picks a host for which Docker's DNS has at most one answer. */
  #serverHost(): string {
    const names = this.#workloads.flatMap(({ name, shortName }) => [name, shortName, shortName])
    return this.#pick([
      '127.0.0.1',
      ...names.filter((it) => lookUp(this.#workloads, it).length < 2),
    ])
  }

  /** @param holder - Undefined for the dynamic file. */
  #router(name: string, ownBackend: string, holder?: Workload): Router {
    const isForAllHosts = this.#chance(20)
    const rule = isForAllHosts
      ? { hosts: [], path: this.#pick(['/admin', '/admin', '/api', '/']) }
      : {
          hosts: this.#some(hosts, 1, this.#pick([1, 1, 2])),
          path: this.#pick(['/', '/', '/', '/admin', '/admin/hook', '/api']),
        }

    const { length } = ruleOf(rule)
    let priority = this.#chance(isForAllHosts ? 70 : 25) ? this.#pick([1, 100, 1000]) : length
    while (this.#priorities.has(priority)) priority++
    this.#priorities.add(priority)

    const other = this.#pick(this.#workloads)
    const count = this.#pick(isForAllHosts ? [0, 1, 1, 1] : [0, 0, 0, 1, 1, 2])
    return {
      name,
      ...rule,
      isTls: this.#chance(this.#tlsPercent),
      priority: priority === length ? undefined : priority,
      middlewares: [...new Set(Array.from({ length: count }, () => this.#reference(holder)))],
      backend: this.#chance(85)
        ? ownBackend
        : this.#pick([`${other.backend}@${other.provider}`, 'web@file', 'noop@internal']),
    }
  }

  /** Picks a middleware of the holder itself, of any other source, or rarely of none. */
  #reference(holder?: Workload): string {
    const own = Object.keys((holder ?? this.#file).middlewares)
    if (own.length > 0 && this.#chance(50)) return this.#pick(own)
    if (this.#chance(5)) return 'missing'
    return this.#pick(
      [{ ...this.#file, provider: 'file' }, ...this.#workloads].flatMap(
        ({ middlewares, provider }) =>
          Object.keys(middlewares).map((it) =>
            provider === holder?.provider ? it : `${it}@${provider}`,
          ),
      ),
    )
  }

  #chance(percent: number): boolean {
    return this.#random.below(100) < percent
  }

  #pick<const Item>(items: readonly Item[]): Item {
    return items[this.#random.below(items.length)] as Item
  }

  #some(items: readonly string[], min: number, max: number): string[] {
    return shuffled(items, this.#random).slice(0, min + this.#random.below(max - min + 1))
  }
}
