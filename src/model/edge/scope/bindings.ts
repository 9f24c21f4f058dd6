// The record of which owner has which name. It is stored as JSON, so field names are wire names.
import { hash32 } from '#mesh/base/hash.ts'
import { fileOwner, type EdgeService } from '../declarations.ts'

/** A stack, a Compose project, a lone service or container, or the dynamic file. */
export interface RouteOwner {
  /** The stack or project, `/NAME` for a lone service or container, or empty for the file. */
  readonly Name: string
  /** The node of a project or container. */
  readonly Node?: string
}

/** Says which owner a name in the labels of `User`, or in the file, leads to. */
export interface NameBinding {
  readonly User: RouteOwner
  /** `host` for the host of a URL, or such as `http middleware` and `tcp service`. */
  readonly Kind: string
  readonly Name: string
  readonly Owner: RouteOwner
  /** The hash of a container's middleware, by which the same definition is known elsewhere. */
  readonly Digest?: number
  /** When the name was left to the DNS, in seconds since 1970. */
  readonly Since?: number
  /** The file's name is left to the DNS, where it has had no address so far; see `vacant-names.ts`. */
  readonly IsVacant?: true
}

/** The `Owner` of a host that no service or container had. */
export const dnsOwner: RouteOwner = { Name: '(dns)' }

/** The `User` of a middleware that services name. They share its binding, so the record stays small. */
export const allServices: RouteOwner = { Name: '(services)' }

/** Says that containers had a host before any service named it. */
export interface HostBinding {
  /** See `sitesOf`. */
  readonly Name: string
  readonly Owner: RouteOwner
  /** The `order` of the newest service at that time. */
  readonly Order: number
  /** By `ownerHashOf` each further owner: the `Order` at which it was first served on the host. */
  readonly LaterOrders?: Readonly<Record<number, number>>
  /** Services had a rule for all hosts with this path or entry point too. It binds only later services. */
  readonly IsShared?: true
  /** The keys of the other owners whose containers named the host at that time. */
  readonly NamedBy?: readonly string[]
  /** The hashes of the containers' routes that have been served on the host. */
  readonly Claims?: readonly number[]
  /** For a guarded host: the result of `digestGuards`, and the hashes of its containers' ids. */
  readonly Guards?: { readonly Digest: number; readonly Containers: readonly number[] }
  /** After a takeover: the ids of the services whose guards have been compared. */
  readonly TakenBy?: readonly string[]
  /** When a stack took the host from an absent project, in seconds since 1970. */
  readonly TakenAt?: number
}

/** Whether a binding keeps its site from a service. */
export const bindsService = (binding: HostBinding | undefined, { order }: EdgeService): boolean =>
  binding !== undefined && (!binding.IsShared || binding.Order < order)

/** An owner of containers with routes or middlewares. */
export interface RecordedOwner extends RouteOwner {
  /** It was there before its node was chosen, or before the upgrade from 0.8. */
  readonly IsOriginal?: true
  /** For an original owner: the backends that it has declared or named; see `backendsOf`. */
  readonly Backends?: readonly number[]
}

/** What the leader has recorded about the names of the edge. */
export interface EdgeBindings {
  readonly Names: readonly NameBinding[]
  readonly Hosts: readonly HostBinding[]
  /** Oldest first. */
  readonly Owners: readonly RecordedOwner[]
  /** By node: when its containers were first recorded, in seconds since 1970. */
  readonly ListedAt: Readonly<Record<string, number>>
}

/** The bindings of a new edge. */
export const noBindings: EdgeBindings = { Names: [], Hosts: [], Owners: [], ListedAt: {} }

/** Returns the owner of a service or a container. */
export function routeOwnerOf(service: EdgeService): RouteOwner {
  const { container, stack, name } = service
  if (container) return { Name: container.project ?? `/${container.name}`, Node: container.node }
  return { Name: service === fileOwner ? '' : stack || `/${name}` }
}

/** Identifies an owner. */
export const ownerKey = ({ Name, Node = '' }: RouteOwner): string => `${Node}/${Name}`

/** Identifies the owner of a service or a container. */
export const ownerKeyOf = (service: EdgeService): string => ownerKey(routeOwnerOf(service))

/** Identifies the owner of a container in a few bytes, however long its name is. */
export const ownerHashOf = (container: EdgeService): number => hash32(ownerKeyOf(container))

/**
 * Returns the `Order` since which the owner of a container has had a site, or undefined if it was never
 * served there. A later project does not get the age of the first, or it could displace an older service.
 */
export function orderOnSite(binding: HostBinding, container: EdgeService): number | undefined {
  const isFirst = !container.isScoped || ownerKeyOf(container) === ownerKey(binding.Owner)
  return isFirst ? binding.Order : binding.LaterOrders?.[ownerHashOf(container)]
}

/** Whether an owner is a service or container outside of stacks and projects. */
export const isLoneOwner = ({ Name }: RouteOwner): boolean => Name.startsWith('/')

/** Identifies the use of a name. */
export const nameKey = ({ User, Kind, Name }: Omit<NameBinding, 'Owner'>): string =>
  `${ownerKey(User)} ${Kind} ${Name}`

/** Whether a service belongs to the stack that has the name of a Compose project. */
export const isSuccessorOf = ({ container, stack }: EdgeService, project: RouteOwner): boolean =>
  container === undefined && stack !== '' && stack === project.Name

/** Names an owner for operators. */
export function describeRouteOwner({ Name, Node }: RouteOwner): string {
  if (Name === '') return 'the dynamic file'
  if (Name.startsWith('/')) return `${Node ? 'container' : 'service'} ${Name.slice(1)}`
  return `${Node ? 'Compose project' : 'stack'} ${Name}`
}

/** The command that releases a name. A container may have chosen the name, so only a plain one is shown. */
export const releaseCommand = (name: string): string =>
  `\`meshctl edge update --binding-rm ${/^[\w:/][\w.:@/-]*$/.test(name) ? name : 'NAME'}\``

/** Removes the bindings of some names, which then go to whatever has them now. */
export const withoutNames = (bindings: EdgeBindings, names: readonly string[]): EdgeBindings => ({
  ...bindings,
  Names: bindings.Names.filter(({ Name }) => !names.includes(Name)),
  Hosts: bindings.Hosts.filter(({ Name }) => !names.includes(Name)),
})
