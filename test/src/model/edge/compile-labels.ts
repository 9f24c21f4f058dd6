// Compiles labels through the catalog's model, as a node does.
import { Catalog } from '#mesh/catalog/catalog.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { compileServices, routingOf } from '#model/cluster/edge.ts'
import type { PortConfig, ServiceRouting } from '#model/docker.ts'
import { toJson } from '#model/catalog-object.ts'
import { serviceView, type ServiceView } from '#model/service.ts'
import { labelsOf, type ServiceLabels } from './label-cases.ts'

/** Builds a service whose id is its name. */
export function serviceWith(
  name: string,
  Labels: Readonly<Record<string, string>>,
  {
    Ports = [],
    network,
    isImported = false,
  }: {
    readonly Ports?: readonly PortConfig[]
    readonly network?: string
    readonly isImported?: boolean
  } = {},
): ServiceView {
  const Networks = network === undefined ? [] : [{ Target: network }]
  const Spec = { Name: name, Labels, TaskTemplate: { ContainerSpec: { Image: 'x' }, Networks } }
  const viewWith = (Routing: ServiceRouting): ServiceView => {
    const body = toJson({ Spec, Endpoint: { Ports }, SpecVersion: { Index: 1 }, Routing })
    const times = { version: 1, createdAtMs: 0, updatedAtMs: 0 }
    return serviceView({ kind: 'service', id: name, claims: [], body, ...times })
  }
  const service = viewWith({ Order: 1 })
  return isImported ? viewWith(routingOf(Catalog.empty, service, true)) : service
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
