// The rules for releases. They show the stored state of each stack's newest release, and infer none.
import { printable } from '#mesh/base/mesh-error.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { healthOfFinding } from '#model/diagnosis/report.ts'
import type { ApiHealth } from '#model/health.ts'
import { parseRfc3339 } from '#model/formats/rfc3339.ts'
import { listOf } from '#model/formats/words.ts'
import {
  hasTurn,
  isGoingOn,
  releaseIdOf,
  releasesOf,
  stacksWithReleases,
  type Release,
  type ReleaseState,
} from '#model/releases/release.ts'
import {
  findRestorePointFor,
  findRollbackTarget,
  rollbackCommand,
  wayBackOf,
} from '#model/releases/rollback-target.ts'
import { stackOfService, type ServiceView } from '#model/service.ts'
import { runningAtMs, tasksOfService } from '#model/task.ts'
import { hasNeverWorked, isUnproven } from '../orchestrator/specs/rollback-target.ts'
import { historyOf } from '../releases/store-release.ts'
import { listTasks } from './check.ts'
import { undecided, type Condition, type Verdict } from './condition.ts'

const newestReleasesOf = (catalog: CatalogReader): Release[] =>
  stacksWithReleases(catalog).flatMap((stack) => historyOf(catalog, stack)[0] ?? [])

const isStuck = ({ State }: Release): boolean => State === 'paused' || State === 'failed'

const alertIdOf = ({ Stack }: Release): string => `stack/${Stack}`

/** Reports the releases that have paused or failed. */
export const releaseFindings = (catalog: CatalogReader): Condition[] =>
  newestReleasesOf(catalog)
    .filter(isStuck)
    .map((release) => conditionOf(catalog, release))

/** Names the releases that went back. Their stacks run as before, so they are no findings. */
export const releaseNotes = (catalog: CatalogReader): string[] =>
  newestReleasesOf(catalog)
    .filter(({ State }) => State === 'went back')
    .map((release) => `${titleOf(release)}: ${causeOf(release)}`)

/** Returns one verdict for each stack whose newest release has not succeeded. A later one that does ends the alert. */
export const releaseVerdicts = (catalog: CatalogReader): Verdict[] =>
  newestReleasesOf(catalog)
    .filter(({ State }) => State !== 'succeeded')
    .map((release) =>
      isStuck(release) || release.State === 'went back'
        ? conditionOf(catalog, release)
        : undecided('update-failed', alertIdOf(release)),
    )

/** Returns the state of a release. Only a stack's newest release has a finding, because a later one settles it. */
export function healthOfRelease(catalog: CatalogReader, release: Release): ApiHealth {
  const { Stack, Number, State } = release
  if (State === 'succeeded') return { Level: 'ok', Text: State }
  if (isGoingOn(release)) return { Level: 'changing', Text: State }
  const isNewest = releasesOf(catalog, Stack)[0]?.Number === Number
  if (isNewest && State !== 'replaced') return healthOfFinding(State, conditionOf(catalog, release))
  const Problem = printable(causeOf(release))
  return { Level: 'idle', Text: State, ...(Problem !== '' && { Problem }) }
}

function conditionOf(catalog: CatalogReader, release: Release): Condition {
  const { Stack, Number, AtMs, State, Cause } = release
  const isByOperator = Cause?.Code === 'by-hand' || Cause?.Code === 'ended'
  const isError = State === 'paused' || (State === 'failed' && !isByOperator)
  return {
    kind: 'update-failed',
    id: alertIdOf(release),
    subject: Stack,
    severity: isError ? 'error' : 'warning',
    what: titleOf(release),
    why: causeOf(release),
    hint: adviseOn(catalog, release),
    topic: `release/${Stack}`,
    occurrence: `${Number}/${AtMs}`,
    holdMs: 0,
  }
}

const verbs: Partial<Record<ReleaseState, string>> = { paused: 'is paused', failed: 'has failed' }

