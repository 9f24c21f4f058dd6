// Which overlay network the edge dials a service's tasks from.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { getBody } from '../catalog-object.ts'
import { namespaceLabel } from '../docker.ts'
import { servingById, type ServiceView } from '../service.ts'
import { edgeSettingsOf } from './edge.ts'

/** Whether `edgeNetworkOf` reads a label. The node of a task needs it, edge node or not. */
export const isNetworkLabel = (label: string): boolean =>
  label === namespaceLabel || /^traefik\.(?:swarm|docker)\.network$/i.test(label)

/** The value of `traefik.swarm.network`, else of its older form, else an empty string. */
const labelledNetworkOf = (service: ServiceView): string =>
  labelledNetworks.getOrInsertComputed(service, readNetworkLabel)

/** A list of routes asks for the network of each service twice, and a service has dozens of labels. */
const labelledNetworks = new WeakMap<ServiceView, string>()

function readNetworkLabel({ labels }: Pick<ServiceView, 'labels'>): string {
  const valueOf = (provider: string): string | undefined =>
    Object.entries(labels)
      .find(([label]) => label.toLowerCase() === `traefik.${provider}.network`)?.[1]
      .trim()
  return valueOf('swarm') || valueOf('docker') || ''
}

/** Lists what a network's name may mean. A stack file may omit the prefix that its stack gives a network. */
const meaningsOf = (name: string, labels: ServiceView['labels']): string[] => [
  name,
  `${labels[namespaceLabel]}_${name}`,
]

/** Lists the names that `edgeNetworkOf` will look for, for a service that is not in the catalog. */
export const preferredNetworkNames = (labels: ServiceView['labels'], setting = ''): string[] =>
  meaningsOf(readNetworkLabel({ labels }) || setting, labels)

/** Returns the id of the service's network that has this name or id. */
function findNetwork(
  catalog: CatalogReader,
  service: ServiceView,
  name: string,
): string | undefined {
  const ids = service.template.networks.map(({ Target }) => Target)
  const named = (wanted: string): string | undefined =>
    ids.find((id) => id === wanted || getBody(catalog, 'network', id)?.Spec.Name === wanted)
  return meaningsOf(name, service.labels).map(named).find(Boolean)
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
