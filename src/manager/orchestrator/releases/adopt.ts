// Makes a release from the last deploy of a stack that meshd 1.4 has written, also into a snapshot or a backup.
// That version marks each spec of a deploy with its number, and stores nothing else of the whole.
import { newObject } from '#model/catalog-object.ts'
import { dependsOn, type ServiceDependency } from '#model/dependencies.ts'
import type { DeployState, ServiceSpec } from '#model/docker.ts'
import { encodeReleased, releaseSpecKind } from '#model/releases/release-spec.ts'
import {
  isUnfinished,
  releaseIdOf,
  type Release,
  type ReleaseCause,
  type ReleaseEntry,
  type ReleaseState,
} from '#model/releases/release.ts'
import { awaitsReturn, isDeployMember, type DeployMember } from '#model/service-deploy.ts'
import {
  asInactive,
  previousSpecOf,
  releaseNumberOf,
  serviceClaims,
  servicesInStack,
  stackOfService,
  type ServiceView,
} from '#model/service.ts'
import type { ChangeSet } from '../change-set.ts'
import { planComparison } from '../deploys/comparison.ts'

/** Makes a release for each stack in the scope that has a spec with a later number than its releases. */
export function adoptStacks(changeSet: ChangeSet): void {
  // A large release creates its services before it is stored itself.
  for (const service of changeSet.services().filter(({ body }) => body.Inactive === undefined)) {
    const number = releaseNumberOf(service.body.Spec)
    const stack = number > 0 && !service.body.OneOff ? stackOfService(service) : undefined
    if (stack === undefined || number <= (changeSet.newestReleaseOf(stack)?.Number ?? 0)) continue

    adopt(changeSet, stack)
    // A large pass leaves out its last changes.
    changeSet.requeueAt(service.id, changeSet.nowMs)
  }
}

function adopt(changeSet: ChangeSet, Stack: string): void {
  const { catalog } = changeSet
  const stored = servicesInStack(catalog, Stack)
  changeSet.include(stored.map(({ id }) => id).filter((id) => !changeSet.includes(id)))
  const services = stored.flatMap(({ id }) => changeSet.service(id) ?? [])

  const Number = Math.max(...services.map(({ body }) => releaseNumberOf(body.Spec)))
  const written = services.filter(({ body }) => releaseNumberOf(body.Spec) === Number)
  const members = written.filter(isDeployMember)
  const { State, Cause } = stateOf(members, written.length)

  const id = releaseIdOf({ Stack, Number })
  const serving = services.filter((it) => !wasLeftOut(it) && it.body.Inactive === undefined)
  const Services = serving.map((service): ReleaseEntry => {
    const entry = entryOf(changeSet, { id, Stack, Number }, service, serving)
    const {
      State: Outcome,
      Obstacle,
      StopsBefore,
    } = members.find((it) => it === service)?.body.Deploy ?? {}
    if (Outcome === undefined) return entry
    const outcome = State !== 'deploying' &&
      State !== 'going back' && { Outcome, ...(Obstacle && { Obstacle }) }
    return { ...entry, Action: 'update', ...(StopsBefore && { StopsBefore }), ...outcome }
  })

  const point = changeSet.restorePointOf(Stack)
  const release: Release = {
    Stack,
    Number,
    AtMs: Math.max(...written.map(({ updatedAtMs }) => updatedAtMs)),
    Index: catalog.index,
    State,
    ...(Cause && { Cause }),
    ...(point && { RestorePoint: point.Id }),
    Step: 0,
    Services,
  }
  const former = changeSet.newestReleaseOf(Stack)
  if (former && isUnfinished(former)) changeSet.replaceRelease({ ...former, State: 'replaced' })
  changeSet.replaceRelease(release)

  for (const service of members) {
    const { Deploy, ...body } = service.body
    // A digest of 1.4 is always one of the differences from the restore point.
    const hasDigest = typeof Deploy.Digest === 'string' || Deploy.Comparison !== undefined
    const Compared = hasDigest ? planComparison(changeSet, service, point) : null
    const next = wasLeftOut(service)
      ? asInactive(body, `release ${Number} went back`)
      : { ...body, Deploy: { ...Deploy, ID: id, ...(Compared && { Compared }) } }
    changeSet.replaceService(service, next, serviceClaims(next))
  }
}

