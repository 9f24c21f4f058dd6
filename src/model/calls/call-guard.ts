// The rule of who may call a service on an overlay network.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { NetworkIsolation } from '../docker.ts'
import { allowLabel, parseCallerNames, type CallerName } from '../labels/allow-label.ts'
import { readLabel } from '../labels/service-labels.ts'
import { serviceByName, servingOf, stackOfService, type ServiceView } from '../service.ts'

/** Who makes a call. A stand-alone container has neither field. */
export interface CallSource {
  readonly serviceId?: string | undefined
  readonly stack?: string | undefined
}

/** Admits the tasks of a service, those of a stack or, with neither, every container. Wire names. */
export interface CallGrant {
  readonly serviceId?: string
  readonly stack?: string
  /** The only TCP and UDP port that they may call. */
  readonly port?: number
}

/** All that a guarded service accepts on one network. */
export type CallGuard = readonly CallGrant[]

/** Whether a grant concerns a caller, on whichever port. */
export const isGrantedTo = ({ serviceId, stack }: CallGrant, caller: CallSource): boolean =>
  (serviceId === undefined || serviceId === caller.serviceId) &&
  (stack === undefined || stack === caller.stack)

/** Whether a call to a port is allowed. Without a guard, every call is. */
export const mayCall = (guard: CallGuard | undefined, caller: CallSource, port: number): boolean =>
  guard?.some((grant) => isGrantedTo(grant, caller) && (grant.port ?? port) === port) ?? true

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
  const byNetwork = (isolation?.Allow ?? []).flatMap((item) => parseCallerNames(item) ?? [])
  const grants: CallGrant[] = [
    hasLabel || stack === undefined ? { serviceId: service.id } : { stack },
    ...byLabel.map((name) => grantOf(services, name, stack)),
    ...byNetwork.map((name) => grantOf(services, name)),
  ]
  const isOpen = grants.some((grant) => grant.port === undefined && isGrantedTo(grant, {}))
  return isOpen ? undefined : grants
}
