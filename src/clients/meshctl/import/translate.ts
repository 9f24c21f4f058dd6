// Turns the objects of a Swarm into specs for meshd. Ids become names, because no id carries over.
import type { ApiService } from '#model/responses/objects.ts'
import type { NetworkCreateBody } from '#model/responses/endpoints/requests.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { isJob } from '#model/jobs/job.ts'
import { stoppedLabel } from '#model/labels/service-labels.ts'
import { locateVolumes, type FormerHome } from './volumes.ts'
import { attachmentsOf, hostnameOf, type SwarmNetwork, type SwarmState } from './swarm-state.ts'

/** A spec, and what will differ from the Swarm, as phrases for the operator. */
export interface Translated<Spec> {
  readonly spec: Spec
  readonly notes: readonly string[]
}

/** Whether an import creates this network. The others exist in every cluster. */
export const isImported = ({ Name, Ingress }: SwarmNetwork): boolean =>
  Ingress !== true && !['host', 'bridge', 'none'].includes(Name)

/** Keeps the subnet, because configurations may name it, such as a list of trusted proxies. */
export function translateNetwork(network: SwarmNetwork): Translated<NetworkCreateBody> {
  const { Name, Driver, Internal = false, Attachable = false, ConfigFrom } = network
  const { 'com.docker.network.driver.overlay.vxlanid_list': _, ...Options } = network.Options ?? {}
  const common = { Name, Driver, Scope: 'swarm', Attachable, Labels: network.Labels ?? {} }
  if (ConfigFrom?.Network) return { spec: { ...common, ConfigFrom }, notes: [] }
  const Config = network.IPAM?.Config ?? []
  const notes =
    network.EnableIPv6 === true && Driver === 'overlay' ? ['it will carry only IPv4'] : []
  return {
    spec: { ...common, Internal, Options, ...(Config.length > 0 && { IPAM: { Config } }) },
    notes,
  }
}

/**
 * Returns the spec of a stopped service. Its references to secrets and configs keep the Swarm's ids.
 *
 * @param pinsVolumes - Keeps the service with its local volumes; see `locateVolumes`.
 */
export function translateService(
  service: ApiService,
  state: SwarmState,
  pinsVolumes: boolean,
): Translated<ServiceSpec> & { readonly homes: readonly FormerHome[] } {
  const { Networks: _, ...spec } = service.Spec as ServiceSpec & { readonly Networks?: unknown }
  const notes: string[] = []
  const Networks = attachmentsOf(service.Spec).map((one) => ({
    ...one,
    Target: state.networks.find(({ Id }) => Id === one.Target)?.Name ?? one.Target,
  }))
  const constraints = (spec.TaskTemplate.Placement?.Constraints ?? []).map((text) =>
    withHostname(text, state, notes),
  )
  const located = locateVolumes(service, state, pinsVolumes)
  notes.push(...located.notes)
  const Constraints = [...constraints, ...located.constraints]
  // A port that the Swarm chose stays the same.
  const Ports = spec.EndpointSpec?.Ports?.map((port, index) => {
    const PublishedPort =
      port.PublishedPort || (port.PublishMode === 'host' ? 0 : assignedPort(service, index))
    return PublishedPort ? { ...port, PublishedPort } : port
  })
  if (isJob(spec.Mode))
    notes.push('it is a job, and runs again when `meshctl service start` starts it')
  return {
    notes,
    homes: located.homes,
    spec: {
      ...spec,
      Labels: { ...spec.Labels, [stoppedLabel]: 'true' },
      ...(Ports && { EndpointSpec: { ...spec.EndpointSpec, Ports } }),
      TaskTemplate: {
        ...spec.TaskTemplate,
        ...(Networks.length > 0 && { Networks }),
        ...(Constraints.length > 0 && {
          Placement: { ...spec.TaskTemplate.Placement, Constraints },
        }),
      },
    },
  }
}

/** Returns the port that the Swarm chose for the spec's port at `index`, or 0. */
function assignedPort({ Spec, Endpoint }: ApiService, index: number): number {
  const ports = Spec.EndpointSpec?.Ports ?? []
  const isLike = (port: (typeof ports)[number]): boolean =>
    port.TargetPort === ports[index]?.TargetPort &&
    port.Protocol === ports[index].Protocol &&
    port.PublishMode !== 'host'
  const explicit = ports.filter(isLike).map(({ PublishedPort }) => PublishedPort)
  const chosen = (Endpoint?.Ports ?? []).filter(
    (port) => isLike(port) && !explicit.includes(port.PublishedPort),
  )
  const earlier = ports.slice(0, index).filter((port) => isLike(port) && !port.PublishedPort)
  return chosen[earlier.length]?.PublishedPort ?? 0
}

function withHostname(constraint: string, state: SwarmState, notes: string[]): string {
  const [, operator, id] = /^\s*node\.id\s*([=!]=)\s*(\S+)\s*$/i.exec(constraint) ?? []
  if (id === undefined) return constraint
  const hostname = hostnameOf(state, id)
  const replaced = hostname === undefined ? constraint : `node.hostname${operator}${hostname}`
  notes.push(
    hostname === undefined
      ? `the constraint ${constraint} names no node`
      : `the constraint ${constraint} becomes ${replaced}`,
  )
  return replaced
}
