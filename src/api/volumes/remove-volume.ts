// Removes volumes: `DELETE /mesh/volumes/{reference}`, and Docker's `DELETE /volumes/{name}`.
import { generateId, type NodeId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { deleteChange } from '#model/catalog-object.ts'
import { listOf } from '#model/formats/words.ts'
import { nodeById } from '#model/node.ts'
import { isPresent, presenceOf, type ClusterView, type VolumeRecord } from '#model/observed.ts'
import { listCopies, type VolumeCopy } from '#model/volumes/copies.ts'
import { setAsideAtMs } from '#model/volumes/folders.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { describeOperation, findRefusing } from '#model/volumes/operations.ts'
import { copiesThatStay, findRemovalRisk } from '#model/volumes/removal.ts'
import { copiesOf } from '#model/volumes/report.ts'
import { usesByName, usesOfHome, holdsVolume, type VolumeUse } from '#model/volumes/users.ts'
import {
  adoptedVolume,
  createVolume,
  deviceAtHome,
  unstoredVolume,
  updateVolume,
  volumeById,
  volumesNamed,
  volumesOf,
  type VolumeView,
} from '#model/volumes/volume.ts'
import { volumesOfSleepers } from '#model/traffic/sleep.ts'
import { servicesOf } from '#model/service.ts'
import { neededRollbackSpecOf, explainRollbackUse } from '#model/traffic/stable-version.ts'
import { classifyMounts } from '#model/volumes/mounts.ts'
import { retryOnContention, type ApiContext, type ApiHandler } from '../server/api-context.ts'
import { conflict, notFound, unavailable } from '../server/api-error.ts'
import type { LocalEngine } from '../server/local-engine.ts'
import { queryFlag, sendJson, type RequestContext } from '../server/request-context.ts'
import { removalTimeoutMs, removeEngineVolume, removeSetAside } from './engine-volumes.ts'
import { nameOfNode, onlyHome, selectVolumes } from './lookup.ts'
import { removeRestorePoint } from './remove-restore-point.ts'

/**
 * `DELETE /mesh/volumes/{reference}`: a volume, the copies of one node, or with `NAME@NODE/FOLDER` one that
 * was set aside or a restore point. With `force`, the home may be down, and the newest copy may go.
 */
export const removeVolume: ApiHandler<'DELETE /mesh/volumes/{}'> = async (context, request) => {
  const [, owned, pointFolder] = /^(.+@[^/]+)\/(restore-point\/\w+)$/.exec(request.reference) ?? []
  if (owned !== undefined && pointFolder !== undefined) {
    return sendJson(request, 200, {
      Warnings: await removeRestorePoint(context, owned, pointFolder),
    })
  }

  const view = await context.linearizableView()
  const [reference, folder] = splitFolder(request.reference)
  const selection = selectVolumes(view, reference)
  const { name, node } = selection
  const volume = onlyHome(view, selection)
  const isForced = queryFlag(request.query, 'force')
  const copies = copiesOf(view, name).filter((copy) => node === null || copy.node.id === node)

  let Warnings: string[] = []
  if (folder !== undefined) {
    if (node === null || !copies[0]?.record.folders?.includes(folder)) {
      throw notFound('volume', request.reference)
    }
    requireNoTransfer(view, name)
    if (!isForced) requireNoRisk(view, name, (it) => it.NodeID === node && it.Folder === folder)
    await removeCopy(context, name, node, folder)
  } else if (volume !== undefined && volume.home !== null) {
    if (node !== null && volumesNamed(view.catalog, name).length === 1) {
      throw conflict(
        `${reference} is the live copy`,
        undefined,
        `\`meshctl volume rm ${name}\` removes the volume, and \`meshctl volume rm ${reference}/FOLDER\` a copy that \`meshctl volume inspect ${name}\` lists`,
      )
    }
    Warnings = await removeHome(context, view, volume, isForced)
  } else if (volume === undefined && copies.length === 0) {
    throw notFound('volume', request.reference)
  } else {
    if (node !== null && volumesNamed(view.catalog, name).length === 0) {
      requireNoSleeper(view, name, node)
    }
    if (node === null) requireUnused(view, name, volume)
    else if (!isForced) requireNoRisk(view, name, ({ NodeID }) => NodeID === node)
    const filled = copies.filter(({ record }) => hasCopy(record) && !record.isShared)
    if (filled.length > 1 && !isForced) {
      throw conflict(
        `volume ${name} has different data on ${listOf(filled.map((copy) => copy.node.name))}`,
        undefined,
        `remove one copy with \`meshctl volume rm ${name}@NODE\`, or all of them with --force`,
      )
    }
    const nodes = copies.map((copy) => copy.node.id)
    await removeCopies(context, view, name, nodes)
  }

  sendJson(request, 200, { Warnings })
}

/** `DELETE /mesh/volumes/self/{name}`: a manager removes this node's copies, or with `NAME/FOLDER` one. */
export const removeOwnCopy: ApiHandler<'DELETE /mesh/volumes/self/{}'> = async (
  context,
  request,
) => {
  const [reference, folder] = splitFolder(request.reference)
  const { name } = selectVolumes(context.localView(), reference)
  await removeCopy(context, name, context.deps.node.self, folder)
  request.res.writeHead(204).end()
}

/** Splits off the name of a folder that was set aside. Any other suffix stays, and so selects nothing. */
function splitFolder(reference: string): [string, string?] {
  const [, start = '', folder = ''] = /^(.+)\/([^/]+)$/.exec(reference) ?? []
  return setAsideAtMs(folder) === null ? [reference] : [start, folder]
}

const hasCopy = ({ hasData, folders = [] }: VolumeRecord): boolean => hasData || folders.length > 0

function riskOf(view: ClusterView, name: string, isRemoved: (copy: VolumeCopy) => boolean) {
  const named = volumesNamed(view.catalog, name)
  const volumes = named.length > 0 ? named : [unstoredVolume('', name)]
  return volumes.map((it) => findRemovalRisk(view, it, isRemoved)).find((risk) => risk !== null)
}

function requireNoRisk(
  view: ClusterView,
  name: string,
  isRemoved: (copy: VolumeCopy) => boolean,
): void {
  const risk = riskOf(view, name, isRemoved)
  if (risk === undefined) return
  const hint = `${risk.hint}; \`meshctl volume rm --force\` removes it all the same`
  throw conflict(`nothing of volume ${name} was removed`, risk.why, hint)
}

/**
 * `DELETE /volumes/{name}`: Docker's removal of a volume. On its home, it removes a kept volume
 * from the cluster. Any other node refuses that: what the engine lists there may hold a copy that
 * was set aside, and a response of 204 could not say what remains.
 */
export async function removeDockerVolume(
  context: ApiContext,
  engine: LocalEngine,
  { req, res }: Omit<RequestContext, 'reference'>,
  name: string,
): Promise<void> {
  const { self } = context.deps.node
  // Volumes without a home stay removable without a quorum.
  const fresh = context.isManager ? await context.linearizableView().catch(() => null) : null
  const view = fresh ?? context.localView()
  const named = volumesNamed(view.catalog, name)
  const exists = view.observed.volumes.get(self)?.get(name)?.exists === true
  const isLocal = ({ NodeID }: VolumeCopy): boolean => NodeID === self

  if (named.every(({ home }) => home === null)) {
    requireNoSleeper(view, name, self)
    if (fresh === null || !exists || named.length === 0) return engine.forward(req, res)
    requireNoRisk(view, name, isLocal)
    await removeCopies(context, view, name, [self])
    return void res.writeHead(204).end()
  }

  const what = `volume ${name} was not removed`
  const whole = `\`meshctl volume rm ${name}\` on a manager removes the volume with its data`
  const current = context.isManager ? (fresh ?? (await context.linearizableView())) : view
  const homes = volumesNamed(current.catalog, name)
  const own = homes.find(({ home }) => home === self)
  if (own === undefined) {
    const places = homes.flatMap(({ home }) => (home === null ? [] : nameOfNode(current, home)))
    const why = `its home is ${listOf(places)}`
    const risk = riskOf(current, name, isLocal)
    if (risk !== undefined) throw conflict(what, `${why}, and ${risk.why}`, risk.hint)
    const local = `\`meshctl volume rm ${name}@${nameOfNode(current, self)}\` removes only what this node has; `
    throw conflict(what, why, `${exists ? local : ''}${whole}`)
  }

  if (!context.isManager) {
    throw unavailable(what, 'it has a home in the cluster, which only a manager can end', whole)
  }
  const warnings = await removeHome(context, current, own, false)
  // The response of Docker's API has no place for them.
  for (const reason of warnings) {
    context.deps.log.warn({ volume: name, reason }, 'data of a removed volume remains')
  }
  res.writeHead(204).end()
}

function usesOf({ catalog }: ClusterView, name: string, volume?: VolumeView): VolumeUse[] {
  const uses = usesByName(catalog).get(name) ?? []
  return volume === undefined ? uses : usesOfHome(uses, volume, volumesNamed(catalog, name))
}

function requireUnused(view: ClusterView, name: string, volume?: VolumeView): void {
  const services = usesOf(view, name, volume)
    .filter(holdsVolume)
    .map(({ service }) => service.name)
  if (services.length === 0) return requireNoRollbackUse(view, name)
  throw conflict(
    `volume ${name} is in use`,
    `it is mounted by ${listOf(services)}`,
    `remove or stop the services first; \`meshctl volume restore ${name} --empty\` restarts them without the data`,
  )
}

/**
 * Refuses to remove a volume that a sleeping service mounts on `node`. That protects a volume
 * without a home, as the running task of an awake service does.
 */
function requireNoSleeper({ catalog }: ClusterView, name: string, node: NodeId): void {
  const service = volumesOfSleepers(catalog, node).get(name)
  if (service === undefined) return
  const why = `it is mounted by ${service}, which is asleep`
  throw conflict(`volume ${name} is in use`, why, 'remove or stop the service first')
}

function requireNoRollbackUse({ catalog }: ClusterView, name: string): void {
  const user = servicesOf(catalog).find((service) => {
    const spec = neededRollbackSpecOf(service)
    const mounts = spec === undefined ? [] : classifyMounts(spec, 1, service.id)
    return mounts.some((mount) => mount.source === name && holdsVolume({ service, mount }))
  })
  if (user !== undefined) throw conflict(`volume ${name} is in use`, ...explainRollbackUse(user))
}

/**
 * Throws 409 while a move or a restore involves the volume. It may be only the source, because a
 * restore with `--as` reads the copy of a volume of another name.
 */
function requireNoTransfer({ catalog }: ClusterView, name: string): void {
  const involved = volumesOf(catalog).filter(
    ({ body: { Name, Transfer } }) =>
      Name === name || (Transfer?.Source.Kind === 'copy' && Transfer.Source.Name === name),
  )
  for (const volume of involved) {
    const other = findRefusing('removal', volume)
    if (other === undefined) continue
    const hint = 'wait until `meshctl volume ls` no longer shows that'
    throw conflict(`volume ${volume.name} is ${describeOperation(other)}`, undefined, hint)
  }
}

/**
 * Removes a volume that has a home. The data goes first and the catalog object last, so that a
 * failure leaves a home and can be repeated.
 *
 * @returns Warnings about data that remains.
 */
async function removeHome(
  context: ApiContext,
  view: ClusterView,
  volume: VolumeView,
  isForced: boolean,
): Promise<string[]> {
  const { name, home } = volume
  const device = deviceAtHome(view.observed, volume)
  requireUnused(view, name, volume)
  requireNoTransfer(view, name)
  const isListed = home !== null && nodeById(view.catalog, home) !== undefined
  const isHomeRemoved = isListed && isReachable(view, home)
  if (isListed && !isHomeRemoved && !isForced) {
    const hint = `start the node; \`meshctl volume rm --force ${name}\` ends a home without removing any data`
    throw unavailable(
      `volume ${name} was not removed from ${nameOfNode(view, home)}`,
      'the node is down',
      hint,
    )
  }

  const staying = new Set(copiesThatStay(view, volume, isHomeRemoved).map(({ NodeID }) => NodeID))
  if (isHomeRemoved) await removeCopy(context, name, home)
  const remaining: NodeId[] = isListed && !isHomeRemoved ? [home] : []
  const homes = volumesNamed(view.catalog, name).map((other) => other.home)
  for (const { node, record } of copiesOf(view, name)) {
    if (homes.includes(node.id) || (isKeptFolder(name) && !record.marker && !record.folders)) {
      continue
    }
    // Such a node may have its copy on a disk that is not mounted.
    const isSpared = staying.has(node.id) || record.isOtherFolder === true
    const isRemoved = !isSpared && (await removeCopy(context, name, node.id).catch(() => false))
    if (isSpared || (!isRemoved && hasCopy(record))) remaining.push(node.id)
  }

  const copies = listCopies(view, volume)
  await retryOnContention(context, async (current) => {
    // A folder stays with its files, and its next service is meant to find them.
    const changes = endHome(context, current, volume, remaining.length > 0 && !isKeptFolder(name))
    if (changes.length > 0) await context.write(changes)
  })

  return [
    ...(device === undefined ? [] : [`the data in ${device} was not removed`]),
    ...(isKeptFolder(name) ? [] : remaining).map((node) => {
      const place = nameOfNode(view, node)
      const ids = copies.flatMap(({ ID, NodeID, HasData }) =>
        NodeID === node && HasData ? ID : [],
      )
      return `${place} still has data in a volume ${name} (${ids.join(', ') || place}), which no service will start on; \`meshctl volume restore ${name} --from\` takes it, and if it is not needed, remove it with \`meshctl volume rm ${name}@${place}\``
    }),
  ]
}

function endHome(
  { deps }: ApiContext,
  view: ClusterView,
  { id, name, home, epoch }: VolumeView,
  hasRemainingData: boolean,
): Change[] {
  const volume = volumeById(view.catalog, id)
  if (volume === undefined) return []
  if (volume.epoch !== epoch) throw conflict(`volume ${name} got another home during its removal`)
  // A service that was deployed in the meantime may have a task on the home already.
  if (usesOf(view, name, volume).some(holdsVolume)) {
    return [updateVolume(volume, adoptedVolume(volume, home, 'empty'))]
  }
  if (!hasRemainingData) return [deleteVolume(volume)]
  // Without this object, the next service would find the remaining data and start on it.
  const fresh = { Name: name, Home: null, Epoch: 1, Services: [], Setup: 'empty' } as const
  return [deleteVolume(volume), createVolume(generateId(deps.random), fresh)]
}

const deleteVolume = ({ id, version }: VolumeView): Change => deleteChange('volume', id, version)

/** Removes copies that are no home. With the last one, an unused object without a home goes too. */
async function removeCopies(
  context: ApiContext,
  view: ClusterView,
  name: string,
  nodes: readonly NodeId[],
): Promise<void> {
  requireNoTransfer(view, name)
  // A node that is down ends the removal before any other has lost its copy.
  const downFirst = nodes.toSorted(
    (a, b) => Number(isReachable(view, a)) - Number(isReachable(view, b)),
  )
  for (const node of downFirst) await removeCopy(context, name, node)

  const hasOtherCopies = copiesOf(view, name).some(
    ({ node, record }) => hasCopy(record) && !nodes.includes(node.id),
  )
  if (hasOtherCopies) return
  await retryOnContention(context, async (current) => {
    const unused = volumesNamed(current.catalog, name).filter(
      (volume) => volume.home === null && !usesOf(current, name, volume).some(holdsVolume),
    )
    if (unused.length > 0) await context.write(unused.map(deleteVolume))
  })
}

const isReachable = ({ observed }: ClusterView, node: NodeId): boolean =>
  isPresent(presenceOf(observed, node))

/**
 * Removes one node's copies of a volume, or only the one in `folder`.
 *
 * @throws ApiError 409 if a container uses the copy, or 503 if its node does not remove it.
 */
async function removeCopy(
  context: ApiContext,
  name: string,
  node: NodeId,
  folder?: string,
): Promise<true> {
  if (node === context.deps.node.self) {
    await (folder === undefined
      ? removeEngineVolume(context, name)
      : removeSetAside(context, name, folder))
    return true
  }
  const view = context.localView()
  const what = `volume ${name} was not removed from ${nameOfNode(view, node)}`
  if (!isReachable(view, node)) throw unavailable(what, 'the node is down', 'start the node')
  const reference = encodeURIComponent(folder === undefined ? name : `${name}/${folder}`)
  const { status, message } = await context.fanOut.call(node, {
    method: 'DELETE',
    path: `/mesh/volumes/self/${reference}`,
    timeoutMs: removalTimeoutMs,
    isSlow: true,
  })
  if (status === 204) return true
  throw status === 409 ? conflict(what, message) : unavailable(what, message)
}
