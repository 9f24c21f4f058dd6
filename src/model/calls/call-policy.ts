// The rule of who may call a service on an overlay network.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { memoize } from '../catalog-object.ts'
import type { NetworkIsolation } from '../docker.ts'
import { callersLabel, parseCallerNames, type CallerName } from '../labels/callers-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import {
  oneOffsOf,
  serviceByName,
  servingOf,
  stackOfService,
  type ServiceView,
} from '../service.ts'
import { isGrantedTo, type CallSource, type CallGrant, type CallPolicy } from './call-grant.ts'

/** Returns the identity with which the tasks of a service call. */
export const callerIdentityOf = (service: ServiceView): CallSource => ({
  serviceId: service.id,
  stack: stackOfService(service),
})

/** The catalog, or a lookup by name among services that are only planned. */
type ServiceNames = CatalogReader | ((name: string) => ServiceView | undefined)

/** A service that was removed, and whose tasks may still call. */
export interface RemovedService {
  readonly id: string
  readonly name: string
  readonly stack?: string
}

/** Returns the full name of the service that a caller's name means, and a test for its stack. */
function meaningOf({ name, kind }: CallerName, ownStack?: string) {
  const isSibling = kind === undefined && ownStack !== undefined
  return {
    fullName: isSibling ? `${ownStack}_${name}` : name,
    isInScope: (stack?: string): boolean => !isSibling || stack === ownStack,
  }
}

/** Returns the grants that a caller's name still gives to removed services. */
function grantsToRemoved(
  removed: readonly RemovedService[],
  caller: CallerName,
  ownStack?: string,
): CallGrant[] {
  const { name: _name, kind, ...port } = caller
  if (kind === 'stack') return []
  const { fullName, isInScope } = meaningOf(caller, ownStack)
  return removed
    .filter(({ name, stack }) => name === fullName && isInScope(stack))
    .map(({ id }) => ({ serviceId: id, ...port }))
}

/**
 * Resolves a caller's name. Without a prefix, it means that service of `ownStack`, or outside a stack
 * the service with that full name. Returns undefined while there is no such service.
 */
export function grantOf(
  services: ServiceNames,
  caller: CallerName,
  ownStack?: string,
): CallGrant | undefined {
  const { name, kind, ...port } = caller
  if (name === '*') return port
  if (kind === 'stack') return { stack: name, ...port }

  const { fullName, isInScope } = meaningOf(caller, ownStack)
  const service =
    typeof services === 'function' ? services(fullName) : serviceByName(services, fullName)
  if (service === undefined || !isInScope(stackOfService(service))) return undefined
  return { serviceId: service.id, ...port }
}

/** Returns the shortest name for a service in a label of `ownStack`, or else outside a stack. */
export function callerNameOf(service: ServiceView, ownStack?: string): string {
  const prefix = ownStack === undefined ? '' : `${ownStack}_`
  const isInScope = ownStack === undefined || stackOfService(service) === ownStack
  const bare = isInScope && service.name.startsWith(prefix) ? service.name.slice(prefix.length) : ''
  return parseCallerNames(bare)?.length === 1 ? bare : `service/${service.name}`
}

/** Returns the items of a network's `--allow`. */
export const callersOfNetwork = (isolation: NetworkIsolation | undefined): readonly CallerName[] =>
  isolation === undefined ? [] : parseIsolation(isolation)

/** Each of a shared network's hundreds of services needs the same items. */
const parseIsolation = memoize(({ Allow }: NetworkIsolation): readonly CallerName[] =>
  Allow.flatMap((item) => parseCallerNames(item) ?? []),
)

/**
 * Returns what a service accepts on a network, or undefined if it accepts every call. A malformed
 * label, which a snapshot may hold, names no caller.
 *
 * @param isolation - That of the network, if it is isolated.
 * @param removed - A name admits these services too, so that their tasks can make their last calls.
 */
export function callPolicyOf(
  services: ServiceNames,
  service: ServiceView,
  isolation: NetworkIsolation | undefined,
  removed: readonly RemovedService[] = [],
): CallPolicy | undefined {
  const { labels } = servingOf(service)
  const hasLabel = callersLabel in labels
  if (!hasLabel && isolation === undefined) return undefined

  const stack = stackOfService(service)
  const byLabel = readLabel(labels, callersLabel) ?? []
  // Only its own label can open a service with a label to every container.
  const byNetwork = callersOfNetwork(isolation).filter(({ name }) => !hasLabel || name !== '*')
  const grants: CallGrant[] = [
    hasLabel || stack === undefined ? { serviceId: service.id } : { stack },
    ...byLabel.flatMap((name) => grantOf(services, name, stack) ?? []),
    ...byNetwork.flatMap((name) => grantOf(services, name) ?? []),
    ...byLabel.flatMap((name) => grantsToRemoved(removed, name, stack)),
    ...byNetwork.flatMap((name) => grantsToRemoved(removed, name)),
  ]
  const isOpen = grants.some((grant) => grant.port === undefined && isGrantedTo(grant, {}))
  return isOpen ? undefined : grants.flatMap((grant) => withOneOffs(services, grant))
}

/** Extends the grant to a service to its one-offs. */
function withOneOffs(services: ServiceNames, grant: CallGrant): CallGrant[] {
  if (typeof services === 'function' || grant.serviceId === undefined) return [grant]
  const oneOffs = oneOffsOf(services, grant.serviceId)
  return [grant, ...oneOffs.map(({ id }) => ({ ...grant, serviceId: id }))]
}
