// Keeps the data of a stack on one node. All its parts are needed, so each further node is one more
// machine whose loss stops it.
import type { NodeId } from '#mesh/base/ids.ts'
import { findUnsatisfied } from '#model/cluster/constraint.ts'
import { homeConstraintsOf } from '#model/deploy-notes.ts'
import type { NodeView } from '#model/node.ts'
import { servicesInStack, stackOfService, type ServiceView } from '#model/service.ts'
import { suitsAll } from '#model/volumes/evidence.ts'
import { tasksAtHome } from '#model/volumes/colocation.ts'
import type { ClassifiedMount } from '#model/volumes/mounts.ts'
import { volumeMountsOf } from '#model/volumes/users.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
import { checkStaticFilters } from '../scheduler/scheduler.ts'
import type { HomeReader } from './home-store.ts'
import { volumeFor, type HomeStore } from './kept-mounts.ts'
import { locateVolume } from './locate.ts'

/** Lists the kept mounts of a service. Replicas with volumes of their own stay apart, so they have none. */
export function stackMountsOf({ catalog }: HomeReader, service: ServiceView): ClassifiedMount[] {
  const kept = volumeMountsOf(catalog, service).filter((mount) => mount.class === 'kept')
  return kept.some(({ isPerSlot }) => isPerSlot) ? [] : kept
}

/** Lists the services whose data belongs on one node with that of `service`, which is one of them. */
function servicesWithData(reader: HomeReader, service: ServiceView): ServiceView[] {
  const stack = stackOfService(service)
  if (stack === undefined || stackMountsOf(reader, service).length === 0) return []
  return servicesInStack(reader.catalog, stack).filter((it) => stackMountsOf(reader, it).length > 0)
}

/** Returns the node that has a volume's data, or is receiving it. */
function nodeOf(reader: HomeReader, volume: VolumeView): NodeId | undefined {
  const decided = volume.body.Transfer?.To ?? volume.home
  if (decided !== null) return decided
  const location = locateVolume(reader, volume)
  return location.kind === 'node' ? location.node.id : undefined
}

/** Lists the nodes that have data of a service's stack. */
export function nodesWithStackData(reader: HomeReader, service: ServiceView): NodeId[] {
  return servicesWithData(reader, service).flatMap((each) =>
    stackMountsOf(reader, each).flatMap((mount) => {
      const volume = volumeFor(reader, each, mount)
      return (volume && nodeOf(reader, volume)) ?? []
    }),
  )
}

/** Returns the nodes that a service's new volumes prefer, for the sake of its stack. Empty if none. */
export function nodesForStack(store: HomeStore, service: ServiceView): NodeId[] {
  const services = servicesWithData(store, service)
  if (services.length === 0) return []
  const homes = nodesWithStackData(store, service)
  if (homes.length > 0) return homes

  const fitting = store.nodes().filter((node) => fitsAll(store, node, services))

  // A deploy creates services in their order, so one with a constraint, or with data from Compose or from
  // before a `stack rm`, may be yet to come.
  const constraints = homeConstraintsOf(service.body.Spec)
  const prefix = `${stackOfService(service)}_`
  const criteria: ((node: NodeView) => boolean)[] = [
    (node) => findUnsatisfied(node, constraints) === undefined,
    ({ id }) =>
      [...(store.observed.volumes.get(id) ?? [])].some(
        ([name, { hasData }]) => hasData && name.startsWith(prefix),
      ),
  ]
  return criteria
    .reduce((nodes, meets) => (nodes.some(meets) ? nodes.filter(meets) : nodes), fitting)
    .map(({ id }) => id)
}

/** Whether a node meets the constraints and the platforms of all services, and has their reservations free. */
function fitsAll(store: HomeStore, node: NodeView, services: readonly ServiceView[]): boolean {
  const isRejected = ({ id, template }: ServiceView): boolean =>
    checkStaticFilters(node, { serviceId: id, spec: template, slot: 0 }) !== null
  if (!suitsAll(node, services) || services.some(isRejected)) return false

  const otherTasks = store
    .tasksOn(node.id)
    .filter((task) => !task.hasEnded && !services.some(({ id }) => id === task.serviceId))
  const wanted = services.flatMap((it) =>
    Array.from({ length: tasksAtHome(it) }, () => it.template),
  )
  const specs = [...wanted, ...otherTasks.map((it) => it.spec)]
  return (['nanoCpus', 'memoryBytes'] as const).every(
    (resource) =>
      specs.reduce((sum, { reservations }) => sum + reservations[resource], 0) <=
      node.resources[resource],
  )
}
