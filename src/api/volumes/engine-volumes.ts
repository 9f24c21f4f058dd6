// Removes and prunes the volumes of this node's engine.
import { mkdir, readdir, realpath, rename, unlink } from 'node:fs/promises'
import { basename, join } from 'node:path'
import * as z from 'zod'
import { sleep } from '#mesh/base/clock.ts'
import type { PrunedVolumes } from '#model/responses/objects.ts'
import { taskById } from '#model/task.ts'
import { volumesNamed, volumesOf } from '#model/volumes/volume.ts'
import { dataRootOf } from '#node/containers/docker/docker-client.ts'
import { emptyFolder, removeTree } from '#node/copy/programs.ts'
import { forgetKeptFolder } from '#node/data/removal.ts'
import { unlinkProjectFolder } from '#node/volumes/project-folder.ts'
import { isMountPoint, readMountTable } from '#node/volumes/mount-table.ts'
import { classifyFolder, partialCopyPath } from '#node/volumes/set-aside.ts'
import { isRealFolder, volumePaths } from '#node/volumes/volume-files.ts'
import { hasData } from '#node/volumes/volume-folder.ts'
import { volumesOfSleepers } from '#model/traffic/sleep.ts'
import type { ApiContext } from '../server/api-context.ts'
import { ApiError, conflict, unavailable } from '../server/api-error.ts'
import { formatFilters, matchesPruneLabels, parseFilters } from '../server/filters.ts'
import type { LocalEngine } from '../server/local-engine.ts'
import { writeJson, type RequestContext } from '../server/request-context.ts'

/**
 * Time limit for the engine to remove a volume or a container. The engine responds only when it has
 * deleted every file.
 */
export const removalTimeoutMs = 600_000
/**
 * Longest wait for stopping tasks to release a volume. It covers a drain and the default grace
 * period of 10 s each.
 */
const stoppingTasksTimeoutMs = 30_000
/**
 * Longest wait for tasks that are still runnable to release a volume. The tasks of a service that
 * was just removed stay runnable until this node hears from the leader.
 */
const runnableTasksTimeoutMs = 10_000
const retryDelayMs = 250

const labelsSchema = z.record(z.string(), z.string()).nullish()
const containersSchema = z.array(
  z.object({ Id: z.string(), Names: z.array(z.string()), State: z.string(), Labels: labelsSchema }),
)
const volumesSchema = z.object({
  Volumes: z
    .array(
      z.object({
        Name: z.string(),
        Driver: z.string(),
        Labels: labelsSchema,
        Options: labelsSchema,
      }),
    )
    .nullable(),
})

/**
 * Removes a volume with its data, if it exists. It waits for tasks that are stopping, and removes
 * the containers of those that have ended, which are kept only for their logs. Of a kept folder,
 * it removes only the marker and the copies that were set aside.
 *
 * @throws ApiError 409 if another container uses it, or the engine's error.
 */
export async function removeEngineVolume(context: ApiContext, name: string): Promise<void> {
  const { engine, deps } = context
  if (engine === null) return
  const findDataRoot = async (): Promise<string> => {
    const info = await engine.optionalJson('/info')
    if (!info) throw unavailable(`${name} was not removed`, 'the engine does not respond')
    return dataRootOf(info)
  }
  if (await forgetKeptFolder(name, findDataRoot)) return deps.refreshVolume(name)

  const startedMs = deps.clock.monotonicMs()
  let isDetached = false
  for (;;) {
    const { status, message } = await engine.delete(`/volumes/${name}`, removalTimeoutMs)
    if (status === 204 || status === 404) return
    if (status === 500 && !isDetached) {
      isDetached = true
      const outcome = await detachFolder(engine, name)
      if (outcome === 'emptied') return deps.refreshVolume(name)
      if (outcome === 'unlinked') continue
    }
    const what = `volume ${name} was not removed`
    if (status !== 409) throw new ApiError({ status, code: 'api/unavailable', what, why: message })
    const users = await releaseVolume(context, engine, name)
    const timeoutMs = users.length > 0 ? runnableTasksTimeoutMs : stoppingTasksTimeoutMs
    if (users.some(({ isTask }) => !isTask) || deps.clock.monotonicMs() > startedMs + timeoutMs) {
      const names = users.map((user) => user.name).join(', ')
      const why = users.length > 0 ? `containers use it: ${names}` : message
      throw conflict(`volume ${name} is in use`, why, 'remove them first')
    }
    await sleep(deps.clock, retryDelayMs)
  }
}

/** Removes one folder that was set aside, if it exists. It is renamed first, so that no half of it is listed. */
export async function removeSetAside(
  { engine, deps }: ApiContext,
  name: string,
  folder: string,
): Promise<void> {
  const info = await engine?.optionalJson('/info')
  if (!info) throw unavailable(`${folder} was not removed`, 'the engine does not respond')
  const paths = volumePaths(dataRootOf(info), name)
  const path = join(paths.directory, folder)
  const discarded = partialCopyPath(paths)
  await removeTree(discarded)
  if (await isRealFolder(path)) await rename(path, discarded)
  deps.refreshVolume(name)
  await removeTree(discarded)
}

/**
 * Clears a volume that the engine has failed to remove. The engine cannot remove an unused volume
 * whose `_data` is a link or a mount point. A link goes, and its folder stays unless that is a
 * project's. A mount point stays as an empty volume without a marker. If the volume's directory is a
 * mount point, the engine deletes the files and fails only at the directory.
 *
 * @returns Null if it is neither, so that the engine's error has another cause.
 */
