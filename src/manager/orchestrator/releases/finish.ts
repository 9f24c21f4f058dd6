// What a release does only once it has succeeded, because it cannot be undone.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { updateChange } from '#model/catalog-object.ts'
import { dependsOn } from '#model/dependencies.ts'
import { isLeftOut, type Release } from '#model/releases/release.ts'
import { servicesUsing } from '#model/secret-users.ts'
import { dataById, versionsOf, type DataView } from '#model/secrets/data-object.ts'
import { mapReferences } from '#model/secrets/data-reference.ts'
import type { ServiceView } from '#model/service.ts'
import { hasLiveTasks } from '../deploys/members.ts'
import { deactivate, writeSpec } from '../specs/write-spec.ts'
import type { ReleasePass } from './release-pass.ts'

/** Lists the staged versions of a release, except those that a rotation has overtaken. */
function newVersionsOf(catalog: CatalogReader, { Staged = [] }: Release): DataView[] {
  const isNewest = (version: DataView): boolean =>
    (versionsOf(catalog, version)[0]?.body.Revision ?? 0) <= version.body.Revision
  return Staged.flatMap(({ Kind, ID }) => dataById(catalog, Kind, ID) ?? []).filter(isNewest)
}

const otherVersionsOf = (catalog: CatalogReader, version: DataView): DataView[] =>
  versionsOf(catalog, version).filter(({ id }) => id !== version.id)

/** Lists the services that have another version of a secret or config that a release has staged. */
export function otherUsersOf(catalog: CatalogReader, release: Release): ServiceView[] {
  const others = newVersionsOf(catalog, release).flatMap((it) => otherVersionsOf(catalog, it))
  const users = others.length === 0 ? [] : servicesUsing(catalog, others)
  return users.filter(({ body }) => body.Inactive === undefined)
}

/** Takes the next steps, and returns whether there was none left. */
export function finishRelease(pass: ReleasePass): boolean {
  const leftOut = pass.release.Services.filter(isLeftOut).flatMap(({ Name, Action }) => {
    const service = pass.service(Name)
    return service && (Action === 'remove' || service.body.Inactive === undefined) ? service : []
  })
  for (const service of leftOut) retire(pass, service, leftOut)

  const hasHandedOut = handOutVersions(pass, leftOut)
  return leftOut.length === 0 && !hasHandedOut
}

const needs = (one: ServiceView, other: ServiceView): boolean =>
  dependsOn(one.body.Spec, other.body.Spec) && !dependsOn(other.body.Spec, one.body.Spec)

/** Stops or removes a service once those of `all` that depend on it have stopped. */
function retire(pass: ReleasePass, service: ServiceView, all: readonly ServiceView[]): void {
  const { changeSet, release } = pass
  if (all.some((other) => needs(other, service) && hasLiveTasks(changeSet, other))) return

  // The others see only the tasks of a service that exists.
  const isAwaited = all.some((other) => needs(service, other)) && hasLiveTasks(changeSet, service)
  if (pass.entry(service.name)?.Action === 'remove' && !isAwaited) {
    pass.beginWrite()
    changeSet.deleteService(service)
  } else if (service.body.Inactive === undefined) {
    pass.beginWrite()
    deactivate(changeSet, service, `release ${release.Number} has left it out`, undefined)
  }
}

/** Makes the staged versions current, and gives them to the services outside the files. Returns whether it wrote. */
function handOutVersions(
  { changeSet, release }: ReleasePass,
  leftOut: readonly ServiceView[],
): boolean {
  const { catalog } = changeSet
  const versions = newVersionsOf(catalog, release)
  const staged = versions.filter(({ body }) => body.IsStaged)
  for (const { object, body } of staged) {
    const { IsStaged: _staged, ...current } = body
    changeSet.addChange(updateChange(object, current))
  }

  const successors = new Map(
    versions.flatMap((version) =>
      otherVersionsOf(catalog, version).map(({ id }) => [id, version.id]),
    ),
  )
  const moved = otherUsersOf(catalog, release)
    .filter(({ id }) => changeSet.includes(id) && !leftOut.some((it) => it.id === id))
    .flatMap(({ id }) => changeSet.service(id) ?? [])
    .filter((service) => {
      const spec = mapReferences(service.body.Spec, (_kind, _name, id) => ({
        id: successors.get(id) ?? id,
      }))
      return (
        writeSpec(changeSet, service, spec, { Deploy: service.body.Deploy, job: 'is-rotated' }) ===
        null
      )
    })
  return staged.length + moved.length > 0
}
