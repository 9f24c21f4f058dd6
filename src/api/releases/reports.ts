// Lists releases, and reports how far one has come. Each report shows the stored state.
import * as z from 'zod'
import { healthOfRelease } from '#manager/health/release-rules.ts'
import { secretsRuleOf } from '#manager/releases/rollback-draft.ts'
import { historyOf } from '#manager/releases/store-release.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { findRemovedImage } from '#model/images/released-images.ts'
import { readReleased } from '#model/releases/release-spec.ts'
import {
  hasTurn,
  isGoingOn,
  releaseById,
  releaseIdOf,
  releasesOf,
  stacksWithReleases,
  type Release,
} from '#model/releases/release.ts'
import { readSet, wayBackOf } from '#model/releases/rollback-target.ts'
import type {
  ReleaseRecord,
  ReleaseSummary,
  ServiceProgressReport,
} from '#model/responses/releases.ts'
import { findRollbackObstacle } from '#model/rollback.ts'
import { serviceByName, servicesInStack } from '#model/service.ts'
import { restorePointsByOwner, type RestorePoint } from '#model/volumes/restore-point.ts'
import { reportFor } from '../restore-points/report.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { missing } from '../server/api-error.ts'
import { decode } from '../server/decode.ts'
import { releaserScopeOf } from '../server/releaser-scope.ts'
import { sendJson } from '../server/request-context.ts'
import { stackOf } from './access.ts'

function summaryOf(catalog: CatalogReader, release: Release, nowMs: number): ReleaseSummary {
  const { Stack, Number, User, State, Cause, Rollback, AtMs } = release
  return {
    Stack,
    Number,
    ...(User !== undefined && { User }),
    State,
    ...(Cause && { Cause }),
    ...(Rollback && { Rollback }),
    AgeMs: Math.max(0, nowMs - AtMs),
    Health: healthOfRelease(catalog, release),
  }
}

/** `GET /mesh/releases`: the newest release of each stack. */
export const listReleases: ApiHandler<'GET /mesh/releases'> = async (context, request) => {
  const { catalog } = await context.requestedView(request)
  const stacks = releaserScopeOf(catalog, request.caller)?.stacks ?? stacksWithReleases(catalog)
  const nowMs = context.deps.clock.nowMs()
  const newest = stacks.flatMap((stack) => historyOf(catalog, stack)[0] ?? [])
  sendJson(
    request,
    200,
    newest.map((release) => summaryOf(catalog, release, nowMs)),
  )
}

const pointOf = (
  catalog: CatalogReader,
  { Stack, RestorePoint }: Release,
): RestorePoint | undefined =>
  restorePointsByOwner(catalog)
    .get(Stack)
    ?.find(([, { Id }]) => Id === RestorePoint)?.[1]

/** `GET /mesh/releases/{stack}`: the releases of a stack, the newest first. */
export const showHistory: ApiHandler<'GET /mesh/releases/{}'> = async (context, request) => {
  const { catalog } = await context.requestedView(request)
  const stack = stackOf(catalog, request)
  if (servicesInStack(catalog, stack).length === 0) {
    throw missing(`nothing found in stack: ${stack}`)
  }

  const nowMs = context.deps.clock.nowMs()
  const withSecrets = secretsRuleOf(catalog, stack)
  const recordOf = (release: Release): ReleaseRecord => {
    const specs =
      release.State === 'succeeded' ? [...readSet(catalog, release, 'Own').values()] : []
    const Obstacle = specs
      .map(
        (it) =>
          findRemovedImage(catalog, it) ??
          findRollbackObstacle(catalog, withSecrets(it.Spec), it.Spec.Name),
      )
      .find((it) => it !== null)
    return {
      ...summaryOf(catalog, release, nowMs),
      Changes: changesOf(release),
      Images: changedImagesOf(catalog, release),
      HasRestorePoint: !release.Rollback && pointOf(catalog, release)?.Phase === 'ready',
      ...(release.HasLostRestorePoint && { HasLostRestorePoint: true }),
      ...(Obstacle !== undefined && { Obstacle }),
    }
  }
  sendJson(request, 200, releasesOf(catalog, stack).map(recordOf))
}

