// Handlers that read `/mesh/volumes`, and the choice between meshd and the engine for `/volumes`.
import { reportWithoutHome, type VolumeReport } from '#model/volumes/report.ts'
import { stackNamedBy, volumesOfStack } from '#model/volumes/stack-restore.ts'
import type { ApiContext, ApiHandler } from '../server/api-context.ts'
import { notFound } from '../server/api-error.ts'
import { matchesFilter, parseFilters } from '../server/filters.ts'
import type { LocalEngine } from '../server/local-engine.ts'
import { sendJson, type RequestContext } from '../server/request-context.ts'
import { pruneVolumes } from './engine-volumes.ts'
import { selectVolumes } from './lookup.ts'
import { removeDockerVolume } from './remove-volume.ts'
import { describeVolumes } from './volume-status.ts'

/**
 * Whether a report holds only the error of a failed restore into a new volume. It is listed only
 * for the command that waits for that transfer.
 */
const isFailedRestore = ({
  Home,
  Copies,
  Services,
  Transfer,
  LastTransfer,
}: VolumeReport): boolean =>
  Home === '' &&
  Transfer === undefined &&
  LastTransfer?.Error !== undefined &&
  Services.length + Copies.length === 0

export const listVolumes: ApiHandler<'GET /mesh/volumes'> = async (context, request) => {
  const filters = parseFilters(request.query, ['id', 'name', 'node', 'service', 'kind', 'transfer'])
  const all = describeVolumes(await context.requestedView(request))
  const isFollowed = filters.has('transfer') || filters.has('id')
  const listed = isFollowed ? all : all.filter((volume) => !isFailedRestore(volume))
  const volumes = listed.filter(
    ({ ID, Name, Home, Copies, Services, Kind, Transfer, LastTransfer }) =>
      matchesFilter(filters, 'id', (id) => id === ID) &&
      matchesFilter(filters, 'name', (part) => Name.includes(part)) &&
      matchesFilter(filters, 'node', (name) =>
        Home === '' ? Copies.some(({ Node }) => Node === name) : Home === name,
      ) &&
      matchesFilter(filters, 'service', (name) => Services.includes(name)) &&
      matchesFilter(filters, 'transfer', (id) => id === Transfer?.ID || id === LastTransfer?.ID) &&
      matchesFilter(filters, 'kind', (kind) => kind === Kind),
  )
  sendJson(request, 200, volumes.map(withNewestBackup))
}

/**
 * Drops all backups but the newest from a volume's report. A volume can have a thousand backups on
 * each target, and the dashboard polls the listing.
 */
function withNewestBackup(volume: VolumeReport): VolumeReport {
  const newest = volume.Copies.find(({ Kind }) => Kind === 'backup')
  return { ...volume, Copies: volume.Copies.filter((it) => it.Kind !== 'backup' || it === newest) }
}

/** `GET /mesh/volumes/{reference}`: a list, because a name can have several homes, or be a stack's. */
export const inspectVolume: ApiHandler<'GET /mesh/volumes/{}'> = async (context, request) => {
  const view = await context.requestedView(request)
  const stack = stackNamedBy(view.catalog, request.reference)
  const ofStack = stack === undefined ? [] : volumesOfStack(view.catalog, stack).map(({ id }) => id)
  if (ofStack.length > 0) {
    const reports = describeVolumes(view).filter(({ ID }) => ofStack.includes(ID))
    return sendJson(request, 200, reports)
  }

  const { name, node, homes } = selectVolumes(view, request.reference)
  const volumes = describeVolumes(view).filter(({ ID, Name, Copies }) =>
    homes.length > 0
      ? homes.some(({ id }) => id === ID)
      : Name === name && (node === null || Copies.some(({ NodeID }) => NodeID === node)),
  )
  if (volumes.length === 0) {
    const removed = reportWithoutHome(view, name)
    if (node !== null || removed.Copies.length === 0) throw notFound('volume', request.reference)
    volumes.push(removed)
  }
  sendJson(request, 200, volumes)
}

/**
 * Serves a request for the engine that could remove a kept volume.
 *
 * @returns False if it is another request, which the caller must forward.
 */
export async function serveVolumeRequest(
  context: ApiContext,
  engine: LocalEngine,
  request: Omit<RequestContext, 'reference'>,
): Promise<boolean> {
  const route = `${request.method} ${request.path}`
  const name = /^DELETE \/volumes\/(\w[\w.-]*)$/.exec(route)?.[1]
  if (route === 'POST /volumes/prune') await pruneVolumes(context, engine, request)
  else if (name === undefined) return false
  else await removeDockerVolume(context, engine, request, name)
  return true
}
