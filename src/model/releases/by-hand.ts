// What becomes of a change that a person makes beside a release. A count of replicas, a stop, a restart and a
// rotation carry over into both sets. Any other change fails the release, and the service keeps it.
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import type { Service, ServiceSpec } from '../docker.ts'
import { registryOfImage } from '../formats/registry-auth.ts'
import { isStopped } from '../labels/service-labels.ts'
import { dataById, versionsOf } from '../secrets/data-object.ts'
import { mapReferences, referencesOf } from '../secrets/data-reference.ts'
import {
  rollbackSpecOf,
  stackOfService,
  withReplicas,
  withStopped,
  type ServiceView,
} from '../service.ts'
import { specChanges } from '../spec-changes.ts'
import { classifyMounts, writesData } from '../volumes/mounts.ts'
import { readReleased, type ReleasedService, type SetName } from './release-spec.ts'
import {
  isUnfinished,
  putRelease,
  releaseById,
  releasesOf,
  type ChangeByHand,
  type Release,
  type ReleaseEntry,
} from './release.ts'

/** Returns the count of a replicated service. */
export const replicasOfStored = ({ Mode }: ServiceSpec): number | undefined =>
  Mode?.Replicated?.Replicas

/** Returns a spec in which no secret or config has a version. */
export const withoutVersions = (spec: ServiceSpec): ServiceSpec =>
  mapReferences(spec, () => ({ id: '' }))

const withoutCarried = (spec: ServiceSpec): ServiceSpec => {
  const running = withStopped(withoutVersions(spec), false)
  return replicasOfStored(spec) === undefined ? running : (withReplicas(running, 1) ?? running)
}

/** Names the fields in which two stored specs differ, apart from those that carry over. */
export const changedFieldsOf = (from: ServiceSpec, to: ServiceSpec): string[] =>
  specChanges(withoutCarried(from), withoutCarried(to)).map(({ field }) => field)

/** Gives a spec a count that a person has set, unless that would give its single writer a second one. */
export function withCount(spec: ServiceSpec, count: number | undefined): ServiceSpec {
  const own = replicasOfStored(spec)
  if (count === undefined || own === undefined) return spec
  const addsWriters = own <= 1 && count > 1 && classifyMounts(spec).some(writesData)
  return addsWriters ? spec : (withReplicas(spec, count) ?? spec)
}

/** Gives a spec the credentials of the first of `present` that has some for its registry. Its own may have expired. */
export function withTodaysCredentials(
  spec: ServiceSpec,
  present: readonly ServiceSpec[],
): ServiceSpec {
  const { TaskTemplate: task } = spec
  const registry = registryOfImage(task.ContainerSpec.Image)
  const PullOptions = present
    .map(({ TaskTemplate }) => TaskTemplate.ContainerSpec)
    .find((it) => it.PullOptions && registryOfImage(it.Image) === registry)?.PullOptions
  if (PullOptions === undefined) return spec
  return {
    ...spec,
    TaskTemplate: { ...task, ContainerSpec: { ...task.ContainerSpec, PullOptions } },
  }
}

/** Reads a service from one set of a release, with the changes that have carried over. */
export function readCarried(
  catalog: CatalogReader,
  release: Release,
  entry: ReleaseEntry,
  set: SetName,
): ReleasedService | undefined {
  const stored = readReleased(catalog, entry[set])
  if (stored === undefined) return undefined

  const rotated = mapReferences(stored.Spec, (kind, _name, id) => {
    const version = dataById(catalog, kind, id)
    const [current] = version ? versionsOf(catalog, version) : []
    if (!version || !current || release.Staged?.some(({ ID }) => ID === current.id)) return { id }

    // A rotation that began before the release may have reached the service only since.
    const hasArrived =
      entry.ByHand?.Versions?.includes(current.id) && current.body.Revision > version.body.Revision
    return { id: current.object.version > release.Index || hasArrived ? current.id : id }
  })

  const { Replicas, IsStopped } = entry.ByHand ?? {}
  const counted = withCount(rotated, Replicas)
  return { ...stored, Spec: IsStopped === undefined ? counted : withStopped(counted, IsStopped) }
}

