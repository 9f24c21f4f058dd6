// The rule of who may call a service on an overlay network.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { NetworkIsolation } from '../docker.ts'
import { allowLabel, parseCallerNames, type CallerName } from '../labels/allow-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import { serviceByName, servingOf, stackOfService, type ServiceView } from '../service.ts'
import { isGrantedTo, type CallSource, type CallGrant, type CallGuard } from './call-grant.ts'

/** Returns the identity with which the tasks of a service call. */
export const callerIdentityOf = (service: ServiceView): CallSource => ({
  serviceId: service.id,
  stack: stackOfService(service),
})

/** The catalog, or a lookup by name among services that are only planned. */
type ServiceNames = CatalogReader | ((name: string) => ServiceView | undefined)

/** Resolves a name to a service of `ownStack`, else to the service with that full name, else to a stack. */
export function grantOf(
  services: ServiceNames,
  { name, ...port }: CallerName,
  ownStack?: string,
): CallGrant {
  if (name === '*') return port
  const find = (full: string) =>
    typeof services === 'function' ? services(full) : serviceByName(services, full)
  const sibling = ownStack === undefined ? undefined : find(`${ownStack}_${name}`)
  const service = sibling && stackOfService(sibling) === ownStack ? sibling : find(name)
  return service === undefined ? { stack: name, ...port } : { serviceId: service.id, ...port }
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
export function callGuardOf(
  services: ServiceNames,
  service: ServiceView,
  isolation: NetworkIsolation | undefined,
): CallGuard | undefined {
  const { labels } = servingOf(service)
  const hasLabel = allowLabel in labels
  if (!hasLabel && isolation === undefined) return undefined

  const stack = stackOfService(service)
  const byLabel = readLabel(labels, allowLabel) ?? []
  // Only its own label can open a service with a label to every container.
  const byNetwork = callersOfNetwork(isolation).filter(({ name }) => !hasLabel || name !== '*')
  const grants: CallGrant[] = [
    hasLabel || stack === undefined ? { serviceId: service.id } : { stack },
    ...byLabel.map((name) => grantOf(services, name, stack)),
    ...byNetwork.map((name) => grantOf(services, name)),
  ]
  const isOpen = grants.some((grant) => grant.port === undefined && isGrantedTo(grant, {}))
  return isOpen ? undefined : grants
}
