// Decides which service or container a name means to the owner that uses it.
import { memoize } from '../../catalog-object.ts'
import { fileOwner, type EdgeService } from '../declarations.ts'
import { describeOwner } from '../ownership.ts'
import type { NetworkNames } from '../reach/reach.ts'
import type { EdgeSettings } from '../settings.ts'
import {
  allServices,
  describeRouteOwner,
  dnsOwner,
  isSuccessorOf,
  nameKey,
  ownerKey,
  ownerKeyOf,
  releaseCommand,
  routeOwnerOf,
  type NameBinding,
} from './bindings.ts'

/** A name in the labels of `user`, or in the dynamic file. */
export interface NameReference {
  readonly user: EdgeService
  readonly kind: string
  readonly name: string
}

/** What a compilation has made of a name. */
export interface NameUse extends NameReference {
  readonly target?: EdgeService
  /** The binding to store. If absent, a stored binding stays. */
  readonly binding?: NameBinding
  /** Only its binding to the DNS keeps the name from a service or container. */
  readonly hasNewcomer?: boolean
  /** A service has the name as its full name, which no stack or project brings along by accident. */
  readonly isServiceName?: boolean
  /** A sentence for the operator, with its remedy. */
  readonly problem?: string
}

/** A service, or the containers of one owner that share a name, oldest first. */
type Replicas = readonly [EdgeService, ...EdgeService[]]

/** Something that has the name. */
export interface NameCandidate {
  readonly owner: EdgeService
  /** The hash of a middleware's definition. */
  readonly digest?: number
  /** The definition names nothing, so it means the same for every owner. */
  readonly isSelfContained?: boolean
}

/** Whether an owner has bindings of its own for the middlewares and backends that it names. */
export const hasOwnBindings = (user: EdgeService): boolean =>
  user === fileOwner || user.container !== undefined

const fieldsOf = ({ user, kind, name }: NameReference) => ({
  User: kind === 'host' || hasOwnBindings(user) ? routeOwnerOf(user) : allServices,
  Kind: kind,
  Name: name,
})

const keyOf = (reference: NameReference): string => nameKey(fieldsOf(reference))

const nameInStack = ({ name, stack }: EdgeService): string =>
  stack !== '' && name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name

const ownName = ({ container, name }: EdgeService): string =>
  (container?.name ?? name).toLowerCase()

