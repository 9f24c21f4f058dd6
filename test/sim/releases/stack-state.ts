// Reduces services to what the checker compares, and reads what a stack really serves.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { compiledEdgeOf } from '#model/cluster/edge.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import type { SetName } from '#model/releases/release-spec.ts'
import type { Release } from '#model/releases/release.ts'
import { readSet } from '#model/releases/rollback-target.ts'
import { portClaim, servicesInStack, type ServiceView } from '#model/service.ts'

/** The parts of a service that change independently. */
export interface SimulatedState {
  /** Its image, arguments, route, ports and schedule. */
  readonly version: string
  readonly replicas: number | undefined
  readonly isStopped: boolean
  /** The id of the version of its secret. */
  readonly secret: string | undefined
}

/** The state of a service outside the set that serves. */
export const absent: SimulatedState = {
  version: 'absent',
  replicas: undefined,
  isStopped: false,
  secret: undefined,
}

const portsOf = ({ EndpointSpec }: ServiceSpec): number[] =>
  (EndpointSpec?.Ports ?? []).map(({ PublishedPort = 0 }) => PublishedPort)

/** Reduces a spec. */
export function stateOfSpec(spec: ServiceSpec): SimulatedState {
  const { Image, Args = [], Secrets } = spec.TaskTemplate.ContainerSpec
  const { 'mesh.route': route = [], 'mesh.job.schedule': schedule = [] } = spec.Labels ?? {}
  return {
    version: [Image, Args, route, portsOf(spec), schedule].flat().join(' '),
    replicas: spec.Mode?.Replicated?.Replicas,
    isStopped: isStopped(spec.Labels),
    secret: Secrets?.[0]?.SecretID,
  }
}

/** Reduces a service of the catalog. */
export const stateOfService = (service: ServiceView | undefined): SimulatedState =>
  service && service.body.Inactive === undefined ? stateOfSpec(service.body.Spec) : absent

/** By name: the services of a set. */
export type StackState = ReadonlyMap<string, SimulatedState>

/** Reduces the services of a stack that serve. */
export const servingStateOf = (catalog: CatalogReader, stack: string): StackState =>
  new Map(servicesInStack(catalog, stack).map((it) => [it.name, stateOfService(it)]))

/** Reduces a set of a release. */
export const stateOfSet = (catalog: CatalogReader, release: Release, set: SetName): StackState =>
  new Map([...readSet(catalog, release, set)].map(([name, { Spec }]) => [name, stateOfSpec(Spec)]))

/** Describes a route, a port or a schedule in effect that is not that of a serving spec, or returns null. */
export function findStrayEffect(catalog: CatalogReader, service: ServiceView): string | null {
  const { id, name, labels, ports, body } = service
  const serves = body.Inactive === undefined

  const path = serves ? /\/p\d+/.exec(labels['mesh.route'] ?? '')?.[0] : undefined
  const routers = compiledEdgeOf(catalog)?.routers.filter((it) => it.service.id === id) ?? []
  const paths = new Set(
    routers.flatMap(({ router }) => /\/p\d+/.exec(router.rule ?? '')?.[0] ?? []),
  )
  if ([...paths].join() !== (path ?? '')) {
    return `${name} has the routes [${[...paths].join()}], not [${path ?? ''}]`
  }

  const wanted = serves ? portsOf(body.Spec) : []
  const open = ports.map(({ publishedPort }) => publishedPort)
  const isClaimed = (port: number): boolean => catalog.holder(portClaim('tcp', port))?.id === id
  if (open.join() !== wanted.join() || !open.every(isClaimed)) {
    return `${name} has the ports [${open.join()}], not [${wanted.join()}]`
  }

  const minutes = Number(/^\*\/(\d+)/.exec(labels['mesh.job.schedule'] ?? '')?.[1])
  const next = body.JobStatus?.NextExecution
  const isOnSchedule = new Date(next ?? NaN).getUTCMinutes() % minutes === 0
  const isScheduled = serves && !service.mesh.isStopped && minutes > 0
  return isScheduled && !isOnSchedule
    ? `${name} runs next at ${next}, and not every ${minutes} minutes`
    : null
}
