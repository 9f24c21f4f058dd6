// Handlers for `/mesh/backups`.
import { excludedMountsOf, skippedMountsOf } from '#manager/backup/planning/gaps.ts'
import { obstacleOf, withBackupRequest, withRequest } from '#manager/backup/planning/runs.ts'
import { backupReportsOf, reportOf } from '#manager/backup/planning/status.ts'
import { judgeBackups } from '#manager/health/backup-rules.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import {
  backupSubjectsOf,
  putRepository,
  type BackupSubject,
} from '#model/backup/planning/coverage.ts'
import {
  stateRepositoryName,
  type BackupAction,
  type BackupRepository,
} from '#model/backup/repository.ts'
import { hasDumpsBeside } from '#model/volumes/copies.ts'
import { withAcceptedSize } from '#model/backup/size-check.ts'
import { backupTargetByName, backupTargetsOf } from '#model/backup/target.ts'
import { nameClaim } from '#model/catalog-object.ts'
import type { BackupReport } from '#model/responses/backups.ts'
import { servicesInStack } from '#model/service.ts'
import { splitIfTooLarge } from '#model/transactions.ts'
import { stackNamedBy } from '#model/volumes/stack-restore.ts'
import { volumeMountsOf } from '#model/volumes/users.ts'
import { volumesNamed, volumesOf } from '#model/volumes/volume.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { badRequest, conflict, notFound } from '../server/api-error.ts'
import { queryFlag, sendJson, type EndpointRequest } from '../server/request-context.ts'

/** `GET /mesh/backups?name=…&target=…`: all repositories, or those of a stack, service or volume. */
export const listBackups: ApiHandler<'GET /mesh/backups'> = async (context, request) => {
  const { catalog } = await context.requestedView(request)
  const reports = backupReportsOf(catalog, context.deps.clock.nowMs())
  sendJson(request, 200, judgeBackups(catalog, selectReports(reports, request.query, catalog)))
}

/** `GET /mesh/backups/gaps?name=…&excluded=…`: the writable mounts that no backup holds. */
export const listGaps: ApiHandler<'GET /mesh/backups/gaps'> = async (context, request) => {
  const { catalog } = await context.requestedView(request)
  const excluded = queryFlag(request.query, 'excluded') ? excludedMountsOf(catalog) : []
  const gaps = [...skippedMountsOf(catalog), ...excluded]
  const name = request.query.get('name')
  if (name === null) return sendJson(request, 200, gaps)

  const stack = stackNamedBy(catalog, name)
  const ofStack = stack === undefined ? [] : servicesInStack(catalog, stack).map((it) => it.name)
  const named = gaps.filter(
    ({ Service, Mount }) => [Service, Mount].includes(name) || ofStack.includes(Service),
  )
  sendJson(request, 200, named)
}

/**
 * Filters the reports by the query parameters `target` and `name`. The name is that of a service, a
 * volume, an included mount or the cluster's state, and otherwise that of a stack.
 *
 * @throws ApiError 404 for a name that nothing has.
 */
export function selectReports(
  reports: readonly BackupReport[],
  query: URLSearchParams,
  catalog: CatalogReader,
): BackupReport[] {
  const target = query.get('target')
  const name = query.get('name')
  if (target !== null && !backupTargetByName(catalog, target)) {
    throw notFound('backup target', target)
  }
  const onTarget = reports.filter(({ Target }) => (target ?? Target) === Target)
  if (name === null) return onTarget
  // A volume also remembers the services that were removed.
  const ids = volumesOf(catalog).flatMap(({ id, body }) => (body.Services.includes(name) ? id : []))
  const matching = onTarget.filter(
    (it) =>
      [it.Name, it.Volume?.Name, it.Mount?.Source, ...it.Services].includes(name) ||
      ids.includes(it.Volume?.ID ?? '') ||
      volumesNamed(catalog, name).some((volume) => hasDumpsBeside(it, volume)),
  )
  const exists = catalog.holder(nameClaim('service', name)) ?? volumesNamed(catalog, name)[0]
  if (matching.length > 0 || exists || name === stateRepositoryName) return matching

  const stack = stackNamedBy(catalog, name)
  if (stack !== undefined) return reportsOfStack(onTarget, catalog, stack)

  // Of a removed stack, only the prefix in the names of its volumes is left.
  const prefix = `${name.replace(/^stack\//, '')}_`
  const left = onTarget.filter(
    ({ Volume, Services }) => Services.length === 0 && Volume?.Name.startsWith(prefix),
  )
  if (left.length === 0) throw notFound('stack, service or volume', name)
  return left
}

