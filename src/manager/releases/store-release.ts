// Builds the transactions that store a release.
import { generateId } from '#mesh/base/ids.ts'
import type { Random } from '#mesh/base/random.ts'
import type { CatalogReader, Change } from '#mesh/catalog/types.ts'
import { deleteChange, newObject } from '#model/catalog-object.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { isJob, jobStatusAfterChange } from '#model/jobs/job.ts'
import { overlayIdsOf, scopedNetworksOf } from '#model/network.ts'
import {
  deleteOtherSpecs,
  SpecWriter,
  type ReleasedService,
  type ServiceSet,
} from '#model/releases/release-spec.ts'
import {
  isUnfinished,
  maxReleases,
  putRelease,
  releaseIdOf,
  releaseKind,
  releasesOf,
  servingReleaseOf,
  type Release,
  type ReleaseEntry,
} from '#model/releases/release.ts'
import {
  asInactive,
  releaseNumberOf,
  serviceByName,
  serviceClaims,
  servicesInStack,
} from '#model/service.ts'
import { fitsOneTransaction, splitIntoBatches } from '#model/transactions.ts'
import { Allocator } from '../allocator/allocator.ts'
import { withSpec } from '../orchestrator/specs/with-spec.ts'

/** A service of a release's own set, with what happens to it. */
export type DraftedService = ReleasedService &
  Pick<ReleaseEntry, 'HasFailureAction' | 'StopsBefore'> & { readonly Action?: 'update' | 'run' }

/** What a release is to do. */
export interface ReleaseDraft {
  readonly own: ReadonlyMap<string, DraftedService>
  readonly before: ServiceSet
  /** By name: the services that it takes out of the stack, or only out of the set that serves. */
  readonly leftOut: ReadonlyMap<string, 'stop' | 'remove'>
}

/** The fields of a release that its request decides. */
export type ReleaseHead = Pick<
  Release,
  'Stack' | 'Number' | 'User' | 'Rollback' | 'FollowsSwarm' | 'Digest' | 'RestorePoint' | 'Staged'
>

/** The state in which a release is stored. */
interface StoreContext {
  readonly catalog: CatalogReader
  readonly nowMs: number
  readonly random: Random
}

/** Lists the releases of a stack, the newest first. Those of a removed stack may not have been deleted yet. */
export const historyOf = (catalog: CatalogReader, stack: string): Release[] =>
  servicesInStack(catalog, stack).length > 0 ? releasesOf(catalog, stack) : []

/** Returns the number of a stack's next release. */
export const nextNumberOf = (catalog: CatalogReader, stack: string): number =>
  1 +
  Math.max(
    historyOf(catalog, stack)[0]?.Number ?? 0,
    ...servicesInStack(catalog, stack).map(({ body }) => releaseNumberOf(body.Spec)),
  )

/** Whether a draft changes a service. */
export const changesServices = ({ own, leftOut }: ReleaseDraft): boolean =>
  leftOut.size > 0 || [...own.values()].some(({ Action }) => Action !== undefined)

/**
 * Returns the transactions that store a release, in their order. Only a large release takes several.
 *
 * @param others - Changes that belong into the last transaction, such as its restore point.
 */
export function storeRelease(
  context: StoreContext,
  head: ReleaseHead,
  draft: ReleaseDraft,
  others: readonly Change[],
): Change[][] {
  const { catalog, nowMs, random } = context
  const kept = keptOf(historyOf(catalog, head.Stack))
  const specs = new SpecWriter(catalog, head.Stack, kept, random)
  const Services = entriesOf(draft, specs)
  const release = {
    ...head,
    AtMs: nowMs,
    Index: catalog.index,
    State: 'deploying',
    Step: 0,
    Services,
  } as const

  const allocator = new Allocator(catalog)
  const created = [...draft.own.values()]
    .filter(({ Spec }) => serviceByName(catalog, Spec.Name) === undefined)
    .map(({ Spec }) => createInactive(context, allocator, Spec, head.Number))

  const outdated = releasesOf(catalog, head.Stack)
    .filter((it) => !kept.includes(it) && it.Number !== head.Number)
    .map((it) => deleteChange(releaseKind, releaseIdOf(it), null))
  const parts = [...specs.changes, ...created]
  const last = [
    ...kept.flatMap((it) => endBefore(catalog, it, nowMs)),
    putRelease(catalog, release),
    ...outdated,
    ...deleteOtherSpecs(catalog, head.Stack, kept),
    ...allocator.changes(),
    ...others,
  ]
  const whole = [...parts, ...last]
  return fitsOneTransaction(whole) ? [whole] : [...splitIntoBatches(parts), last]
}

/** Selects the releases that stay beside a new one: the last, and always those to which a rollback may return. */
function keptOf(releases: readonly Release[]): Release[] {
  const needed = [servingReleaseOf(releases), releases.find(({ State }) => State === 'succeeded')]
  return releases.filter((it, at) => at < maxReleases - 1 || needed.includes(it))
}

/** Builds the change that ends the work on an earlier release. */
function endBefore(catalog: CatalogReader, earlier: Release, EndedAtMs: number): Change[] {
  const { IsFinishing, ...release } = earlier
  if (isUnfinished(release)) {
    return [putRelease(catalog, { ...release, State: 'replaced', EndedAtMs })]
  }
  return IsFinishing ? [putRelease(catalog, release)] : []
}

function entriesOf({ own, before, leftOut }: ReleaseDraft, specs: SpecWriter): ReleaseEntry[] {
  return [...new Set([...own.keys(), ...before.keys(), ...leftOut.keys()])].map((Name) => {
    const wanted = own.get(Name)
    const former = before.get(Name)
    const { Action = leftOut.get(Name), HasFailureAction, StopsBefore } = wanted ?? {}
    return {
      Name,
      ...(wanted && { Own: specs.idOf(wanted) }),
      ...(former && { Before: specs.idOf(former) }),
      ...(Action && { Action }),
      ...(HasFailureAction && { HasFailureAction }),
      ...(StopsBefore && { StopsBefore }),
    }
  })
}

/** Builds the change that creates a service before its turn, so that its names are the stack's from the start. */
function createInactive(
  { catalog, nowMs, random }: StoreContext,
  allocator: Allocator,
  spec: ServiceSpec,
  number: number,
): Change {
  const scopedIds = scopedNetworksOf(catalog, spec.TaskTemplate).map(({ ID }) => ID)
  for (const id of [...overlayIdsOf(spec.TaskTemplate), ...scopedIds]) allocator.retain(id)

  const jobStatus = isJob(spec.Mode)
    ? jobStatusAfterChange(spec, null, { nowMs, startsNoRun: true })
    : undefined
  const service = withSpec(catalog, null, { spec, ports: [], jobStatus })
  const inactive = asInactive(service, `its turn in release ${number} has not come`)
  const body = allocator.withVirtualIps(inactive, () => true)
  return {
    kind: 'create',
    object: newObject('service', generateId(random), body, serviceClaims(body)),
  }
}