const changesOf = ({ Services }: Release): ReleaseRecord['Changes'] =>
  Services.flatMap(({ Name: Service, Own, Before }) => {
    if (Own === Before) return []
    if (Own === undefined) return { Service, Kind: 'left out' }
    return { Service, Kind: Before === undefined ? 'added' : 'changed' }
  })

function changedImagesOf(catalog: CatalogReader, { Services }: Release): ReleaseRecord['Images'] {
  const imageOf = (id: string | undefined): string | undefined =>
    readReleased(catalog, id)?.Spec.TaskTemplate.ContainerSpec.Image
  return Services.flatMap(({ Name: Service, Own, Before }) => {
    const Image = Own === Before ? undefined : imageOf(Own)
    return Image === undefined || Image === imageOf(Before) ? [] : { Service, Image }
  })
}

/** `GET /mesh/releases/{stack}/progress`: one release, for the command that waits for it. */
export const showProgress: ApiHandler<'GET /mesh/releases/{}/progress'> = async (
  context,
  request,
) => {
  const view = await context.linearizableView()
  const { catalog } = view
  const Stack = stackOf(catalog, request)
  const number = decode(z.int().positive(), Number(request.query.get('number')), 'parameter number')
  const release = releaseById(catalog, releaseIdOf({ Stack, Number: number }))
  if (release === undefined) throw missing(`stack ${Stack} has no release ${number}`)

  const nowMs = context.deps.clock.nowMs()
  const point = pointOf(catalog, release)
  sendJson(request, 200, {
    ...summaryOf(catalog, release, nowMs),
    ...(release.IsFinishing && { IsFinishing: true }),
    ...(release.HasReturned && { HasReturned: true }),
    IsNewest: releasesOf(catalog, Stack)[0] === release,
    WayBack: wayBackOf(catalog, release),
    Services: progressOfServices(catalog, release),
    ...(point && {
      RestorePoint: reportFor({ view, caller: request.caller, nowMs }, Stack, point),
    }),
  })
}

function progressOfServices(catalog: CatalogReader, release: Release): ServiceProgressReport[] {
  const parts = release.Services.map((entry) => {
    const { Deploy } = serviceByName(catalog, entry.Name)?.body ?? {}
    const isLive = isGoingOn(release) && Deploy?.ID === releaseIdOf(release)
    const { State, Obstacle } = isLive ? Deploy : { State: entry.Outcome, Obstacle: entry.Obstacle }
    return { entry, State, Obstacle }
  })
  const open = new Set(
    parts.flatMap(({ entry, State }) =>
      hasTurn(entry) && State !== 'completed' ? entry.Name : [],
    ),
  )

  const entries = new Map(release.Services.map((it) => [it.Name, it]))
  const dependenciesOf = (name: string): string[] =>
    readReleased(catalog, entries.get(name)?.Own)?.Dependencies.map(({ service }) => service) ?? []

  // A service also waits for the changed services behind an unchanged one.
  const awaitedBy = (name: string): string[] => {
    const direct = dependenciesOf(name)
    const reached = new Set(direct)
    for (const each of reached) {
      for (const next of entries.get(each)?.Action ? [] : dependenciesOf(each)) reached.add(next)
    }
    const changed = reached.intersection(open)
    return [...(changed.size > 0 ? changed : new Set(direct))]
  }

  return parts.map(({ entry, State, Obstacle }) => {
    const { Name, Action, Own, Before } = entry
    const isPending = hasTurn(entry) && State === undefined
    return {
      Name,
      ...(Action && { Action }),
      ...(State && { State }),
      ...(Obstacle !== undefined && { Obstacle }),
      Awaited: isPending ? awaitedBy(Name) : [],
      ...(Before === undefined && { IsNew: true }),
      ...(Own !== undefined && { IsOwn: true }),
    }
  })
}
