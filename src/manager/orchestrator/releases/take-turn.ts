// Gives a service the spec of its release, and stops the pruned services whose place it takes.
import { toJson } from '#model/catalog-object.ts'
import { edgeServiceOf } from '#model/cluster/edge.ts'
import type { ServiceDeploy, ServiceSpec } from '#model/docker.ts'
import { hasTurn, isLeftOut, type ReleaseEntry } from '#model/releases/release.ts'
import {
  portClaim,
  portView,
  serviceView,
  withForcedUpdate,
  type ServiceView,
} from '#model/service.ts'
import { specChanges } from '#model/spec-changes.ts'
import { isSameContainer } from '#model/task-spec.ts'
import { isAsleep } from '#model/traffic/state.ts'
import { classifyMounts, sharesData, writesData } from '#model/volumes/mounts.ts'
import { homesOf, reportOf } from '#model/volumes/restore-point.ts'
import { dataPartOf } from '../deploys/members.ts'
import { withMountsInEffect } from '../specs/changed-mounts.ts'
import { isUnproven } from '../specs/rollback-target.ts'
import { writeRollback } from '../specs/store-spec.ts'
import { deactivate, writeSpec } from '../specs/write-spec.ts'
import { isUpdatePaused } from '../update-progress.ts'
import type { ReleasePass } from './release-pass.ts'
import { dependenciesOf, followsOther, stoppersOf } from './turns.ts'

/** A service that cannot get its spec. */
export interface TurnRefusal {
  readonly name: string
  readonly problem: string
}

/** Whether a turn must wait, because it would stop or wake a site whose data is still being copied. */
export function awaitsFirstCopy(pass: ReleasePass, entry: ReleaseEntry): boolean {
  const { point, changeSet } = pass
  const isCopying = (home: Parameters<typeof reportOf>[2]): boolean =>
    point !== undefined && reportOf(changeSet.observed, point, home) === undefined
  if (point?.Phase !== 'copying' || point.HasOutage || !homesOf(point).some(isCopying)) return false

  const service = pass.service(entry.Name)
  const wakes = service !== undefined && isAsleep(changeSet.trafficOf(service.id), service)
  return wakes || givingWayTo(pass, entry).length > 0
}

/**
 * Writes the spec of a service, after those of the services that must stop first or that free a port for it.
 *
 * @param begun - The names of the services whose turn has led to this one.
 */
export function takeTurn(
  pass: ReleasePass,
  entry: ReleaseEntry,
  begun: readonly string[] = [],
): TurnRefusal | null {
  const first = [...stoppersOf(pass, entry), ...portHoldersOf(pass, entry)]
  for (const other of first.filter(({ Name }) => !begun.includes(Name))) {
    const refusal = pass.member(other.Name) ? null : takeTurn(pass, other, [...begun, entry.Name])
    if (refusal !== null) return refusal
  }

  pass.beginWrite()
  const replaced = givingWayTo(pass, entry)
  for (const other of replaced) giveWay(pass, other, entry)
  const problem = write(pass, entry, {
    isSuccessor: replaced.length > 0 || followsReplaced(pass, entry),
  })
  return problem === null ? null : { name: entry.Name, problem }
}

function write(
  pass: ReleasePass,
  entry: ReleaseEntry,
  { isSuccessor }: { readonly isSuccessor: boolean },
): string | null {
  const { changeSet, release } = pass
  const service = pass.service(entry.Name)
  const own = pass.read(entry, 'Own')
  if (service === undefined || own === undefined) return 'it was removed'

  // A restart by hand is no reason to replace the tasks again.
  const { Spec: present, Inactive } = service.body
  const { ForceUpdate = 0 } = present.TaskTemplate
  const spec = { ...own.Spec, TaskTemplate: { ...own.Spec.TaskTemplate, ForceUpdate } }
  const Deploy = {
    ...deployOf(pass, entry, service),
    ...(isSuccessor && { IsSuccessor: true as const }),
  }

  if (release.Rollback && Inactive === undefined) return rollBackTo(pass, service, spec, Deploy)

  // A service that stops early gets a new task even if nothing else of it changes.
  const mustStop =
    Deploy.StartsAfter !== undefined && service.body.Deploy?.StartsAfter === undefined
  const isForced = mustStop && isSameContainer(present.TaskTemplate, spec.TaskTemplate)
  const hasSpec = Inactive === undefined && !isForced && specChanges(present, spec).length === 0
  if (hasSpec && entry.Action !== 'run' && !isUpdatePaused(service)) {
    changeSet.replaceService(service, { ...service.body, Deploy })
    return null
  }

  const job = entry.Action === 'run' ? 'runs' : 'rests'
  return writeSpec(changeSet, service, isForced ? withForcedUpdate(spec) : spec, { Deploy, job })
}

function rollBackTo(
  { changeSet, release }: ReleasePass,
  service: ServiceView,
  spec: ServiceSpec,
  Deploy: ServiceDeploy,
): string | null {
  const { catalog, nowMs, timestamp: StartedAt } = changeSet
  const request = {
    target: withMountsInEffect(catalog, service, spec),
    status: { State: 'rollback_started', StartedAt, Message: 'manually requested rollback' },
    // With data, the replaced spec is dropped, so that no `service rollback` runs it on the earlier data.
    isManual: !release.Rollback?.HasData,
    isUnproven: service.updateStatus !== null && isUnproven(catalog, service, nowMs),
  } as const
  return writeRollback(changeSet, service, request, Deploy)
}

