// Turns the objects of a Swarm into specs for meshd. Ids become names, because no id carries over.
import type { ApiService } from '#model/responses/objects.ts'
import { iccOption } from '#model/network.ts'
import type { NetworkCreateBody } from '#model/responses/endpoints/requests.ts'
import { formerHostsLabel } from '#model/cluster/swarm-import.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { stoppedLabel } from '#model/labels/service-labels.ts'
import { betweenRuns } from '../swarm/cronjob.ts'
import type { BothSides, MovingService } from './plan.ts'
import { attachmentsOf, hostnameOf, hostOf, type SwarmNetwork, type SwarmState } from './swarm.ts'
import { hostsIn, hostsSharing, localDataOf, pinTo } from './volumes.ts'

/** A spec, and what will differ from the Swarm, as phrases for the operator. */
export interface Translated<Spec> {
  readonly spec: Spec
  readonly notes: readonly string[]
}

/** Whether an import creates this network. The others exist in every cluster. */
export const isImported = ({ Name, Ingress }: SwarmNetwork): boolean =>
  !Ingress && !['host', 'bridge', 'none'].includes(Name)

/**
 * Converts a network of the Swarm to the request that creates it in meshd. An overlay gets another
 * subnet, because the Swarm's network still has its own on the same engines.
 */
export function translateNetwork(network: SwarmNetwork): Translated<NetworkCreateBody> {
  const { Name, Driver, Internal, Attachable, ConfigFrom } = network
  const { 'com.docker.network.driver.overlay.vxlanid_list': _, ...Options } = network.Options ?? {}
  const common = { Name, Driver, Scope: 'swarm', Attachable, Labels: network.Labels ?? {} }
  if (ConfigFrom?.Network) return { spec: { ...common, ConfigFrom }, notes: [] }
  const Config = network.IPAM?.Config ?? []
  const spec = { ...common, Internal, Options }
  if (Driver !== 'overlay') {
    return { spec: { ...spec, ...(Config.length > 0 && { IPAM: { Config } }) }, notes: [] }
  }
  const { [iccOption]: icc, ...kept } = Options
  const notes = [
    ...Config.slice(0, 1).map(({ Subnet }) => `it gets another subnet than ${Subnet}`),
    ...(network.EnableIPv6 ? ['it will carry only IPv4'] : []),
    ...(icc === undefined ? [] : ['it loses enable_icc, which Swarm ignores; see network isolate']),
    ...(Attachable ? ['stand-alone containers must be connected to it again'] : []),
  ]
  return { spec: { ...spec, Options: kept }, notes }
}

/**
 * Converts a service of the Swarm to the spec of a stopped service in meshd. Its references to
 * secrets and configs keep the Swarm's ids.
 */
export function translateService(
  service: MovingService,
  sides: BothSides,
): Translated<ServiceSpec> {
  const { there: state } = sides
  const resting = service.places.length === 0 ? betweenRuns(service.Spec) : service.Spec
  const { Networks: _, ...spec } = resting as ServiceSpec & { readonly Networks?: unknown }
  const notes: string[] = []
  const Networks = attachmentsOf(service.Spec).map((one) => ({
    ...one,
    Target: state.networks.find(({ Id }) => Id === one.Target)?.Name ?? one.Target,
  }))

  const constraints = (spec.TaskTemplate.Placement?.Constraints ?? []).map((text) =>
    withHostname(text, state, notes),
  )
  // Only a kept volume has a home, which holds its task.
  const homeless = localDataOf(spec).filter((it) => it.class !== 'kept')
  const sharing = hostsSharing(homeless, service.places, sides.machines)
  const hosts = sharing.length > 0 ? sharing : hostsIn(service.places)
  const isEverywhere = sides.here.nodes.every((it) => sharing.includes(hostOf(it)))
  const pins = pinTo(
    homeless.length === 0 || isEverywhere ? [] : hosts,
    spec,
    sides.here.nodes,
  ).filter((it) => !constraints.includes(it))
  if (pins.length > 0) {
    notes.push(
      `it gets the constraint ${pins.join(', ')} to stay with ${homeless.map(({ source }) => source).join(', ')}; add that to its stack file`,
    )
  }
  const Constraints = [...constraints, ...pins]

  // A port that the Swarm chose stays the same.
  const Ports = spec.EndpointSpec?.Ports?.map((port, index) => {
    const PublishedPort =
      port.PublishedPort || (port.PublishMode === 'host' ? 0 : assignedPort(service, index))
    return PublishedPort ? { ...port, PublishedPort } : port
  })

  const formerHosts = spec.Mode?.Replicated && service.places.map((it) => it.hostname).join()
  return {
    notes,
    spec: {
      ...spec,
      Labels: {
        ...spec.Labels,
        ...(formerHosts && { [formerHostsLabel]: formerHosts }),
        [stoppedLabel]: 'true',
      },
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
  const hostname = hostnameOf(state.nodes, id)
  const replaced = hostname === undefined ? constraint : `node.hostname${operator}${hostname}`
  notes.push(
    hostname === undefined
      ? `the constraint ${constraint} names no node`
      : `the constraint ${constraint} becomes ${replaced}`,
  )
  return replaced
}
