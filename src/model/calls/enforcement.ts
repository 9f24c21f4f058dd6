// Which nodes can enforce the rules on calls, and which services need such a node.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { showNodeError } from '../node-errors.ts'
import { getBody } from '../catalog-object.ts'
import { callersLabel } from '../labels/callers-label.ts'
import { nodeById, type NodeView } from '../node.ts'
import type { ClusterView, NodeRecord } from '../observed.ts'
import { serviceById, servicesOf, type ServiceView } from '../service.ts'
import { tasksOfService } from '../task.ts'
import { isGrantedTo, type CallPolicy } from './call-grant.ts'
import { callerIdentityOf, callPolicyOf } from './call-policy.ts'

/** Returns why a node cannot enforce guards, or null if no reason is known. */
export function whyCannotEnforce(node: NodeView, record: NodeRecord | undefined): string | null {
  if (node.runtime === 'process') return 'runtime process has no networks'
  return record?.guardError === undefined
    ? null
    : showNodeError(record.guardError, record.guardRemedy)
}

/** Names a node that has a task of the service and cannot enforce guards, with the reason. Null if there is none. */
export function findUnenforced(
  { catalog, observed }: ClusterView,
  service: Pick<ServiceView, 'id' | 'name'>,
): string | null {
  for (const task of tasksOfService(catalog, service.id)) {
    const node = task.node === null || task.hasEnded ? undefined : nodeById(catalog, task.node)
    const reason = node && whyCannotEnforce(node, observed.nodes.get(node.id))
    if (reason) return `${service.name} has a task on ${node.body.Description.Hostname}: ${reason}`
  }
  return null
}

/** Lists the services that refuse some callers on one of their networks. */
export const listRestrictedServices = (catalog: CatalogReader): ServiceView[] =>
  servicesOf(catalog).filter((service) =>
    service.template.overlayIds.some((id) =>
      callPolicyOf(catalog, service, getBody(catalog, 'network', id)?.Isolation),
    ),
  )

/** Finds the services that are restricted or that a policy admits, in one version of the catalog. */
export class RestrictedServices {
  readonly #catalog: CatalogReader
  #labelled: readonly ServiceView[] | undefined

  constructor(catalog: CatalogReader) {
    this.#catalog = catalog
  }

  /**
   * Whether a task of a service on these networks needs a node that enforces guards. An allowed caller
   * does too, because only its own node keeps its neighbours from using its address.
   */
  needsEnforcement(serviceId: string, networkIds: readonly string[]): boolean {
    const catalog = this.#catalog
    const service = serviceById(catalog, serviceId)
    if (service === undefined || networkIds.length === 0) return false
    if (networkIds.some((id) => getBody(catalog, 'network', id)?.Isolation)) return true

    // Every policy admits its own service.
    const caller = callerIdentityOf(service)
    const namesCaller = (policy: CallPolicy = []): boolean =>
      policy.some((grant) => isGrantedTo(grant, caller) && !isGrantedTo(grant, {}))
    this.#labelled ??= servicesOf(catalog).filter(
      ({ labels, stable }) => callersLabel in labels || callersLabel in (stable?.labels ?? {}),
    )
    return this.#labelled
      .filter(({ template }) => template.overlayIds.some((id) => networkIds.includes(id)))
      .some((callee) => namesCaller(callPolicyOf(catalog, callee, undefined)))
  }
}
