// Compiles labels through the catalog's model, as a node does.
import type { CompiledEdge } from '#model/edge/compile.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { compileServices } from '#model/cluster/edge.ts'
import type { PortConfig } from '#model/docker.ts'
import type { ServiceView } from '#model/service.ts'
import { createNetwork, createService } from '#test/support/api-writes.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { labelsOf, type ServiceLabels } from './label-cases.ts'

/** Creates a service as the API does. The ids of the service and of its network are their names. */
export function serviceWith(
  name: string,
  Labels: Readonly<Record<string, string>>,
  {
    Ports = [],
    network,
  }: {
    readonly Ports?: readonly PortConfig[]
    readonly network?: string
  } = {},
): ServiceView {
  const cluster = new FakeCluster()
  if (network !== undefined && network !== 'host') {
    cluster.apply([createNetwork(cluster.view, network, { Name: network, Driver: 'overlay' })])
  }

  const Networks = network === undefined ? [] : [{ Target: network }]
  const TaskTemplate = { ContainerSpec: { Image: 'x' }, Networks }
  cluster.apply(
    createService(cluster, name, { Name: name, Labels, TaskTemplate, EndpointSpec: { Ports } }),
  )
  return cluster.service(name)
}

/** Compiles services with the default settings, except for `settings`. */
export const compileViews = (
  services: readonly ServiceView[],
  settings: Partial<EdgeSettings> = {},
): CompiledEdge => compileServices({ ...defaultEdgeSettings, Enabled: true, ...settings }, services)

/** Compiles labels in the short form of `labelsOf`. */
export const compileLabels = (
  services: ServiceLabels,
  settings: Partial<EdgeSettings> = {},
): CompiledEdge =>
  compileViews(
    Object.entries(services).map(([name, short]) => serviceWith(name, labelsOf(name, short))),
    settings,
  )

/** All problems, one on each line. */
export const problemsOf = ({ problems, routers }: CompiledEdge): string =>
  [...problems.values(), ...routers.map((router) => router.problems)].flat().join('\n')
