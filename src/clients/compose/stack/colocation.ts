// Decides which replicas a deploy co-locates. A service whose replicas have split their data over several
// nodes keeps that placement, because one node's files would be all that it had.
import type { ServiceSpec } from '#model/docker.ts'
import { listOf } from '#model/formats/words.ts'
import type { ApiTask } from '#model/responses/objects.ts'
import {
  howToSpread,
  liesIn,
  localMountsOf,
  mountsToColocate,
  withColocated,
} from '#model/volumes/colocation.ts'
import { hasOneReplica } from '#model/volumes/kept-folders.ts'
import { colocatedSourcesOf, type ClassifiedMount } from '#model/volumes/mounts.ts'
import type { VolumeReport } from '#model/volumes/report.ts'
import type { Stack } from './stack.ts'

interface PresentService {
  readonly ID: string
  readonly Spec: ServiceSpec
}

/** Where the deployed services run, and which nodes have their volumes. */
export interface DataPlaces {
  readonly tasks: readonly Pick<ApiTask, 'ServiceID' | 'NodeID' | 'DesiredState'>[]
  readonly volumes: readonly Pick<VolumeReport, 'Name' | 'HomeID' | 'Copies'>[]
}

const specOf = (deployed: readonly PresentService[], { Name }: ServiceSpec) =>
  deployed.find(({ Spec }) => Spec.Name === Name)?.Spec

/** Lists the mounts that a service should share, and does not share yet. */
function addedMountsOf(spec: ServiceSpec, stack: Stack, deployed: readonly PresentService[]) {
  const present = specOf(deployed, spec)
  const known = present === undefined ? [] : colocatedSourcesOf(present)
  const specs = stack.services.map((it) => it.spec)
  const wanted = stack.isSwarmCompatible ? [] : mountsToColocate(spec, specs, known)
  return {
    wanted: wanted.map(({ template }) => template),
    added: wanted.filter(({ template }) => !known.includes(template)),
  }
}

/** Whether a deploy would co-locate any replicas that are not so yet. Only then does it need `DataPlaces`. */
export const beginsColocation = (stack: Stack, deployed: readonly PresentService[]): boolean =>
  stack.services.some(({ spec }) => addedMountsOf(spec, stack, deployed).added.length > 0)

/**
 * Returns the stack with the label on each service whose replicas are to share their data.
 *
 * @param places - Null if no further replicas may be co-located.
 */
export function withColocation(
  stack: Stack,
  deployed: readonly PresentService[],
  places: DataPlaces | null,
): Stack {
  const services = stack.services.map((service) => {
    const { wanted, added } = addedMountsOf(service.spec, stack, deployed)
    const mayAdd = places !== null && !added.some((mount) => isSplit(mount, deployed, places))
    const isAdded = (source: string): boolean => added.some(({ template }) => template === source)
    const sources = wanted.filter((source) => mayAdd || !isAdded(source))
    return { ...service, spec: withColocated(service.spec, sources) }
  })
  return { ...stack, services }
}

/** Whether replicas that are not co-located mount some data, and it or its tasks are on several nodes. */
function isSplit(
  mount: ClassifiedMount,
  deployed: readonly PresentService[],
  { tasks, volumes }: DataPlaces,
): boolean {
  const usesOf = ({ Spec }: PresentService) =>
    localMountsOf(Spec).filter((other) => liesIn(other, mount) || liesIn(mount, other))
  const users = deployed.filter((service) => usesOf(service).length > 0)
  const isSpread = (service: PresentService): boolean =>
    !hasOneReplica(service.Spec) && usesOf(service).some(({ isColocated }) => !isColocated)
  if (!users.some(isSpread)) return false

  // The last tasks of a stopped service show where its files are.
  const nodesOfTasks = users.flatMap(({ ID }) => {
    const own = tasks.filter(({ ServiceID }) => ServiceID === ID)
    const running = own.filter(({ DesiredState }) => DesiredState === 'running')
    return (running.length > 0 ? running : own).flatMap(({ NodeID }) => NodeID ?? [])
  })
  // No node reports a folder without a home, so only the tasks tell of that.
  const nodesOfData = volumes
    .filter(({ Name }) => Name === mount.source)
    .flatMap(({ HomeID, Copies }) => [
      HomeID,
      ...Copies.flatMap((it) =>
        it.HasData && ['live', 'stray'].includes(it.Kind) ? it.NodeID : [],
      ),
    ])
  return new Set([...nodesOfTasks, ...nodesOfData].filter(Boolean)).size > 1
}

/** Returns the line of a plan about replicas that begin to share a machine. Empty otherwise. */
export function describeColocation(spec: ServiceSpec, current?: ServiceSpec): string[] {
  const known = current === undefined ? [] : colocatedSourcesOf(current)
  const added = localMountsOf(spec).filter((it) => it.isColocated && !known.includes(it.template))
  const [first] = added
  if (first === undefined) return []
  const sources = listOf([...new Set(added.map(({ source }) => source))])
  return [
    `its replicas share ${sources}, so they run on one machine; ${howToSpread(first.target, spec.Labels)}`,
  ]
}