/** The names that a URL may have for a service: its full name, its name in its stack, and its aliases. */
export const hostNamesOf: (service: EdgeService) => ReadonlySet<string> = memoize(
  (one: EdgeService) =>
    new Set([ownName(one), nameInStack(one), ...one.aliases].map((it) => it.toLowerCase())),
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

/** Resolves the names of one compilation. A name that has a binding leads only to that owner. */
export class NameScope {
  /** The names that have been resolved, by `nameKey`. */
  readonly uses: Map<string, NameUse> = new Map()
  readonly #services: readonly EdgeService[]
  readonly #edgeNetworks: readonly string[]
  readonly #networkNames: NetworkNames
  readonly #bindings: ReadonlyMap<string, NameBinding>
  /** The settings are still as 0.8 stored them, where the file saw the short names of all stacks. */
  readonly #isUnscoped: boolean
  readonly #hasTraefikReach: boolean
  #byName: Map<string, EdgeService[]> | undefined

  /** @param services - All services and containers, oldest first. */
  constructor(
    settings: EdgeSettings,
    services: readonly EdgeService[],
    networkNames: NetworkNames,
  ) {
    const { Bindings: bindings } = settings
    this.#services = services
    this.#networkNames = networkNames
    this.#edgeNetworks = edgeNetworksOf(settings, networkNames)
    // A stack starts with the hosts of the Compose project of its name.
    const stored = bindings?.Names ?? []
    const inherited = stored
      .filter(({ User, Kind }) => Kind === 'host' && User.Node && !User.Name.startsWith('/'))
      .map((one) => ({ ...one, User: { Name: one.User.Name } }))
    this.#bindings = new Map([...inherited, ...stored].map((one) => [nameKey(one), one]))
    this.#isUnscoped = bindings === undefined
    this.#hasTraefikReach = settings.TraefikReach !== undefined
  }

  /**
   * Picks the definition of a middleware or a backend. If the user's owner has one, the binding does
   * not count.
   *
   * @param candidates - The likeliest first.
   * @returns A problem if the name is bound to an owner that has no definition now.
   */
  choose<Candidate extends NameCandidate>(
    reference: NameReference,
    candidates: readonly Candidate[],
  ): Candidate | string | undefined {
    const binding = this.#bindings.get(keyOf(reference))
    if (binding) this.uses.getOrInsert(keyOf(reference), reference)
    const ownedBy = (key: string) => candidates.find(({ owner }) => ownerKeyOf(owner) === key)
    if (!binding || candidates.length === 0 || ownedBy(ownerKeyOf(reference.user))) {
      return candidates[0]
    }

    const standsIn = ({ owner, digest, isSelfContained }: Candidate): boolean =>
      digest === binding.Digest && (isSelfContained || isSuccessorOf(owner, binding.Owner))
    return ownedBy(ownerKey(binding.Owner)) ?? candidates.find(standsIn) ?? describeLoss(binding)
  }

  /** Notes the definition that a name has led to, so that the name gets a binding. */
  bind(reference: NameReference, { owner, digest }: NameCandidate): void {
    if (owner === reference.user || owner === fileOwner) return
    // The labels of a service are not for every node, so neither is their hash.
    const Digest = owner.container && digest !== undefined && { Digest: digest }
    const binding = { ...fieldsOf(reference), Owner: routeOwnerOf(owner), ...Digest }
    this.uses.set(keyOf(reference), { ...reference, target: owner, binding })
  }

  /**
   * Finds the service, or the replicas of a container, that the host of a URL means to `user`.
   *
   * @returns Undefined if the name is left to the DNS, or a problem if it is ambiguous.
   */
  findHost(host: string, user: EdgeService): Replicas | string | undefined {
    const reference = { user, kind: 'host', name: host }
    const key = keyOf(reference)
    const stored = this.#bindings.get(key)
    const bound = stored?.Owner.Name === dnsOwner.Name ? undefined : stored
    const { name, named } = this.#bearersOf(host, user)

    const isOwn = (one: EdgeService): boolean => ownerKeyOf(one) === ownerKeyOf(user)
    const isSeen = (one: EdgeService): boolean =>
      this.#isVisible(one, name, user) || (this.#isUnscoped && user === fileOwner)
    // Without a new import, a name that 0.8 has left to the DNS stays there.
    const keepsDns = this.#isUnscoped || (stored !== undefined && !this.#hasTraefikReach)
    const mayTake = (one: EdgeService): boolean =>
      !(keepsDns && isNameSince09(one, host)) && (!stored || mayReplaceDns(one, stored))
    const isAllowed = (one: EdgeService): boolean =>
      bound
        ? ownerKeyOf(one) === ownerKey(bound.Owner) || isSuccessorOf(one, bound.Owner)
        : isSeen(one) && mayTake(one)
    // A container outside the edge's reach comes last. `TargetLimit` then refuses it, and says why.
    const tiers = [named.filter(isOwn), named.filter(isAllowed)]
    const reachable = tiers.map((tier) => tier.filter(isInReach))
    const found = likeliest(firstFilled(...reachable, ...tiers), name, user)
    if (found.length > 1) {
      this.uses.set(key, reference)
      return `${host} may be ${found.map(([one]) => one.name).join(' or ')}; use the full name`
    }

    const [replicas] = found
    if (replicas === undefined) {
      const problem = bound
        ? named[0] && describeLoss(bound)
        : describeDnsUse(reference, named, isSeen, stored)
      // No new owner can have a domain name, or an address.
      const isNew = !stored && !/[.:]/.test(this.#splitNetwork(host).name)
      const binding = isNew && { binding: this.#dnsBindingOf(reference) }
      const hasNewcomer = !bound && named.some((one) => isSeen(one) && isInReach(one))
      const isServiceName = named.some((one) => !one.container && ownName(one) === name)
      this.uses.set(key, {
        ...reference,
        hasNewcomer,
        isServiceName,
        ...binding,
        ...(problem && { problem }),
      })
      return undefined
    }

    const [target] = replicas
    if (!isInReach(target)) return replicas

    // After a takeover the name stays with the project, to which the site may return.
    const isKept = bound !== undefined && !isOwn(target)
    const binding = isKept ? bound : { ...fieldsOf(reference), Owner: routeOwnerOf(target) }
    const isOutside = !isOwn(target) && !binding.Owner.Node && !this.#isVisible(target, name, user)
    const problem = `${host} still leads to ${describeOwner(target)}, which is on none of ${networksOf(user)}; if that is meant, write ${target.name}, and otherwise run ${releaseCommand(host)}`
    this.uses.set(key, { ...reference, target, binding, ...(isOutside && { problem }) })
    return replicas
  }

  /** Returns the binding of a name that nothing has. Where a name has led under 0.8 is not known. */
  #dnsBindingOf(reference: NameReference): NameBinding {
    const isVacant = reference.user === fileOwner && !this.#isUnscoped
    return { ...fieldsOf(reference), Owner: dnsOwner, ...(isVacant && { IsVacant: true }) }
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
      ownerKeyOf(one) === ownerKeyOf(user) || this.#isVisible(one, whole, user)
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
    if (other.container || ownName(other) === name) return true
    // An alias such as `login.example.com` would take the place of a server outside the cluster.
    if (name.includes('.') && other.isScoped && other.kept.size === 0) return false
    const networks = user === fileOwner ? this.#edgeNetworks : user.networks
    return other.networks
      .filter((id) => networks.includes(id))
      .flatMap((id) => [nameInStack(other), ...(other.aliasesByNetwork?.get(id) ?? [])])
      .some((one) => one.toLowerCase() === name)
  }
}

/**
 * Whether a name that was left to the DNS has meant `other` all along: it is a full name that includes
 * the owner, or `other` existed already, in a Swarm or on a node that had not reported it yet.
 */
function mayReplaceDns(other: EdgeService, { Name, Since = 0 }: NameBinding): boolean {
  const owner = routeOwnerOf(other).Name.toLowerCase()
  const hasOwner = Name.startsWith(`${owner}_`) || Name.startsWith(`${owner}-`)
  if (hasOwner && Name === ownName(other)) return true
  return other.container ? other.order <= Since : !other.isScoped || other.isImported === true
}

/** Whether a host means `other` only as `NAME.NETWORK` or as a container's alias, which 0.8 did not resolve. */
export const isNameSince09 = (other: EdgeService, host: string): boolean =>
  other.container
    ? host !== ownName(other) && host !== other.container.service?.toLowerCase()
    : !hostNamesOf(other).has(host.replace(/^tasks\./, ''))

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
      group.filter((one) => ownName(one) === name).slice(0, 1),
      group.filter(({ container }) => container?.service?.toLowerCase() === name),
      group,
    ),
  )

  const byOwner = Map.groupBy(closest, (one) => (one.container ? ownerKeyOf(one) : one.id))
  const found = [...byOwner.values()].flatMap(([oldest, ...others]): Replicas[] =>
    oldest ? [[oldest, ...others]] : [],
  )
  const containers = found.filter(([{ container }]) => container)
  const services = found.filter(([{ container }]) => !container)
  return user.container ? firstFilled(containers, services) : firstFilled(services, containers)
}

