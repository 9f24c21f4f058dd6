// Decides what a rollback deploys: an earlier set, with what must stay as it is today.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { isStopped } from '#model/labels/service-labels.ts'
import {
  changedFieldsOf,
  replicasOfStored,
  withCount,
  withTodaysCredentials,
} from '#model/releases/by-hand.ts'
import { readReleased } from '#model/releases/release-spec.ts'
import { hasGoneBack, releasesOf, servingReleaseOf, type Release } from '#model/releases/release.ts'
import { readSet, type RollbackTarget } from '#model/releases/rollback-target.ts'
import type { RollbackPlan } from '#model/responses/releases.ts'
import { dataById, dataByName, shippedPathLabel } from '#model/secrets/data-object.ts'
import { mapReferences, referencesOf } from '#model/secrets/data-reference.ts'
import { servicesInStack, withStopped, type ServiceView } from '#model/service.ts'
import { specChanges } from '#model/spec-changes.ts'
import { withPresentColocation } from '#model/volumes/colocation.ts'
import type { RestorePoint } from '#model/volumes/restore-point.ts'
import { beforeSetOf } from './before-set.ts'
import type { DraftedService, ReleaseDraft } from './store-release.ts'

/** The draft of a rollback, with the changes by hand that it would undo. */
export interface RollbackDraft extends ReleaseDraft {
  readonly undone: RollbackPlan['Undone']
}

/**
 * Drafts the rollback to a set.
 *
 * @param point - Present with `--data`.
 */
export function draftRollback(
  catalog: CatalogReader,
  target: RollbackTarget,
  { point, nowMs }: { readonly point: RestorePoint | undefined; readonly nowMs: number },
): RollbackDraft {
  const { Stack } = target.release
  const releases = releasesOf(catalog, Stack)
  const services = servicesInStack(catalog, Stack)
  const serving = new Map(services.filter(({ body }) => !body.Inactive).map((it) => [it.name, it]))
  const withSecrets = secretsRuleOf(catalog, Stack, point)

  // With data, a service that is later than the restore point stays out, because so is its code.
  const saved = point && new Set(Object.values(point.Specs).map(({ Name }) => Name))
  const wanted = [...readSet(catalog, target.release, target.set)].filter(
    ([name]) => saved?.has(name) ?? true,
  )

  const { Services: entries = [] } = servingReleaseOf(releases) ?? {}
  const releasedNames = entries.flatMap(({ Name, Own }) => (Own === undefined ? [] : Name))

  const own = new Map<string, DraftedService>()
  const undone: RollbackPlan['Undone'][number][] = []
  for (const [Name, { Spec: stored, Dependencies }] of wanted) {
    const existing = services.find(({ name }) => name === Name)
    const earlier = existing ? withPresentColocation(stored, existing.body.Spec) : stored
    const service = serving.get(Name)
    const present = [service ?? [], ...serving.values()].flat().map(({ body }) => body.Spec)
    const renewed = withTodaysCredentials(withSecrets(earlier, service), present)
    if (service === undefined) {
      own.set(Name, { Spec: renewed, Dependencies, Action: 'update' })
      const isRemoved = existing === undefined && releasedNames.includes(Name)
      if (isRemoved) undone.push({ Name, Fields: [], IsRemoved: true })
      continue
    }

    const { Spec: current, Deploy } = service.body
    const released = lastReleasedOf(catalog, releases, service)
    const isCountByHand =
      released !== undefined && hasCountByHand(catalog, releases, current, released)
    const Spec = withOperatorsChoices(renewed, current, isCountByHand)
    const isChanged = specChanges(current, Spec).length > 0
    const Action = isChanged || Deploy !== undefined ? 'update' : undefined
    own.set(Name, { Spec: isChanged ? Spec : current, Dependencies, ...(Action && { Action }) })

    const byHand = released ? changedFieldsOf(released, current) : []
    const Fields = changedFieldsOf(current, Spec).filter((field) => byHand.includes(field))
    if (Fields.length > 0) undone.push({ Name, Fields })
  }

  // A service that no release knows was created by hand.
  const stopped = [...serving.values()].filter(({ name }) => !own.has(name))
  const unknown = stopped.filter((it) => lastReleasedOf(catalog, releases, it) === undefined)
  return {
    own,
    before: beforeSetOf(catalog, Stack, nowMs),
    leftOut: new Map(stopped.map(({ name }) => [name, 'stop'])),
    undone: [...undone, ...unknown.map(({ name: Name }) => ({ Name, Fields: [] }))],
  }
}

