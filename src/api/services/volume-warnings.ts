// Warnings for a spec whose tasks would not all run alone on the data that the operator expects.
import { withRemedy } from '#mesh/base/mesh-error.ts'
import { clusterOf } from '#model/cluster/cluster.ts'
import { listOf } from '#model/formats/words.ts'
import { nodesOf, nodeById, type NodeView } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { serviceById, stackOfService, type ServiceView } from '#model/service.ts'
import { isScaledToZero, modeView } from '#model/service-mode.ts'
import { confirmsShared } from '#model/volumes/evidence.ts'
import { howToLabel, howToMount } from '#model/volumes/mount-hints.ts'
import type { ClassifiedMount } from '#model/volumes/mounts.ts'
import { namedMountsOf, holdsVolume, volumeMountsOf } from '#model/volumes/users.ts'
import { findOwnVolume, volumesNamed } from '#model/volumes/volume.ts'
import { findWriterConflict, otherWritersOf } from '#model/volumes/writers.ts'
import { findUnsatisfied } from '#model/cluster/constraint.ts'
import { losesDefault } from '#model/anonymous-volumes.ts'

/**
 * Returns warnings about a service's volumes, such as concurrent writers or a home that a
 * constraint excludes.
 *
 * @param service - The service as it will be stored.
 */
export function volumeWarnings(view: ClusterView, service: ServiceView): string[] {
  const mounts = namedMountsOf(service)
  const mode = modeView(service.body.Spec.Mode)
  const isSingle = mode.kind === 'replicated' && mode.replicas <= 1

  // What the stored spec does as well has been said before.
  const stored = serviceById(view.catalog, service.id)
  const known = stored ? volumeMountsOf(view.catalog, stored) : []
  const isNew = (mount: ClassifiedMount): boolean =>
    !known.some((it) => it.source === mount.source && it.class === mount.class)

  const overlapping = mounts.filter(
    (it) =>
      it.isWritable &&
      !it.isColocated &&
      (it.class === 'kept' || (it.class === 'shared' && isSingle)),
  )
  const warnings = mounts.flatMap((mount) => {
    const { class: kind, source: name } = mount
    if ((kind !== 'kept' && kind !== 'replicated') || isShared(view, name)) return []
    const home = homeOf(view, service, name)
    return [
      ...(kind === 'replicated' && isNew(mount) ? [replicaWarning(service, mount, home)] : []),
      ...(home === undefined ? [] : constraintWarnings(service, name, home)),
    ]
  })

  const beginsOverlap = overlapping.some((it) => isNew(it) || !(stored && isStartFirst(stored)))
  if (isStartFirst(service) && beginsOverlap && mode.kind === 'replicated') {
    warnings.push(
      `with start-first, the old and the new task write to volume ${listOf(overlapping.map(({ source }) => source))} at the same time, which corrupts a database. Use the order stop-first unless the program allows that`,
    )
  }

  return [...new Set([...warnings, ...writerWarnings(view, service, known)])]
}

const isStartFirst = ({ body }: ServiceView): boolean =>
  [body.Spec.UpdateConfig?.Order, body.Spec.RollbackConfig?.Order].includes('start-first') &&
  !losesDefault(body, 'start-first')

/** The services of one stack share a volume on purpose, so only other writers are named. */
function writerWarnings(
  { catalog }: ClusterView,
  service: ServiceView,
  known: readonly ClassifiedMount[],
): string[] {
  if (isScaledToZero(service.mode)) return []
  const conflict = findWriterConflict(catalog, service)
  if (conflict !== null) return [withRemedy(`its tasks wait: ${conflict.reason}`, conflict.hint)]

  const written = new Set(known.filter((it) => it.isWritable).map((it) => it.source))
  const stack = stackOfService(service)
  const others = otherWritersOf(catalog, service)
    .filter((it) => holdsVolume(it) && !written.has(it.mount.source))
    .filter((it) => !stack || stackOfService(it.service) !== stack)
  return [...Map.groupBy(others, ({ mount }) => mount.source)].map(([name, writers]) => {
    const names = listOf([...new Set(writers.map((it) => it.service.name))])
    return `volume ${name} is also written by ${names}. Two programs that write the same files corrupt a database; mount it read-only where a service only reads`
  })
}

const isShared = (view: ClusterView, name: string): boolean =>
  volumesNamed(view.catalog, name).some(({ body }) => body.IsShared) ||
  confirmsShared(
    nodesOf(view.catalog).filter(({ id }) => view.observed.volumes.get(id)?.get(name)?.isShared),
  )

interface KnownHome {
  readonly node: NodeView
  /** The service has used this home. Otherwise only other services have. */
  readonly isOwn: boolean
}

function homeOf(view: ClusterView, service: ServiceView, name: string): KnownHome | undefined {
  if (clusterOf(view.catalog)?.keepsVolumes === false) return undefined
  const named = volumesNamed(view.catalog, name)
  const own = findOwnVolume(named, service.name)
  const home = (own ?? (named.length === 1 ? named[0] : undefined))?.home
  const node = home ? nodeById(view.catalog, home) : undefined
  return node && { node, isOwn: own !== undefined }
}

function replicaWarning(
  { labels }: ServiceView,
  { source: name, target }: ClassifiedMount,
  home: KnownHome | undefined,
): string {
  const data = home?.isOwn
    ? `replica 1 stays with its data on ${home.node.name}, and replicas on other nodes start empty`
    : 'each node has a copy of its own, which starts empty, is not moved, and is backed up only with mesh.backup.include'
  return `the replicas do not share volume ${name}: ${data}. To give each replica a new volume that is kept, ${howToMount(`${name}-{{.Task.Slot}}`, target)}; if its data may be lost, ${howToLabel('mesh.volume.cache', target, labels)}`
}

function constraintWarnings(
  { body: { Spec } }: ServiceView,
  name: string,
  { node, isOwn }: KnownHome,
): string[] {
  const constraint = findUnsatisfied(node, Spec.TaskTemplate.Placement?.Constraints ?? [])
  if (constraint === undefined) return []
  const fact = `volume ${name} is on ${node.name}, which the constraint ${constraint} excludes`
  return [
    isOwn
      ? `${fact}, so the new task waits. Run \`meshctl volume move ${name} NODE\`, or change the constraint`
      : `${fact}, so this service does not get that data. If it needs it, run \`meshctl volume move ${name} NODE\``,
  ]
}
