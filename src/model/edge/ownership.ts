// The stack that a route belongs to, and what exempts it from the rules between stacks.
import { hash32 } from '#mesh/base/hash.ts'
import {
  fileOwner,
  type BackendDeclaration,
  type EdgeService,
  type RouterDeclaration,
} from './declarations.ts'

/** The label that lists the stacks which may take the requests, or use the tasks, of a service. */
export const shareLabel = 'mesh.route.share-with'
/**
 * The label that, with `allow`, lets the routes of a service get paths with `%2F` or `%5C` even on
 * a host with a guarded path rule.
 */
export const separatorsLabel = 'mesh.route.escaped-separators'
/**
 * The label that turns the normalization of request paths off for the routes of one service, as
 * Traefik's `sanitizePath`.
 */
export const sanitizePathLabel = 'mesh.route.sanitize-path'

/** Identifies the stack of a service. A service outside a stack, or the dynamic file, is its own. */
export const stackKeyOf = ({ stack, id }: EdgeService): string => (stack === '' ? `#${id}` : stack)

/** Whether two services belong to one stack, or two containers to one Compose project. */
export const isSameStack = (left: EdgeService, right: EdgeService): boolean =>
  left.stack === right.stack
    ? left.stack !== '' || left.id === right.id
    : isSameProject(left, right)

const isSameProject = (
  { container: left }: EdgeService,
  { container: right }: EdgeService,
): boolean =>
  left?.project !== undefined && left.project === right?.project && left.node === right.node

/** Whether `left` is the older service, or its stack is the older one. The file is the oldest. */
export type AgeOrder = (left: EdgeService, right: EdgeService) => boolean

/**
 * Returns a function that compares two services, or their stacks, by age.
 *
 * @param services - Oldest first.
 */
export function ageOrderOf(services: readonly EdgeService[]): AgeOrder {
  let ages: ReadonlyMap<EdgeService | string, number> | undefined
  const ageOf = (key: EdgeService | string): number => {
    ages ??= new Map<EdgeService | string, number>(
      services
        .flatMap((service, age) => [[service, age] as const, [stackKeyOf(service), age] as const])
        .toReversed(),
    )
    return ages.get(key) ?? -1
  }
  // `rankContainers` has already ordered the containers by their owners.
  return (left, right) =>
    ageOf(left) < ageOf(right) ||
    (!left.container && ageOf(stackKeyOf(left)) < ageOf(stackKeyOf(right)))
}

/** Names a service, a container or the dynamic file for operators. */
export const describeOwner = (service: EdgeService): string =>
  service === fileOwner
    ? 'the dynamic file'
    : `${service.container ? 'container' : 'service'} ${service.name}`

/**
 * Returns Traefik's provider for the names that labels declare: `swarm` for a service, and `docker`
 * for a container.
 */
export const labelProviderOf = ({ container }: EdgeService): string =>
  container === undefined ? 'swarm' : 'docker'

const shareNameOf = ({ container, stack, name }: EdgeService): string =>
  container ? (container.project ?? container.name) : stack || name

/** Whether the `mesh.route.share-with` label of `owner` names `other`, its stack or its project. */
export const isSharedWith = (owner: EdgeService, other: EdgeService): boolean =>
  owner.sharedWith.some(
    (name) => name === '*' || name === shareNameOf(other) || name === other.name,
  )

/** The label with which an owner would allow `other`. The dynamic file has no name to list. */
export const shareLabelFor = (other: EdgeService): string =>
  `${shareLabel}=${other === fileOwner ? '*' : shareNameOf(other)}`

/**
 * Hashes a router or a backend. The hash changes with whatever decides which requests a router
 * takes, or which services share a backend.
 */
export function fingerprintOf(declaration: RouterDeclaration | BackendDeclaration): number {
  const { protocol, name } = declaration
  if (!('rule' in declaration)) return hash32(`${protocol}/${name}`)
  const { rule, priority, entryPoints, tls, backend } = declaration.declared ?? declaration
  const ownName = declaration.declared?.name ?? name
  return hash32(JSON.stringify([protocol, ownName, rule, priority, entryPoints, tls, backend]))
}

/** Whether the service had this declaration at its import. */
export const isKept = (
  { kept }: EdgeService,
  declaration: RouterDeclaration | BackendDeclaration,
): boolean => kept.size > 0 && kept.has(fingerprintOf(declaration))

/** Whether a declaration must leave all that older owners have as it is; see `EdgeService.isScoped`. */
export const isConfined = (
  service: EdgeService,
  declaration: RouterDeclaration | BackendDeclaration,
): boolean => service.isScoped === true && !isKept(service, declaration)
