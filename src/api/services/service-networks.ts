// The networks of a service spec: resolves their names, and allocates the service's virtual IPs.
import { isId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { capacityOf } from '#manager/allocator/address-space.ts'
import { Allocator } from '#manager/allocator/allocator.ts'
import { addressDemandOn, usageWarningRatio } from '#manager/allocator/usage.ts'
import { toJson } from '#model/catalog-object.ts'
import type { NetworkAttachmentConfig, ServiceSpec } from '#model/docker.ts'
import { isNodeLocal, predefinedNetworks, scopedNetworksOf } from '#model/network.ts'
import { nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { serviceById, serviceClaims, servicesOf, type ServiceView } from '#model/service.ts'
import type { ApiNetwork } from '#model/responses/objects.ts'
import type { ApiContext } from '../server/api-context.ts'
import { badRequest, conflict, invalid, notFound } from '../server/api-error.ts'
import type { ServiceDraft } from './service-draft.ts'
import type { SubmittedSpec } from './service-schema.ts'
import {
  findEngineNetwork,
  findNetwork,
  findNetworkByPrefix,
  listEngineNetworks,
} from '../networks/lookup.ts'

/**
 * Returns a spec with its networks as they are stored: in the task template, an overlay network by
 * its id and a node-local one by its name.
 *
 * @param current - The stored spec. Its node-local networks need not exist on this node.
 * @param planned - Names that are accepted although the networks do not exist yet.
 * @throws ApiError 404 for an unknown network, or 400 if the networks cannot be combined.
 */
export async function resolveServiceNetworks<Spec extends SubmittedSpec>(
  context: ApiContext,
  view: ClusterView,
  spec: Spec,
  current?: ServiceSpec,
  planned: readonly string[] = [],
): Promise<Omit<Spec, 'Networks'>> {
  const attached = (current?.TaskTemplate.Networks ?? []).map(targetOf)
  const known = [...predefinedNetworks, ...planned, ...attached.filter((target) => !isId(target))]
  const needsEngine = attachmentsOf(spec).some(
    ({ Target }) => !known.includes(Target) && !findNetwork(view, Target),
  )
  return withStoredNetworks(view, spec, known, needsEngine ? await listEngineNetworks(context) : [])
}

/** Returns the networks that a spec names, in its task template or in the deprecated field. */
export const attachmentsOf = (spec: SubmittedSpec): readonly NetworkAttachmentConfig[] =>
  spec.TaskTemplate.Networks?.length ? spec.TaskTemplate.Networks : (spec.Networks ?? [])

/**
 * The pure part of `resolveServiceNetworks`.
 *
 * @param known - Names that are stored without a lookup.
 * @param local - The engine's networks, or null if the engine did not respond.
 */
export function withStoredNetworks<Spec extends SubmittedSpec>(
  view: ClusterView,
  submitted: Spec,
  known: readonly string[],
  local: ApiNetwork[] | null,
): Omit<Spec, 'Networks'> {
  const { Networks: _legacy, ...spec } = submitted
  const { Networks: _own, ...template } = spec.TaskTemplate
  const attachments = attachmentsOf(submitted)

  const resolve = (target: string): string => {
    if (known.includes(target)) return target
    const isLocal = local?.some(({ Name }) => Name === target)
    const network =
      findNetwork(view, target) ?? (isLocal ? undefined : findNetworkByPrefix(view, target))
    if (network?.body.Spec.Ingress === true) {
      const what = `Service cannot be explicitly attached to the ingress network "${network.body.Spec.Name}"`
      throw invalid(what, undefined, 'publish a port, or create an overlay network')
    }
    if (network !== undefined && isNodeLocal(network.body)) return network.body.Spec.Name
    const resolved = network?.id ?? findEngineNetwork(local, target)?.Name
    if (resolved === undefined) throw notFound('network', target)
    return resolved
  }

  const Networks = attachments.map((one) => ({ ...one, Target: resolve(one.Target) }))
  checkCombination(Networks, attachments)
  checkEndpointMode(spec.EndpointSpec)
  return { ...spec, TaskTemplate: { ...template, ...(Networks.length > 0 && { Networks }) } }
}

const targetOf = ({ Target }: NetworkAttachmentConfig): string => Target

function checkCombination(
  resolved: readonly NetworkAttachmentConfig[],
  submitted: readonly NetworkAttachmentConfig[],
): void {
  const targets = resolved.map(targetOf)
  const repeated = submitted[targets.findIndex((target, at) => targets.indexOf(target) < at)]
  if (repeated !== undefined) throw badRequest(`network ${repeated.Target} is attached twice`)
  const exclusive = targets.find((target) => target === 'host' || target === 'none')
  if (exclusive === undefined || targets.length === 1) return
  throw badRequest(
    `network ${exclusive} cannot be combined with other networks`,
    'the engine cannot connect such a container to a second network',
  )
}

function checkEndpointMode(endpoint: ServiceSpec['EndpointSpec']): void {
  if (endpoint?.Mode !== 'dnsrr') return
  if ((endpoint.Ports ?? []).every(({ PublishMode }) => PublishMode === 'host')) return
  throw invalid(
    "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
    undefined,
    'publish the port with mode=host, or use endpoint mode vip',
  )
}

/** A service with its virtual IPs, and what else its transaction needs. */
export interface AttachedService {
  readonly draft: ServiceDraft
  /** The updates of the networks that the service joins. */
  readonly changes: readonly Change[]
  readonly warnings: readonly string[]
}

/**
 * Allocates the virtual IPs of a service that is about to be stored. The leader releases those of
 * networks that it leaves.
 *
 * @param plannedIds - For a dry run: networks that do not exist yet.
 * @throws ApiError 409 if a network has too few addresses for the service.
 */
export function attachService(
  service: ServiceView,
  view: ClusterView,
  plannedIds: readonly string[] = [],
): AttachedService {
  const overlayIds = service.template.overlayIds.filter((id) => !plannedIds.includes(id))
  const allocator = new Allocator(view.catalog)
  const current = serviceById(view.catalog, service.id)
  const warnings = overlayIds.flatMap((id) => checkCapacity(service, id, allocator, view) ?? [])
  for (const id of overlayIds) if (!current?.template.overlayIds.includes(id)) allocator.retain(id)
  const scoped = scopedNetworksOf(view.catalog, service.body.Spec.TaskTemplate)
  for (const { ID } of scoped) allocator.retain(ID)
  const body = allocator.withVirtualIps(service.body, () => true)
  return {
    draft: { claims: serviceClaims(body), body: toJson(body) },
    changes: allocator.changes(),
    warnings: [...warnings, ...placementWarnings(service, view)],
  }
}

/**
 * Throws 409 if a network has too few addresses for a service, and returns a warning if it is
 * nearly full. A change that needs no more addresses than before is always accepted.
 */
function checkCapacity(
  service: ServiceView,
  networkId: string,
  allocator: Allocator,
  { catalog }: ClusterView,
): string | null {
  const network = allocator.network(networkId)
  if (network === undefined) throw notFound('network', networkId)
  const demandOf = addressDemandOn(catalog, networkId)
  const wanted = demandOf(service)
  const before = demandOf(serviceById(catalog, service.id))
  const others = servicesOf(catalog).reduce((sum, one) => sum + demandOf(one), -before)
  const capacity = capacityOf(network)
  const name = `network ${network.Spec.Name} (${network.Subnet})`
  if (wanted > before && others + wanted > capacity) {
    throw conflict(
      `${name} has too few free addresses`,
      `service ${service.name} needs ${wanted}, and ${Math.max(0, capacity - others)} of ${capacity} are available`,
      'use fewer replicas, or a network with a larger subnet',
    )
  }
  if (others + wanted < capacity * usageWarningRatio) return null
  return `${name} is nearly full: its services need ${others + wanted} of ${capacity} addresses, and an update needs one more for each task that it replaces at a time`
}

function placementWarnings({ template }: ServiceView, view: ClusterView): string[] {
  if (template.networks.length === 0) return []
  const nodes = nodesOf(view.catalog)
  const warnings = template.networks
    .map(targetOf)
    .filter(
      (target) =>
        nodes.length > 1 && !findNetwork(view, target) && !predefinedNetworks.includes(target),
    )
    .map(
      (name) =>
        `network ${name} is node-local: it must exist on every node that runs a task, and does not connect tasks on different nodes`,
    )
  if (nodes.some(({ runtime }) => runtime === 'process')) {
    warnings.push('networks have no effect on nodes with the `process` runtime')
  }
  return warnings
}
