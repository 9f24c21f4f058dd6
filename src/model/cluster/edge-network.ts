// Which overlay network the edge dials a service's tasks from.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '../catalog-object.ts'
import { namespaceLabel, servingById, type ServiceView } from '../service.ts'
import { edgeSettingsOf } from './edge.ts'

/** Whether `edgeNetworkOf` reads a label. The node of a task needs it, edge node or not. */
export const isNetworkLabel = (label: string): boolean =>
  label === namespaceLabel || /^traefik\.(?:swarm|docker)\.network$/i.test(label)

/** The value of `traefik.swarm.network`, else of its older form, else an empty string. */
const labelledNetworkOf = (service: ServiceView): string =>
  labelledNetworks.getOrInsertComputed(service, readNetworkLabel)

/** A list of routes asks for the network of each service twice, and a service has dozens of labels. */
const labelledNetworks = new WeakMap<ServiceView, string>()

function readNetworkLabel({ labels }: ServiceView): string {
  const valueOf = (provider: string): string | undefined =>
    Object.entries(labels)
      .find(([label]) => label.toLowerCase() === `traefik.${provider}.network`)?.[1]
      .trim()
  return valueOf('swarm') || valueOf('docker') || ''
}

/**
 * Returns the id of the service's network that has this name or id. A stack file may name a network
 * without the prefix that its stack gives it.
 */
function findNetwork(
  catalog: CatalogReader,
  service: ServiceView,
  name: string,
): string | undefined {
  const ids = service.template.networks.map(({ Target }) => Target)
  const named = (wanted: string): string | undefined =>
    ids.find((id) => id === wanted || getBody(catalog, 'network', id)?.Spec.Name === wanted)
  return named(name) ?? named(`${service.labels[namespaceLabel]}_${name}`)
}

/** Returns the id of the network that the labels or the settings choose, if the service is on it. */
export function edgeNetworkOf(catalog: CatalogReader, serviceId: string): string | undefined {
  const settings = edgeSettingsOf(catalog)
  const service = settings && servingById(catalog, serviceId)
  if (!service || service.template.networks.length === 0) return undefined
  const name = labelledNetworkOf(service) || (settings.Network ?? '')
  return name === '' ? undefined : findNetwork(catalog, service, name)
}

/** Returns a sentence for the operator if the labels name a network that the service is not on. */
export function findNetworkProblem(catalog: CatalogReader, service: ServiceView): string[] {
  const name = labelledNetworkOf(service)
  if (name === '' || findNetwork(catalog, service, name) !== undefined) return []
  return [
    `it is not on the network ${name} that its labels name, so the edge dials it from another`,
  ]
}