const titleOf = ({ Stack, Number, State }: Release): string =>
  `release ${Number} of stack ${Stack} ${verbs[State] ?? State}`

/** Words the cause of a release, and why a service of it did not go back. */
function causeOf({ Cause, Services }: Release): string {
  const held = Services.filter(({ Obstacle }) => Obstacle !== undefined)
  const entry = held.find(({ Outcome }) => Outcome === 'paused') ?? held[0]
  const obstacle = entry && `${entry.Name} did not go back, because ${entry.Obstacle}`
  return [Cause?.Reason, obstacle].filter(Boolean).join('; ')
}

/** Words the remedy. The commands that decide come first, because an alert's text is cut. */
function adviseOn(catalog: CatalogReader, release: Release): string {
  const { Stack, State, Cause, Rollback } = release
  if (Rollback) {
    return `choose a release from \`meshctl stack history ${Stack}\`, and run \`meshctl stack rollback --to NUMBER ${Stack}\`; or deploy a correction`
  }

  const name = Cause?.Service
  const correction =
    name === undefined || Cause?.Code === 'by-hand'
      ? 'deploy the stack again'
      : `see ${listTasks(name)} and \`meshctl service logs ${name}\`, then deploy a correction`
  const To = wayBackOf(catalog, release)
  const target = findRollbackTarget(catalog, Stack, { To })
  if (State === 'went back' || target.kind !== 'found') return correction

  const caveat = State === 'paused' ? ', which may not work with that data' : ''
  const code = `\`${rollbackCommand(Stack, { To })}\` returns the code${caveat}`
  const point = findRestorePointFor(catalog, target)
  const volumes = point?.Phase === 'ready' ? point.Volumes.map(({ Name }) => Name) : []
  const data = `\`${rollbackCommand(Stack, { To, HasData: true })}\` returns the data too, and takes out later writes to ${listOf(volumes)}`
  return [code, ...(volumes.length > 0 ? [data] : []), `or ${correction}`].join('; ')
}

/**
 * Whether a release has begun the update or the run of a service that started at this time. The alert about
 * that release then stands for its failure.
 */
export function wasStartedByRelease(
  catalog: CatalogReader,
  service: ServiceView,
  startedAt: string | undefined,
): boolean {
  const atMs = parseRfc3339(startedAt ?? '')
  if (atMs === null) return false
  return releasesOf(catalog, stackOfService(service) ?? '').some(
    ({ AtMs, EndedAtMs = Infinity, State, Services }) =>
      State !== 'succeeded' &&
      AtMs <= atMs &&
      atMs <= EndedAtMs &&
      Services.some(({ Name, ByHand }) => Name === service.name && !ByHand?.IsKept),
  )
}

/**
 * Whether a release has yet to bring a service up, or has failed to. The alert about that release then stands
 * for its missing tasks, until it has worked once.
 */
export function awaitsRelease(
  catalog: CatalogReader,
  service: ServiceView,
  nowMs: number,
): boolean {
  const [release] = releasesOf(catalog, stackOfService(service) ?? '')
  if (release === undefined || !(isGoingOn(release) || isStuck(release))) return false
  const { Deploy } = service.body
  const state = Deploy?.ID === releaseIdOf(release) ? Deploy.State : undefined
  // No deadline ends the trial of a canary, during which the stable version may fail.
  if (service.stable !== null) return false
  if (isGoingOn(release)) return state !== undefined && state !== 'completed'
  if (state === 'paused') return true

  const entry = release.Services.find(({ Name }) => Name === service.name)
  if (entry?.Outcome === undefined || entry.Outcome === 'completed' || !hasTurn(entry)) return false
  const isStillWaiting = tasksOfService(catalog, service.id).some(
    (task) =>
      task.isRunnable && runningAtMs(task) === null && task.createdAtMs <= (release.EndedAtMs ?? 0),
  )
  return (
    isStillWaiting || hasNeverWorked(catalog, service, nowMs) || isUnproven(catalog, service, nowMs)
  )
}