async function detachFolder(
  engine: LocalEngine,
  name: string,
): Promise<'unlinked' | 'emptied' | null> {
  const info = await engine.optionalJson('/info')
  const volume = await engine.optionalJson(`/volumes/${name}`)
  if (info === null) return null
  const paths = volumePaths(dataRootOf(info), name)
  const directory = await realpath(paths.directory).catch(() => '')
  if (isMountPoint(await readMountTable(), directory) && !(await hasData(directory))) {
    if (volume !== null) await mkdir(paths.data)
    return 'emptied'
  }
  // The engine itself mounts a volume with options on `_data`.
  if (volume?.['Driver'] !== 'local' || Object.keys(volume['Options'] ?? {}).length > 0) return null
  if (await unlinkProjectFolder(paths)) return 'unlinked'
  const kind = await classifyFolder(paths)
  if (kind === 'plain') return null
  if (kind !== 'mount-point') {
    await unlink(paths.data)
    await mkdir(paths.data)
    return 'unlinked'
  }
  await emptyFolder(paths.data, new AbortController().signal)
  for (const entry of await readdir(paths.directory)) {
    if (entry !== basename(paths.data)) await removeTree(join(paths.directory, entry))
  }
  return 'emptied'
}

/**
 * Returns the containers that will not release the volume by themselves. If there are none, it
 * removes the containers of the ended tasks that use it.
 */
async function releaseVolume(
  context: ApiContext,
  engine: LocalEngine,
  name: string,
): Promise<{ readonly name: string; readonly isTask: boolean }[]> {
  const filters = formatFilters(new Map([['volume', [name]]]))
  const all = containersSchema.parse(await engine.json(`/containers/json?all=1&filters=${filters}`))
  const containers = all.map((container) => {
    const id = container.Labels?.['mesh.task']
    const task = id === undefined ? undefined : taskById(context.localView().catalog, id)
    return { ...container, task, isWanted: id === undefined || task?.isRunnable === true }
  })
  const wanted = containers.filter(({ isWanted }) => isWanted)
  if (wanted.length > 0) {
    return wanted.map(({ Names, Id, task }) => ({
      name: Names[0]?.slice(1) ?? Id,
      isTask: task !== undefined,
    }))
  }
  for (const { Id, State, task } of containers) {
    if (task?.hasEnded !== false && State !== 'running') {
      await engine.delete(`/containers/${Id}`, stoppingTasksTimeoutMs)
    }
  }
  return []
}

/**
 * `POST /volumes/prune`. The engine cannot exclude a name, so if the request covers named volumes,
 * this applies the engine's rule itself, and spares every copy of a kept volume, and the volumes of
 * sleeping services.
 */
export async function pruneVolumes(
  context: ApiContext,
  engine: LocalEngine,
  request: Omit<RequestContext, 'reference'>,
): Promise<void> {
  const { req, res, query } = request
  // A follower may not have applied a new home yet. Without a quorum, there is no new one.
  if (context.isManager) await context.linearizableView().catch(() => {})

  const ofSleepers = volumesOfSleepers(context.localView().catalog, context.deps.node.self)
  const isKept = (name: string): boolean => {
    const view = context.localView()
    if (ofSleepers.has(name)) return true
    const record = view.observed.volumes.get(context.deps.node.self)?.get(name)
    return volumesNamed(view.catalog, name).length > 0 || record?.marker !== undefined
  }
  const { catalog, observed } = context.localView()
  const names = [...(observed.volumes.get(context.deps.node.self)?.keys() ?? [])]
  const hasKept = volumesOf(catalog).length > 0 || ofSleepers.size > 0 || names.some(isKept)
  if (!hasKept || !(await engine.prunesNamedVolumes(req.url ?? '/'))) {
    return engine.forward(req, res)
  }

  const filters = parseFilters(query, ['label', 'label!', 'all'])
  const dangling = formatFilters(new Map([['dangling', ['true']]]))
  const { Volumes } = volumesSchema.parse(await engine.json(`/volumes?filters=${dangling}`))
  const unused = (Volumes ?? []).filter(
    ({ Driver, Options, Labels }) =>
      Driver === 'local' &&
      Object.keys(Options ?? {}).length === 0 &&
      matchesPruneLabels(filters, Labels ?? {}),
  )
  const sizes = unused.some(({ Name }) => !isKept(Name)) ? await readSizes(engine) : null

  const VolumesDeleted: string[] = []
  for (const { Name } of unused) {
    if (res.destroyed) return
    if (isKept(Name)) continue
    const { status } = await engine.delete(`/volumes/${Name}`, removalTimeoutMs)
    if (status === 204) VolumesDeleted.push(Name)
  }
  const SpaceReclaimed = VolumesDeleted.reduce((sum, name) => sum + (sizes?.get(name) ?? 0), 0)
  writeJson<PrunedVolumes>(request, 200, { VolumesDeleted, SpaceReclaimed })
}

const usageSchema = z.object({
  Volumes: z.array(z.object({ Name: z.string(), UsageData: z.object({ Size: z.number() }) })),
})

/**
 * Returns the size in bytes of each volume of the engine, by name. The sizes are only reported, so
 * a failure gives an empty map.
 */
async function readSizes(engine: LocalEngine): Promise<Map<string, number>> {
  const response = await engine.json('/system/df?type=volume').catch(() => null)
  const { Volumes = [] } = usageSchema.safeParse(response).data ?? {}
  return new Map(Volumes.map(({ Name, UsageData }) => [Name, Math.max(0, UsageData.Size)]))
}
