// Stores a service with another spec in a pass of the leader, and rolls one back.
import type { PortConfig, Service, ServiceDeploy, ServiceSpec } from '#model/docker.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { overlayIdsOf } from '#model/network.ts'
import { rollBack, type RollbackRequest } from '#model/rollback.ts'
import { serviceClaims, servicesInStack, stackOfService, type ServiceView } from '#model/service.ts'
import type { ChangeSet } from '../change-set.ts'
import { withHeldRoutes } from '../held-routes.ts'

/** Replaces the body of a service, and holds the networks and the ports of its new spec. */
export function storeSpec(changeSet: ChangeSet, service: ServiceView, body: Service): void {
  // The write of a network makes its removal at the same time fail.
  const joined = overlayIdsOf(body.Spec.TaskTemplate).filter(
    (id) => !service.template.overlayIds.includes(id),
  )
  for (const id of joined) changeSet.allocator.retain(id)

  const { IsImported } = service.body
  changeSet.replaceService(
    service,
    { ...body, ...(IsImported && { IsImported }) },
    serviceClaims(body),
  )
}

/** Lists the ports that other services of the stack give up in this pass. */
export function freedPortsFor(
  changeSet: ChangeSet,
  service: ServiceView,
  spec: ServiceSpec,
): PortConfig[] {
  if (!spec.EndpointSpec?.Ports?.length) return []
  return servicesInStack(changeSet.catalog, stackOfService(service) ?? '').flatMap((stored) => {
    const { Ports: now = [] } = changeSet.service(stored.id)?.body.Endpoint ?? {}
    const { Ports: before = [] } = stored.body.Endpoint
    return now === before ? [] : before.filter((port) => !now.some((it) => jsonEqual(it, port)))
  })
}

/**
 * Rolls a service back, by its `rollback_config`. Returns why that is not possible, or null.
 *
 * @param Deploy - The service's part in its release afterwards, unless it has failed there.
 */
export function writeRollback(
  changeSet: ChangeSet,
  service: ServiceView,
  request: Pick<RollbackRequest, 'status' | 'isManual' | 'isUnproven' | 'target'>,
  Deploy?: ServiceDeploy,
): string | null {
  const { catalog, random } = changeSet
  const result = rollBack(service.body, {
    ...request,
    id: service.id,
    catalog,
    random,
    holderOf: (claim) => changeSet.holderOf(claim),
    freedPorts: request.target ? freedPortsFor(changeSet, service, request.target) : [],
  })
  if (result.kind === 'refused') return result.problem

  const member = { ...result.body, ...(Deploy && { Deploy }) }
  storeSpec(changeSet, service, withHeldRoutes(catalog, service, member))
  return null
}