/** Finds the spec that a release gave a service. If a person has changed it since, that is the last one that stayed. */
function lastReleasedOf(
  catalog: CatalogReader,
  releases: readonly Release[],
  { name, body }: ServiceView,
): ServiceSpec | undefined {
  const candidates = releases.flatMap((release) => {
    const entry = release.Services.find(({ Name }) => Name === name)
    const spec = readReleased(catalog, entry?.Own)?.Spec
    return spec ? { spec, hasStayed: !hasGoneBack(release) } : []
  })

  // What ran before the stack's first release counts as released.
  const first = readReleased(
    catalog,
    releases.at(-1)?.Services.find(({ Name }) => Name === name)?.Before,
  )
  const all = [...candidates.map(({ spec }) => spec), ...(first ? [first.Spec] : [])]
  const stayed = [
    ...candidates.filter(({ hasStayed }) => hasStayed).map(({ spec }) => spec),
    ...all,
  ]
  return stayed.find((spec) => changedFieldsOf(spec, body.Spec).length === 0) ?? stayed[0]
}

/** Whether a person has set a service's count. A rollback that has kept such a count does not make it a release's. */
function hasCountByHand(
  catalog: CatalogReader,
  releases: readonly Release[],
  present: ServiceSpec,
  released: ServiceSpec,
): boolean {
  const count = replicasOfStored(present)
  const ofDeploys = releases
    .filter(({ Rollback }) => Rollback === undefined)
    .flatMap(({ Services, User }) => {
      const entry = Services.find(({ Name }) => Name === present.Name)
      // Only its set from before has the earlier files of a deploy of meshd 1.4.
      return [entry?.Own, User === undefined ? entry?.Before : undefined]
    })
    .flatMap((id) => readReleased(catalog, id)?.Spec ?? [])
  const isDeployed =
    ofDeploys.length === 0 || ofDeploys.some((spec) => replicasOfStored(spec) === count)
  return replicasOfStored(released) !== count || !isDeployed
}

/** Leaves a stop, a count that a person has set, and the count of restarts as they are. */
function withOperatorsChoices(
  spec: ServiceSpec,
  present: ServiceSpec,
  isCountByHand: boolean,
): ServiceSpec {
  const count = replicasOfStored(present)
  const counted = withStopped(
    withCount(spec, isCountByHand ? count : undefined),
    isStopped(present.Labels),
  )
  const { ForceUpdate = 0 } = present.TaskTemplate
  return { ...counted, TaskTemplate: { ...counted.TaskTemplate, ForceUpdate } }
}

/** A version of a secret. */
interface Version {
  readonly name: string
  readonly id: string
}

const secretsOf = (specs: readonly ServiceSpec[]): Version[] =>
  specs
    .flatMap((spec) => referencesOf(spec.TaskTemplate.ContainerSpec))
    .filter(({ kind }) => kind === 'secret')

const idIn = (versions: readonly Version[], name: string): string | undefined =>
  versions.findLast((it) => it.name === name)?.id

/**
 * Returns the function that chooses the secrets of an earlier spec. Configs and shipped files return. So do the
 * secrets of the restore point, and those that the last deploy has changed. Any other old content may be revoked.
 */
export function secretsRuleOf(
  catalog: CatalogReader,
  stack: string,
  point?: RestorePoint,
): (earlier: ServiceSpec, service?: ServiceView) => ServiceSpec {
  const returning = [
    ...changedByLastDeploy(catalog, stack),
    ...secretsOf(Object.values(point?.Specs ?? {})),
  ]

  return (earlier, service) => {
    const inUse = secretsOf(service ? [service.body.Spec] : [])
    return mapReferences(earlier, (kind, name, id) => {
      const current = dataByName(catalog, kind, name)
      const isShipped = current?.body.Spec.Labels?.[shippedPathLabel] !== undefined
      if (kind === 'config' || isShipped) return { id }

      const exists = (it: string | undefined): boolean =>
        dataById(catalog, kind, it ?? '') !== undefined
      const isOwnRight = returning.some((it) => it.id === id) || (id === current?.id && !point)
      const choices = [
        isOwnRight ? id : undefined,
        idIn(returning, name),
        idIn(inUse, name),
        current?.id,
      ]
      return { id: choices.find(exists) ?? id }
    })
  }
}

/** Returns the former versions of the secrets that the last deploy has changed, and that nobody has rotated since. */
function changedByLastDeploy(catalog: CatalogReader, stack: string): Version[] {
  const last = servingReleaseOf(releasesOf(catalog, stack))
  if (last === undefined || last.Rollback) return []

  const [before = [], own = []] = (['Before', 'Own'] as const).map((set) =>
    secretsOf([...readSet(catalog, last, set).values()].map(({ Spec }) => Spec)),
  )
  const isChanged = ({ name, id: formerId }: Version): boolean => {
    const deployed = dataById(catalog, 'secret', idIn(own, name) ?? '')
    if (deployed === undefined || deployed.id === formerId) return false
    return (dataByName(catalog, 'secret', name)?.body.Revision ?? 0) <= deployed.body.Revision
  }
  return before.filter(isChanged)
}