/** Returns the spec to which a service goes back if it fails: that from before its release, if it is in one. */
export function formerSpecOf(
  catalog: CatalogReader,
  { Spec, ...body }: Service,
): ServiceSpec | undefined {
  const release = releaseById(catalog, body.Deploy?.ID ?? '')
  const entry = release?.Services.find(({ Name }) => Name === Spec.Name)
  const former =
    release && entry
      ? readCarried(catalog, release, entry, 'Before')?.Spec
      : rollbackSpecOf({ Spec, ...body })
  if (former === undefined) return undefined

  // Only an unfinished release learns of a stop or a start by hand.
  const knowsOfStop = release !== undefined && entry !== undefined && isUnfinished(release)
  const spec = knowsOfStop ? former : withStopped(former, isStopped(Spec.Labels))
  return withTodaysCredentials(spec, [Spec])
}

/**
 * Whether a person's write leaves a service in its release. A restart or a resumption of a paused service
 * does not, because it is the decision for which the release waits.
 */
export function staysInRelease({ Spec, Deploy }: Service, next: ServiceSpec): boolean {
  if (changedFieldsOf(Spec, next).length > 0) return false
  return Deploy?.State !== 'paused' || specChanges(Spec, next).length > 0
}

/**
 * Builds the change that notes a person's write in the unfinished release of a service's stack, if there is one.
 *
 * @param next - Null for a removal.
 */
export function noteChangeByHand(
  catalog: CatalogReader,
  before: ServiceView | undefined,
  next: Service | null,
): Change[] {
  const [release] = before ? releasesOf(catalog, stackOfService(before) ?? '') : []
  if (before === undefined || release === undefined || !isUnfinished(release)) return []
  const entry = release.Services.find(({ Name }) => Name === before.name)
  if (entry === undefined) return []

  const Versions = givenVersionsOf(entry, before.body.Spec, next?.Spec ?? before.body.Spec)
  const ByHand = {
    ...entry.ByHand,
    ...changeOf(before.body, next),
    ...(Versions.length > 0 && { Versions }),
  }
  const Services = release.Services.map((it) => (it === entry ? { ...entry, ByHand } : it))
  const isDecided = release.State === 'paused' && ByHand.IsKept && entry.Outcome === 'paused'
  const Cause = {
    Code: 'by-hand',
    Reason: `${before.name} was changed by hand`,
    Service: before.name,
  } as const
  return [
    putRelease(catalog, { ...release, Services, ...(isDecided && { State: 'failed', Cause }) }),
  ]
}

const versionIdsOf = ({ TaskTemplate }: ServiceSpec): string[] =>
  referencesOf(TaskTemplate.ContainerSpec).map(({ id }) => id)

/** Lists the versions of secrets and configs in a service's next spec that a person has given it. */
function givenVersionsOf({ ByHand }: ReleaseEntry, from: ServiceSpec, to: ServiceSpec): string[] {
  const former = versionIdsOf(from)
  return versionIdsOf(to).filter((id) => !former.includes(id) || ByHand?.Versions?.includes(id))
}

function changeOf({ Spec, Deploy, Inactive }: Service, next: Service | null): ChangeByHand {
  const hasLeft = Deploy !== undefined && next?.Deploy === undefined
  if (next === null || hasLeft || changedFieldsOf(Spec, next.Spec).length > 0) {
    return { IsKept: true }
  }

  // An inactive service is stopped already, so its stop changes no field.
  if (Inactive !== undefined && specChanges(Spec, next.Spec).length === 0) {
    return { IsStopped: true }
  }

  const Replicas = replicasOfStored(next.Spec)
  const IsStopped = isStopped(next.Spec.Labels)
  return {
    ...(Replicas !== undefined && Replicas !== replicasOfStored(Spec) && { Replicas }),
    ...(IsStopped !== isStopped(Spec.Labels) && { IsStopped }),
  }
}