const networksOf = (user: EdgeService): string =>
  user === fileOwner ? "the edge's networks" : 'its networks'

const describeLoss = ({ Name, Owner }: NameBinding): string =>
  `${Name} is bound to ${describeRouteOwner(Owner)}, where it cannot be reached now; to let another owner have it, run ${releaseCommand(Name)}`

/** Explains why a name is left to the DNS, although the services or containers in `named` have it. */
function describeDnsUse(
  { user, name }: NameReference,
  named: readonly EdgeService[],
  isSeen: (one: EdgeService) => boolean,
  stored: NameBinding | undefined,
): string | undefined {
  const newcomer = named.find((one) => isSeen(one) && isInReach(one))
  if (newcomer && stored?.IsVacant) {
    return `${name} goes to ${describeOwner(newcomer)} once the leader has found that the DNS does not know it; if this takes over a few seconds, as it may for a login server, run ${releaseCommand(name)}`
  }
  if (newcomer) {
    return `${name} stays with the DNS, because it was in use before ${describeOwner(newcomer)} had that name; to lead it there, run ${releaseCommand(name)}, and otherwise write the server's full domain name`
  }

  // A router warns of such a name in labels.
  const other = named.find((one) => !isSeen(one))
  if (!other || user !== fileOwner || /^(?!tasks\.).*\./.test(name)) return undefined
  return `${name} is left to the DNS, because ${describeOwner(other)} has that name on none of ${networksOf(user)}; if that service is meant, write ${other.name}, or add its network with \`meshctl edge update --reach-add\``
}