/** Selects the reports on what a stack mounts, and on removed volumes of the same names. */
function reportsOfStack(
  reports: readonly BackupReport[],
  catalog: CatalogReader,
  stack: string,
): BackupReport[] {
  const services = servicesInStack(catalog, stack)
  const mounted = services.flatMap((it) => volumeMountsOf(catalog, it)).map(({ source }) => source)
  return reports.filter(({ Status, Volume, Services }) =>
    Status === 'removed'
      ? mounted.includes(Volume?.Name ?? '')
      : services.some(({ name }) => Services.includes(name)),
  )
}

/**
 * `POST /mesh/backups/run` and `/verify`: requests a backup or a trial restore of the repositories
 * that `name` and `target` select. It responds with the affected repositories as they were before
 * the request. A repository whose run cannot start gets no request, and has an `Obstacle` in the
 * response. A backup includes the cluster's state. With `accept-size`, a trial restore first
 * makes a shrunken backup a good one.
 */
export async function requestRun(
  action: BackupAction,
  context: ApiContext,
  request: EndpointRequest<'POST /mesh/backups/run' | 'POST /mesh/backups/verify'>,
): Promise<void> {
  const { query } = request
  const acceptsSize = action === 'verify' && queryFlag(query, 'accept-size')
  if (acceptsSize && !query.has('name')) {
    throw badRequest(
      '--accept backup:size needs a name',
      undefined,
      'name a service, a volume or cluster',
    )
  }

  const reports = await retryOnContention(context, async ({ catalog }) => {
    if (backupTargetsOf(catalog).length === 0) {
      throw conflict(
        'there is no backup target',
        undefined,
        'add one with `meshctl backup target add`',
      )
    }

    const all = backupSubjectsOf(catalog).map((subject) => {
      return { subject, report: reportOf(subject, catalog, context.deps.clock.nowMs()) }
    })
    const selected = selectReports(
      all.map(({ report }) => report),
      query,
      catalog,
    )
    const matching = all
      .filter(({ report }) => selected.includes(report))
      .map(({ subject }) => subject)
    const chosen = choose(matching, action, query.get('name') ?? 'the cluster')
    requireAnyReady(chosen, catalog)

    // A volume that cannot be read must not prevent the others, so its report only says why.
    const isState = ({ volume, target }: BackupSubject): boolean =>
      action === 'backup' && volume === null && chosen.some((it) => it.target === target)
    const affected = all.filter(({ subject }) => chosen.includes(subject) || isState(subject))
    const ready = affected.filter(({ report }) => report.Obstacle === undefined)
    const requested = (body: BackupRepository): BackupRepository =>
      action === 'backup'
        ? withBackupRequest(body)
        : withRequest(acceptsSize ? withAcceptedSize(body) : body, action)
    const changes = ready.flatMap(({ subject }) => putRepository(subject, requested(subject.body)))
    for (const batch of splitIfTooLarge(changes)) await context.write(batch)
    return affected.map(({ report }) => report)
  })
  sendJson(request, 202, reports)
}

function choose(
  matching: readonly BackupSubject[],
  action: BackupAction,
  name: string,
): BackupSubject[] {
  if (matching.length === 0) {
    const why =
      'only volumes and folders that have a home are backed up, and the mounts in mesh.backup.include while the cluster has a task or a backup of them'
    throw conflict(`${name} has no kept volume`, why, 'see `meshctl backup ls`')
  }
  const covered = matching.filter(({ isCovered }) => isCovered)
  if (covered.length === 0) {
    const why =
      'mesh.backup is off, mesh.backup.exclude lists it, the volume is a cache, or mesh.backup.target names another target'
    throw conflict(`${name} is excluded from backups`, why, "change the service's labels")
  }
  const chosen = covered.filter(({ body }) => action === 'backup' || body.Backups.length > 0)
  if (chosen.length > 0) return chosen
  throw conflict(`${name} has no backup to verify`, undefined, 'take one with `meshctl backup run`')
}

/** Throws 409 with the first obstacle if no run of these subjects can start. */
function requireAnyReady(subjects: readonly BackupSubject[], catalog: CatalogReader): void {
  const [subject] = subjects
  const obstacle = subject && obstacleOf(subject, catalog)
  if (!obstacle || subjects.some((it) => obstacleOf(it, catalog) === null)) return
  throw conflict(
    subject.volume
      ? `volume ${subject.body.Volume?.Name} cannot be read now`
      : 'no run can start now',
    obstacle.what,
    obstacle.hint ?? 'see `meshctl volume ls`',
  )
}
