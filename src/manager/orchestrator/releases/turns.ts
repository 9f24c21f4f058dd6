// Decides whose turn it is in a release.
import type { ServiceDependency } from '#model/dependencies.ts'
import { hasTurn, type ReleaseEntry } from '#model/releases/release.ts'
import type { DeployMember } from '#model/service-deploy.ts'
import type { ServiceView } from '#model/service.ts'
import { checkCondition, maxStartWaitMs, type DependencyState } from '#model/start-conditions.ts'
import { withDeploy } from '../deploys/members.ts'
import { awaitedOf, isOverdue } from '../readiness.ts'
import { hasLasted } from '../time-limits.ts'
import type { ReleasePass } from './release-pass.ts'

/** The state of a dependency, or of all of a service's. `later`: it waits for one whose turn has not come. */
export type TurnState = DependencyState | 'later'

const worstOf = (states: readonly TurnState[]): TurnState =>
  (['failed', 'later', 'waiting'] as const).find((state) => states.includes(state)) ?? 'met'

/** Lists the services that wait for their turn, the jobs first. */
export const pendingOf = (pass: ReleasePass): ReleaseEntry[] =>
  pass.release.Services.filter((entry) => hasTurn(entry) && !pass.member(entry.Name)).toSorted(
    (left, right) => Number(isJobIn(pass, right)) - Number(isJobIn(pass, left)),
  )

const isJobIn = (pass: ReleasePass, { Name }: ReleaseEntry): boolean =>
  pass.service(Name)?.body.JobStatus !== undefined

/** Lists the services that must stop before this one starts. Their turn comes with its turn. */
export const stoppersOf = (pass: ReleasePass, { Name }: ReleaseEntry): ReleaseEntry[] =>
  pass.release.Services.filter(
    (entry) => entry.StopsBefore?.includes(Name) && hasTurn(entry) && !pass.member(entry.Name),
  )

/** Whether a service gets its turn with a job or a database before which it stops. */
export const followsOther = (pass: ReleasePass, { StopsBefore = [] }: ReleaseEntry): boolean =>
  StopsBefore.flatMap((name) => pass.entry(name) ?? []).some(
    (other) => hasTurn(other) && !pass.member(other.Name),
  )

const keyOf = (it: ServiceDependency): string => `${it.service} ${it.condition} ${it.isRequired}`

/**
 * Lists what a service waits for. An unchanged service waits for nothing, so its dependents wait in its place for
 * the changed services behind it.
 */
export function dependenciesOf(pass: ReleasePass, entry: ReleaseEntry): ServiceDependency[] {
  const listedBy = (it: ReleaseEntry): readonly ServiceDependency[] =>
    pass.read(it, 'Own')?.Dependencies ?? []
  const isUnchanged = ({ service }: ServiceDependency): boolean => !pass.entry(service)?.Action

  const direct = listedBy(entry)
  const reached = new Map(direct.map((it) => [keyOf(it), it]))
  for (const outer of reached.values()) {
    const unchanged = isUnchanged(outer) ? pass.entry(outer.service) : undefined
    for (const inner of unchanged ? listedBy(unchanged) : []) {
      const indirect = { ...inner, isRequired: outer.isRequired && inner.isRequired }
      reached.getOrInsert(keyOf(indirect), indirect)
    }
  }
  return [...reached.values()].filter((it) => direct.includes(it) || !isUnchanged(it))
}

/** Decides whether a service's turn has come. A site stops for a job only once nothing else would keep it waiting. */
export function checkTurn(pass: ReleasePass, entry: ReleaseEntry): TurnState {
  const ofStoppers = stoppersOf(pass, entry)
    .flatMap((stopper) => dependenciesOf(pass, stopper))
    .filter(({ service }) => !leadsToEarlyStop(pass, service))
  const dependencies = [...dependenciesOf(pass, entry), ...ofStoppers]
  return worstOf(dependencies.map((it) => checkDependency(pass, it)))
}

/** Whether a service stops early, has others stop for it, or waits for such a service. */
function leadsToEarlyStop(pass: ReleasePass, name: string): boolean {
  const ends = pass.release.Services.flatMap(({ Name, StopsBefore }) =>
    StopsBefore ? [Name, ...StopsBefore] : [],
  )
  const reached = new Set([name])
  for (const each of reached) {
    const entry = pass.entry(each)
    for (const { service } of entry ? dependenciesOf(pass, entry) : []) reached.add(service)
  }
  return ends.some((it) => reached.has(it))
}

/** Lets a service that has stopped early start, once all that it waits for is done. */
export function advanceStopper(pass: ReleasePass, service: DeployMember): TurnState {
  const { StartsAfter: _met, ...deploy } = service.body.Deploy
  const entry = pass.entry(service.name)
  const states = (entry ? dependenciesOf(pass, entry) : []).map((it) =>
    deploy.StopsBefore?.includes(it.service)
      ? checkDependency(pass, { ...it, condition: 'service_healthy', isRequired: true })
      : checkDependency(pass, it),
  )

  const state = worstOf(states)
  if (state === 'met') {
    withDeploy(pass.changeSet, service, { ...deploy, SinceMs: pass.changeSet.nowMs })
  }
  return state
}

/** Finds an unchanged service that has kept another one from its turn. */
export const findFailedDependency = (pass: ReleasePass): string | undefined =>
  pass.release.Services.filter(hasTurn)
    .flatMap((entry) => dependenciesOf(pass, entry))
    .find((it) => checkDependency(pass, it) === 'failed')?.service

function checkDependency(pass: ReleasePass, dependency: ServiceDependency): TurnState {
  const entry = pass.entry(dependency.service)
  const service = pass.service(dependency.service)
  if (entry?.Own === undefined || service === undefined) return 'met'
  // A rollback runs no job.
  if (pass.release.Rollback && service.body.JobStatus) return 'met'

  const member = pass.member(entry.Name)
  if (hasTurn(entry) && (!member || member.body.Deploy.StartsAfter)) return 'later'
  const state = member
    ? checkChanged(pass, member, dependency)
    : checkUnchanged(pass, service, dependency)

  const isStart = dependency.condition === 'service_started'
  if (state === 'failed') return dependency.isRequired && !isStart ? 'failed' : 'met'
  const sinceMs = member?.body.Deploy.TurnAtMs ?? pass.release.AtMs
  const hasWaitedEnough = (): boolean => hasLasted(pass.changeSet, service, sinceMs, maxStartWaitMs)
  return state === 'waiting' && isStart && hasWaitedEnough() ? 'met' : state
}

function checkChanged(
  { changeSet }: ReleasePass,
  service: DeployMember,
  { condition }: ServiceDependency,
): DependencyState {
  const { State, IsNew } = service.body.Deploy
  if (State !== 'updating') return State === 'completed' ? 'met' : 'failed'

  // One early exit fails an update, so a new app must not meet a database that is still restarting.
  const isUpdate = !IsNew && service.body.JobStatus === undefined
  const isMet = !isUpdate && checkCondition(condition, awaitedOf(changeSet, service)) === 'met'
  return isMet ? 'met' : 'waiting'
}

function checkUnchanged(
  { changeSet, release }: ReleasePass,
  service: ServiceView,
  { condition }: ServiceDependency,
): DependencyState {
  const state = checkCondition(condition, awaitedOf(changeSet, service))
  return state === 'waiting' && isOverdue(changeSet, service, release.AtMs) ? 'failed' : state
}