/** Builds a service's part in the release. */
function deployOf(pass: ReleasePass, entry: ReleaseEntry, service: ServiceView): ServiceDeploy {
  const { changeSet, release } = pass
  const before = pass.read(entry, 'Before')
  const followsSpec = entry.HasFailureAction || release.FollowsSwarm || release.Rollback
  const awaited = followsOther(pass, entry) ? dependenciesOf(pass, entry) : []
  const StartsAfter = [...new Set(awaited.map((it) => it.service))].filter(
    (name) => pass.entry(name)?.Action !== undefined,
  )

  return {
    ID: pass.id,
    State: 'updating',
    TurnAtMs: changeSet.nowMs,
    ...(followsSpec && { HasFailureAction: true }),
    ...(entry.StopsBefore &&
      StartsAfter.length > 0 && { StartsAfter, StopsBefore: entry.StopsBefore }),
    ...(before === undefined && { IsNew: true }),
    ...(before && !release.Rollback && dataPartOf(changeSet, service, before.Spec)),
  }
}

const fixedPortsOf = ({ EndpointSpec }: ServiceSpec): string[] =>
  (EndpointSpec?.Ports ?? [])
    .map(portView)
    .flatMap(({ protocol, publishedPort }) =>
      publishedPort ? portClaim(protocol, publishedPort) : [],
    )

/** Lists the services that wait for their turn, and publish a port that this one needs. */
function portHoldersOf(pass: ReleasePass, entry: ReleaseEntry): ReleaseEntry[] {
  const spec = pass.read(entry, 'Own')?.Spec
  return (spec ? fixedPortsOf(spec) : [])
    .flatMap((claim) => pass.changeSet.service(pass.changeSet.holderOf(claim) ?? '') ?? [])
    .flatMap(({ name }) => pass.entry(name) ?? [])
    .filter((holder) => holder !== entry && hasTurn(holder))
}

/** Lists the ports of a spec, the rules of its routes, and the names that its labels for Traefik define. */
function placesOf(service: ServiceView, Spec: ServiceSpec): string[] {
  const { Inactive: _a, HeldRoutes: _b, ...body } = service.body
  const view = serviceView({
    ...service,
    kind: 'service',
    claims: [],
    body: toJson({ ...body, Spec }),
  })
  const { mesh, traefik } = edgeServiceOf(view)
  const defined = (['routers', 'backends', 'middlewares'] as const).flatMap((kind) =>
    traefik[kind].map(({ name }) => `${kind} ${name}`),
  )
  const rules = [...mesh.routers, ...traefik.routers].flatMap(({ rule }) => rule || [])
  return [...fixedPortsOf(Spec), ...defined, ...rules]
}

/** Whether the specs of two services have a port or a route in common. */
export function sharesPlace(one: ServiceView, other: ServiceView): boolean {
  const places = placesOf(one, one.body.Spec)
  return placesOf(other, other.body.Spec).some((it) => places.includes(it))
}

const sourcesOf = (spec: ServiceSpec): string[] =>
  classifyMounts(spec)
    .filter(writesData)
    .map(({ source }) => source)

/** What a service takes over from another one. */
interface Takeover {
  readonly hasData: boolean
  readonly hasPlace: boolean
}

/** Finds what a service's own spec needs of another service, and what it does not share with it already. */
function takeoverOf(pass: ReleasePass, entry: ReleaseEntry, other: ServiceView): Takeover {
  const service = pass.service(entry.Name)
  const own = pass.read(entry, 'Own')?.Spec
  if (service === undefined || own === undefined) return { hasData: false, hasPlace: false }

  const addedBy = (list: (spec: ServiceSpec) => string[]): string[] => {
    const present = service.body.Inactive === undefined ? list(service.body.Spec) : []
    return list(own).filter((it) => !present.includes(it))
  }
  const written = sourcesOf(other.body.Spec)
  const places = placesOf(other, other.body.Spec)
  return {
    hasData: addedBy(sourcesOf).some((mine) => written.some((it) => sharesData(it, mine))),
    hasPlace: addedBy((spec) => placesOf(service, spec)).some((it) => places.includes(it)),
  }
}

const leftOutOf = (pass: ReleasePass): ServiceView[] =>
  pass.release.Services.filter(isLeftOut).flatMap(({ Name }) => pass.service(Name) ?? [])

/** Lists the services that the release leaves out, and that still have the data, a port or a route of this one. */
const givingWayTo = (pass: ReleasePass, entry: ReleaseEntry): ServiceView[] =>
  leftOutOf(pass)
    .filter(({ body }) => body.Inactive === undefined)
    .filter((other) => Object.values(takeoverOf(pass, entry, other)).includes(true))

/** Whether a service gets the data of one that an earlier turn has stopped. */
const followsReplaced = (pass: ReleasePass, { Name }: ReleaseEntry): boolean =>
  leftOutOf(pass).some((it) => pass.member(it.name)?.body.Deploy.StopsBefore?.includes(Name))

function giveWay(pass: ReleasePass, service: ServiceView, successor: ReleaseEntry): void {
  const { changeSet, release } = pass
  const entry = pass.entry(service.name)
  const before = entry && pass.read(entry, 'Before')
  const StopsBefore = release.Services.filter(
    (it) => hasTurn(it) && takeoverOf(pass, it, service).hasData,
  ).map(({ Name }) => Name)

  deactivate(
    changeSet,
    service,
    `${successor.Name} has taken its place in release ${release.Number}`,
    {
      ID: pass.id,
      State: 'updating',
      IsReplaced: true,
      ...(StopsBefore.length > 0 && { StopsBefore }),
      ...(before && !release.Rollback && dataPartOf(changeSet, service, before.Spec)),
    },
  )
}
