// The owner of a route: a stack, a Compose project, a service or container on its own, or the dynamic file.
import { fileOwner, type EdgeService } from './declarations.ts'

/** The label that lists the owners which may use the guarded tasks, or the hosts, of a service. */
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

/** Returns the name of a service's stack or a container's project, or else its own name. */
export const ownerNameOf = ({ container, stack, name }: EdgeService): string =>
  container ? (container.project ?? container.name) : stack || name

const ownerKeys = new WeakMap<EdgeService, string>([[fileOwner, 'file']])

/** Identifies an owner. The key of a project has its node, so no node can join the project of another node. */
export const ownerKeyOf = (service: EdgeService): string =>
  ownerKeys.getOrInsertComputed(service, buildOwnerKey)

function buildOwnerKey(service: EdgeService): string {
  const { container, stack } = service
  const name = ownerNameOf(service)
  if (container === undefined) return `${stack ? 'stack' : 'service'}/${name}`
  return `${container.project === undefined ? 'container' : 'project'}/${container.node}/${name}`
}

/** Whether two services belong to one stack, or two containers to one Compose project. */
export const isSameOwner = (left: EdgeService, right: EdgeService): boolean =>
  left === right || ownerKeyOf(left) === ownerKeyOf(right)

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

/** Whether the `mesh.route.share-with` label of `owner` names `other`, its stack or its project. */
export const isSharedWith = (owner: EdgeService, other: EdgeService): boolean =>
  owner.sharedWith.some(
    (name) => name === '*' || name === ownerNameOf(other) || name === other.name,
  )

/** Says how `owner` would allow `other`. A container chooses its own names, so only a plain name is shown. */
export function shareHintOf(owner: EdgeService, other: EdgeService): string {
  const name = ownerNameOf(other)
  const names = [...owner.sharedWith, name].map((it) => (/^[\w.-]{1,128}$/.test(it) ? it : 'NAME'))
  return `give ${owner.name} the label ${shareLabel}=${names.join(',')}`
}