/** Whether a failed deploy has created a service, and has stopped it. */
const wasLeftOut = ({ body: { Deploy }, mesh }: ServiceView): boolean =>
  Deploy?.IsNew === true && Deploy.State === 'returned' && mesh.isStopped

/**
 * Derives where a deploy is from its services.
 *
 * @param writtenCount - Also counts those that have left the deploy by a change by hand.
 */
function stateOf(
  members: readonly DeployMember[],
  writtenCount: number,
): { State: ReleaseState; Cause?: ReleaseCause } {
  const deploys = members.map(({ body }) => body.Deploy)
  const findIn = (...states: DeployState[]) =>
    members.find((it) => states.includes(it.body.Deploy.State))

  const failed = findIn('paused') ?? findIn('failing', 'failed', 'returning', 'returned')
  if (failed !== undefined) {
    const Cause = {
      Code: 'update',
      Reason: `${failed.name} has failed`,
      Service: failed.name,
    } as const
    const isOpen = deploys.some(awaitsReturn) || findIn('failing', 'returning')
    return { State: findIn('paused') ? 'paused' : isOpen ? 'going back' : 'went back', Cause }
  }

  // The number of services that the deploy was to write.
  const lacksServices = deploys.some((it) => 'Size' in it && Number(it.Size) > writtenCount)
  if (!lacksServices) return { State: findIn('updating') ? 'deploying' : 'succeeded' }

  // Its updates go on, and may go back. But no service may start without the job that it waits for.
  const goesOn = findIn('updating') && deploys.every((it) => it.StartsAfter === undefined)
  const Cause = { Code: 'ended', Reason: 'its deploy was interrupted' } as const
  return { State: goesOn ? 'deploying' : 'failed', Cause }
}

/** Builds the entry of a service. Before the deploy it had its previous spec, unless it was changed since. */
function entryOf(
  changeSet: ChangeSet,
  { id, Stack, Number }: Pick<Release, 'Stack' | 'Number'> & { readonly id: string },
  { name, body }: ServiceView,
  serving: readonly ServiceView[],
): ReleaseEntry {
  // The ids follow from the release, so that a stack of any size is stored over several passes.
  const store = (set: string, Spec: ServiceSpec): string => {
    const specId = `${id}/${name}/${set}`
    const Json = encodeReleased(changeSet.catalog, {
      Spec,
      Dependencies: dependenciesOf(Spec, body, serving),
    })
    const object = newObject(releaseSpecKind, specId, { Stack, Json })
    if (!changeSet.catalog.get(releaseSpecKind, specId)) {
      changeSet.addChange({ kind: 'create', object })
    }
    return specId
  }

  const Own = store('own', body.Spec)
  const isOpenCreation = body.Deploy?.IsNew && body.Deploy.State === 'updating'
  if (isOpenCreation) return { Name: name, Own }

  const isLastChange =
    releaseNumberOf(body.Spec) === Number && releaseNumberOf(body.PreviousSpec) !== Number
  const previous = isLastChange ? previousSpecOf(body) : undefined
  return { Name: name, Own, Before: previous ? store('before', previous) : Own }
}

/** Lists what a spec depends on. Its label has no conditions. */
const dependenciesOf = (
  spec: ServiceSpec,
  { Deploy }: ServiceView['body'],
  services: readonly ServiceView[],
): ServiceDependency[] =>
  services.flatMap(({ name: service, body }) => {
    const isAwaited = Deploy?.StartsAfter?.includes(service) === true
    if (!isAwaited && !dependsOn(spec, body.Spec)) return []
    return {
      service,
      condition: isAwaited ? 'service_healthy' : 'service_started',
      isRequired: true,
    }
  })
