// Finds the volumes and folders that the replicas of a stack's service must share, as they do under Compose.
// Such replicas are co-located: they all run on the home of that data.
import { isInCacheFolder } from '../data-paths.ts'
import { hasChosen } from '../deploy-notes.ts'
import type { ServiceSpec } from '../docker.ts'
import { routeLabel } from '../edge/read/mesh-route.ts'
import { readTraefikLabels } from '../edge/read/traefik/labels.ts'
import { cleanPath, containsPath } from '../formats/posix-path.ts'
import { scaleLabel } from '../labels/traffic-labels.ts'
import type { ServiceView } from '../service.ts'
import { modeView } from '../service-mode.ts'
import { hasOneReplica } from './kept-folders.ts'
import { howToLabel } from './mount-hints.ts'
import {
  classifyMounts,
  colocatedLabel,
  colocatedSourcesOf,
  mayHaveHome,
  writesData,
  type ClassifiedMount,
} from './mounts.ts'

/** A mount, with its source as the spec writes it. */
export interface WrittenMount extends ClassifiedMount {
  readonly template: string
}

/** Lists the mounts of a service that could have one home. */
export function localMountsOf(spec: ServiceSpec): WrittenMount[] {
  const { Mounts = [] } = spec.TaskTemplate.ContainerSpec
  return classifyMounts(spec)
    .map((mount, at) => ({ ...mount, template: Mounts[at]?.Source ?? '' }))
    .filter((mount) => mayHaveHome(mount.class) && !mount.isPerSlot)
    .filter(({ source }) => !source.includes('{{'))
}

/** Whether a mount shows data that another mount shows too: the same volume, or a path in the same folder. */
export const liesIn = (mount: ClassifiedMount, outer: ClassifiedMount): boolean =>
  mount.isBind && outer.isBind
    ? containsPath(cleanPath(outer.source), cleanPath(mount.source))
    : mount.source === outer.source

/**
 * Lists the mounts that a service's replicas should share: those that a site or a single replica writes
 * to, and those that they share already. There are none if the service writes any other local data:
 * on one node its replicas would share that too, and they may be those of a database.
 *
 * @param stack - The specs of all services of its stack.
 * @param known - The sources that its replicas share already.
 */
export function mountsToColocate(
  spec: ServiceSpec,
  stack: readonly ServiceSpec[],
  known: readonly string[] = [],
): WrittenMount[] {
  const own = mayColocate(spec) ? localMountsOf(spec).filter(isNoCache) : []
  if (own.length === 0) return []
  const written = stack
    .filter((other) => hasOneReplica(other) || (mayColocate(other) && hasHttpRoute(other)))
    .flatMap(localMountsOf)
    .filter((mount) => writesData(mount) && isNoCache(mount))
  const isShared = (mount: WrittenMount): boolean =>
    known.includes(mount.template) || written.some((outer) => liesIn(mount, outer))
  return own.filter(writesData).every(isShared) ? own.filter(isShared) : []
}

const isNoCache = ({ target }: ClassifiedMount): boolean => !isInCacheFolder(cleanPath(target))

/** Whether a service has several replicas, and nothing in its spec demands several nodes for them. */
function mayColocate(spec: ServiceSpec): boolean {
  const { Mode, Labels, EndpointSpec, TaskTemplate } = spec
  const mode = modeView(Mode)
  if (mode.kind !== 'replicated' || mode.replicas < 2 || Labels?.[scaleLabel]) return false

  const hasHostPort = EndpointSpec?.Ports?.some(
    ({ PublishMode, PublishedPort }) => PublishMode === 'host' && PublishedPort,
  )
  return (
    (TaskTemplate.Placement?.MaxReplicas || Infinity) >= mode.replicas &&
    !hasHostPort &&
    !TaskTemplate.Networks?.some(({ Target }) => Target === 'host') &&
    !classifyMounts(spec).some((mount) => mount.isPerSlot || writesPerNode(mount))
  )
}

/** Whether a mount is local data whose name depends on the node. */
const writesPerNode = (mount: ClassifiedMount): boolean =>
  writesData(mount) && isNoCache(mount) && mount.class !== 'shared' && mount.source.includes('{{')

/** Whether the labels of a service declare an HTTP route. Traefik's built-in rule names no site. */
function hasHttpRoute({ Name: name, Labels: labels = {} }: ServiceSpec): boolean {
  if (labels[routeLabel] !== undefined) return true
  const ports = [{ protocol: 'tcp', targetPort: 80 }]
  const { isEnabled, declarations } = readTraefikLabels({ name, labels, ports })
  return (
    isEnabled !== false &&
    declarations.routers.some(
      ({ protocol, hasDefaultRule, backend }) =>
        protocol === 'http' && !hasDefaultRule && !backend.endsWith('@internal'),
    )
  )
}

/** Returns a spec whose replicas share exactly these sources. */
export function withColocated(spec: ServiceSpec, sources: readonly string[]): ServiceSpec {
  const { [colocatedLabel]: former, ...Labels } = spec.Labels ?? {}
  if (sources.length === 0) return former === undefined ? spec : { ...spec, Labels }
  const listed = JSON.stringify([...new Set(sources)].sort())
  return { ...spec, Labels: { ...Labels, [colocatedLabel]: listed } }
}

/**
 * Returns an earlier spec whose replicas go on sharing what they share now, unless that spec demands
 * otherwise. Without the label, a drain would move one replica, and start the others without their files.
 */
export function withPresentColocation(earlier: ServiceSpec, present: ServiceSpec): ServiceSpec {
  const known = colocatedSourcesOf(present)
  if (known.length === 0 || hasChosen(earlier, 'swarm')) return earlier
  const own = colocatedSourcesOf(earlier)
  const carried = mountsToColocate(earlier, [earlier], [...own, ...known])
    .map(({ template }) => template)
    .filter((source) => known.includes(source) && !own.includes(source))
  return carried.length === 0 ? earlier : withColocated(earlier, [...own, ...carried])
}

/** Returns how many tasks of a service run on the home of its data. */
export const tasksAtHome = ({ mode, body }: ServiceView): number =>
  mode.kind === 'replicated' && colocatedSourcesOf(body.Spec).length > 0
    ? Math.max(mode.replicas, 1)
    : 1

/** Words the two ways to let co-located replicas spread. */
export const howToSpread = (target: string, labels: ServiceSpec['Labels']): string =>
  `to spread them, put it on shared storage, or if its data may be lost, ${howToLabel('mesh.volume.cache', target, labels)}`

/** Words how the replicas of a service come to share a mount of which several nodes have a copy. */
export const howToJoin = (source: string): string =>
  `constrain the service to one node and deploy, copy the other nodes' files of ${source} to that node, remove them there, and deploy again`
