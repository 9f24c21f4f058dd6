// Decides which service or container the host of a URL means, as Docker's DNS would for Traefik.
import { memoize } from '../../catalog-object.ts'
import { fileOwner, type EdgeService, type NetworkNames } from '../declarations.ts'
import { isSameOwner, ownerKeyOf } from '../ownership.ts'
import type { EdgeSettings } from '../settings.ts'
import type { NameUser } from './names.ts'

/** A service, or the containers of one owner that share a name. */
type Replicas = readonly [EdgeService, ...EdgeService[]]

const nameInStack = ({ name, stack }: EdgeService): string =>
  stack !== '' && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name

/** Returns the full name of a service or a container, which no other stack or project brings along. */
export const fullNameOf = ({ container, name }: EdgeService): string =>
  (container?.name ?? name).toLowerCase()

/** The names that a URL may have for a service: its full name, its name in its stack, and its aliases. */
export const hostNamesOf: (service: EdgeService) => ReadonlySet<string> = memoize(
  (one: EdgeService) =>
    new Set([fullNameOf(one), nameInStack(one), ...one.aliases].map((it) => it.toLowerCase())),
)

const isInReach = ({ container }: EdgeService): boolean => container?.reach !== 'outside'

const firstFilled = <Item>(...lists: Item[][]): Item[] => lists.find((it) => it.length > 0) ?? []

/** Lists the names and ids of the networks on which the dynamic file sees the short names of services. */
function edgeNetworksOf(settings: EdgeSettings, networkNames: NetworkNames): string[] {
  const { Containers = [], TraefikReach, Reach = [] } = settings
  const preferred = [settings, ...Containers].flatMap(({ Network }) => Network?.split(',') ?? [])
  const names = [...(TraefikReach?.Networks ?? preferred), ...Reach]
  return [...names, ...[...networkNames].flatMap(([id, name]) => (names.includes(name) ? id : []))]
}

/** Resolves the hosts in the URLs of one compilation. */
export class HostNames {
  readonly #services: readonly EdgeService[]
  readonly #edgeNetworks: readonly string[]
  readonly #networkNames: NetworkNames
  #byName: Map<string, EdgeService[]> | undefined

  constructor(
    settings: EdgeSettings,
    services: readonly EdgeService[],
    networkNames: NetworkNames,
  ) {
    this.#services = services
    this.#networkNames = networkNames
    this.#edgeNetworks = edgeNetworksOf(settings, networkNames)
  }

  /**
   * Finds the service, or the replicas of a container, that the host of a URL means to `user`.
   *
   * @returns Undefined if the name is left to the DNS, or a problem if it is ambiguous.
   */
  find(host: string, { service: user, seesContainers }: NameUser): Replicas | string | undefined {
    const { name, named } = this.#bearersOf(host, user)
    const candidates = seesContainers ? named : named.filter(({ container }) => !container)
    const own = candidates.filter((one) => isSameOwner(one, user))
    const visible = candidates.filter((one) => this.#isVisible(one, name, user))

    // A container outside the edge's reach comes last. `TargetLimit` then refuses it, and says why.
    const nearest = firstFilled(own.filter(isInReach), visible.filter(isInReach), own, visible)
    const found = likeliest(nearest, name, user)
    if (found.length <= 1) return found[0]
    return `${host} may be ${found.map(([one]) => one.name).join(' or ')}; use the full name`
  }

  /** Splits `NAME.NETWORK`. Only the edge's networks count, because anybody may name a network `com`. */
  #splitNetwork(host: string): { name: string; network?: string } {
    const [name = '', ...rest] = host.split('.')
    const suffix = name === 'tasks' ? '' : rest.join('.')
    const network = this.#edgeNetworks.find((it) => it.toLowerCase() === suffix)
    return network ? { name, network } : { name: host }
  }

  /** Lists what a host may mean to `user`, with the part of the host that is their name. */
  #bearersOf(host: string, user: EdgeService): { name: string; named: EdgeService[] } {
    const whole = host.replace(/^tasks\./, '')
    const named = this.#named(whole).filter((one) => !one.container || mayName(user, one, host))
    const { name, network } = this.#splitNetwork(host)
    const counts = (one: EdgeService): boolean =>
      isSameOwner(one, user) || this.#isVisible(one, whole, user)
    if (network === undefined || named.some(counts)) return { name: whole, named }

    const isOnNetwork = (one: EdgeService): boolean =>
      one.container
        ? mayName(user, one, name) && one.container.networks?.includes(network) === true
        : one.networks.some((id) => (this.#networkNames.get(id) ?? id) === network)
    return { name, named: this.#named(name).filter(isOnNetwork) }
  }

  /** Lists the services and containers that have a name. */
  #named(name: string): EdgeService[] {
    if (this.#byName === undefined) {
      this.#byName = new Map()
      for (const one of this.#services) {
        for (const key of hostNamesOf(one)) this.#byName.getOrInsert(key, []).push(one)
      }
    }
    return this.#byName.get(name) ?? []
  }

  /**
   * Whether `user` sees a name of another owner. A service's full name counts everywhere, and its
   * other names only on a common network, as in Docker's DNS.
   */
  #isVisible(other: EdgeService, name: string, user: EdgeService): boolean {
    if (other.container || fullNameOf(other) === name) return true
    const networks = user === fileOwner ? this.#edgeNetworks : user.networks
    return other.networks
      .filter((id) => networks.includes(id))
      .flatMap((id) => [nameInStack(other), ...(other.aliasesByNetwork?.get(id) ?? [])])
      .some((one) => one.toLowerCase() === name)
  }
}

/** Whether a host may mean a container: only to the file and on its node, and only without a dot. */
const mayName = (user: EdgeService, { container }: EdgeService, host: string): boolean =>
  !/\.|^localhost$/.test(host) && (user === fileOwner || user.container?.node === container?.node)

/**
 * Narrows the bearers of a name, and groups the replicas. A full name precedes a Compose service, and that
 * an alias. Only for a container do containers precede services.
 */
function likeliest(all: readonly EdgeService[], name: string, user: EdgeService): Replicas[] {
  const groups = Map.groupBy(all, ({ container }) => container?.node)
  const closest = [...groups.values()].flatMap((group) =>
    firstFilled(
      group.filter((one) => fullNameOf(one) === name).slice(0, 1),
      group.filter(({ container }) => container?.service?.toLowerCase() === name),
      group,
    ),
  )

  const byOwner = Map.groupBy(closest, (one) => (one.container ? ownerKeyOf(one) : one.id))
  const found = [...byOwner.values()].flatMap(([first, ...others]): Replicas[] =>
    first ? [[first, ...others]] : [],
  )
  const containers = found.filter(([{ container }]) => container)
  const services = found.filter(([{ container }]) => !container)
  return user.container ? firstFilled(containers, services) : firstFilled(services, containers)
}
