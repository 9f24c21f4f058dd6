// The rule of who may call a service on an overlay network.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { NetworkIsolation } from '../docker.ts'
import { allowLabel, parseCallerNames, type CallerName } from '../labels/allow-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import { serviceByName, servingOf, stackOfService, type ServiceView } from '../service.ts'
import { isGrantedTo, type CallSource, type CallGrant, type CallPolicy } from './call-grant.ts'

/** Returns the identity with which the tasks of a service call. */
export const callerIdentityOf = (service: ServiceView): CallSource => ({
  serviceId: service.id,
  stack: stackOfService(service),
})

/** The catalog, or a lookup by name among services that are only planned. */
type ServiceNames = CatalogReader | ((name: string) => ServiceView | undefined)

/**
 * Resolves a name to a service of `ownStack`, else to that stack itself, else to the service with that
 * full name, else to a stack. Returns undefined for `service/NAME` while there is no such service.
 */
export function grantOf(
  services: ServiceNames,
  { name, kind, ...port }: CallerName,
  ownStack?: string,
): CallGrant | undefined {
  if (name === '*') return port
  const find = (full: string) =>
    typeof services === 'function' ? services(full) : serviceByName(services, full)
  const grantTo = (service?: ServiceView) => service && { serviceId: service.id, ...port }
  const toStack = { stack: name, ...port }
  if (kind !== undefined) return kind === 'stack' ? toStack : grantTo(find(name))

  const sibling = ownStack === undefined ? undefined : find(`${ownStack}_${name}`)
  if (sibling && stackOfService(sibling) === ownStack) return grantTo(sibling)
  return name === ownStack ? toStack : (grantTo(find(name)) ?? toStack)
}

/** Returns the items of a network's `--allow`. */
export const callersOfNetwork = (isolation: NetworkIsolation | undefined): CallerName[] =>
  (isolation?.Allow ?? []).flatMap((item) => parseCallerNames(item) ?? [])

/**
 * Returns what a service accepts on a network, or undefined if it accepts every call. A malformed
 * label, which a snapshot may hold, names no caller.
 *
 * @param isolation - That of the network, if it is isolated.
 */
export function callPolicyOf(
  services: ServiceNames,
  service: ServiceView,
  isolation: NetworkIsolation | undefined,
): CallPolicy | undefined {
  const { labels } = servingOf(service)
  const hasLabel = allowLabel in labels
  if (!hasLabel && isolation === undefined) return undefined

  const stack = stackOfService(service)
  const byLabel = readLabel(labels, allowLabel) ?? []
  // Only its own label can open a service with a label to every container.
  const byNetwork = callersOfNetwork(isolation).filter(({ name }) => !hasLabel || name !== '*')
  const grants: CallGrant[] = [
    hasLabel || stack === undefined ? { serviceId: service.id } : { stack },
    ...byLabel.flatMap((name) => grantOf(services, name, stack) ?? []),
    ...byNetwork.flatMap((name) => grantOf(services, name) ?? []),
  ]
  const isOpen = grants.some((grant) => grant.port === undefined && isGrantedTo(grant, {}))
  return isOpen ? undefined : grants
}
