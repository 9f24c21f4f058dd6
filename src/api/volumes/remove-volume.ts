// Removes volumes: `DELETE /mesh/volumes/{reference}`, and Docker's `DELETE /volumes/{name}`.
import { generateId, type NodeId } from '#mesh/base/ids.ts'
import type { Change } from '#mesh/catalog/types.ts'
import { listOf } from '#model/diagnosis/report.ts'
import { nodeById } from '#model/node.ts'
import { isPresent, presenceOf, type ClusterView } from '#model/observed.ts'
import type { WriteResult } from '#model/responses/objects.ts'
import { copiesOf } from '#model/volumes/report.ts'
import { usesByName, usesOfHome, wantsTasks, type VolumeUse } from '#model/volumes/users.ts'
import {
  adoptedVolume,
  createVolume,
  deviceAtHome,
  updateVolume,
  volumeById,
  volumesNamed,
  type VolumeView,
} from '#model/volumes/volume.ts'
import { retryOnContention, type ApiContext } from '../server/api-context.ts'
import { conflict, notFound, unavailable } from '../server/api-error.ts'
import type { LocalEngine } from '../server/local-engine.ts'
import { queryFlag, sendJson, type RequestContext } from '../server/request-context.ts'
import { removalTimeoutMs, removeEngineVolume } from './engine-volumes.ts'
import { nameOfNode, onlyHome, selectVolumes } from './lookup.ts'

/** `DELETE /mesh/volumes/{reference}`. With `force`, the home may be down. */
export async function removeVolume(context: ApiContext, request: RequestContext): Promise<void> {
  const view = await context.linearizableView()
  const selection = selectVolumes(view, request.reference)
  const { name, node } = selection
  const volume = onlyHome(view, selection)
  const isForced = queryFlag(request.query, 'force')
  const copies = copiesOf(view, name).filter((copy) => node === null || copy.node.id === node)
  let Warnings: string[] = []
  if (volume !== undefined && volume.home !== null) {
    Warnings = await removeHome(context, view, volume, isForced)
  } else if (volume === undefined && copies.length === 0) {
    throw notFound('volume', request.reference)
  } else {
    if (node === null) requireUnused(name, usesOf(view, name, volume))
    const filled = copies.filter(({ record }) => record.hasData && !record.isShared)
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
  sendJson<WriteResult>(request, 200, { Warnings })
}

/** `DELETE /mesh/volumes/self/{name}`: a manager removes this node's copy. */
export async function removeOwnCopy(context: ApiContext, request: RequestContext): Promise<void> {
  await removeEngineVolume(context, selectVolumes(context.localView(), request.reference).name)
  request.res.writeHead(204).end()
}

/**
 * `DELETE /volumes/{name}`. On its home, it ends a kept volume. Any other node refuses it: what the
 * engine lists there may hold a copy that was set aside, and a response of 204 could not say what remains.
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
  if (named.every(({ home }) => home === null)) {
    if (fresh === null || !exists || named.length === 0) return engine.forward(req, res)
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
    const local = `\`meshctl volume rm ${name}@${nameOfNode(current, self)}\` removes only what this node has; `
    throw conflict(what, `its home is ${listOf(places)}`, `${exists ? local : ''}${whole}`)
  }
  if (!context.isManager)
    throw unavailable(what, 'it has a home in the cluster, which only a manager can end', whole)
  await removeHome(context, current, own, false)
  res.writeHead(204).end()
}

function usesOf({ catalog }: ClusterView, name: string, volume?: VolumeView): VolumeUse[] {
  const uses = usesByName(catalog).get(name) ?? []
  return volume === undefined ? uses : usesOfHome(uses, volume, volumesNamed(catalog, name))
}

function requireUnused(name: string, uses: readonly VolumeUse[]): void {
  const services = uses.filter(wantsTasks).map(({ service }) => service.name)
  if (services.length === 0) return
  throw conflict(
    `volume ${name} is in use`,
    `it is mounted by ${listOf(services)}`,
    `remove or stop the services first; \`meshctl volume restore ${name} --empty\` restarts them without the data`,
  )
}

function requireNoTransfer(volumes: readonly VolumeView[]): void {
  const moving = volumes.find(({ body }) => body.Transfer !== undefined)
  if (moving === undefined) return
  const hint = 'wait until `meshctl volume ls` no longer shows that'
  throw conflict(`volume ${moving.name} is being moved or restored`, undefined, hint)
}

/**
 * Removes the data first and the object last, so that a failure leaves a home and can be repeated.
 *
 * @returns Warnings about data that remains.
 */
async function removeHome(
  context: ApiContext,
  view: ClusterView,
  volume: VolumeView,
  isForced: boolean,
): Promise<string[]> {
  const { id, name, home } = volume
  const device = deviceAtHome(view.observed, volume)
  requireUnused(name, usesOf(view, name, volume))
  requireNoTransfer([volume])
  const remaining: NodeId[] = []
  if (home !== null && nodeById(view.catalog, home) !== undefined) {
    if (isForced && !isReachable(view, home)) remaining.push(home)
    else await removeCopy(context, name, home)
  }
  const homes = volumesNamed(view.catalog, name).map((other) => other.home)
  for (const { node, record } of copiesOf(view, name)) {
    if (homes.includes(node.id)) continue
    // Data that never was a copy of this volume may be anything, so only its own name removes it.
    const isOwn = record.marker?.id === id || !record.hasData
    const isRemoved = isOwn && (await removeCopy(context, name, node.id).catch(() => false))
    if (!isRemoved && record.hasData) remaining.push(node.id)
  }
  await retryOnContention(context, async (current) => {
    const changes = endHome(context, current, volume, remaining.length > 0)
    if (changes.length > 0) await context.write(changes)
  })
  return [
    ...(device === undefined ? [] : [`the data in ${device} was not removed`]),
    ...remaining.map((node) => {
      const place = nameOfNode(view, node)
      return `${place} still has data in a volume ${name}, which no service will start on; remove it with \`meshctl volume rm ${name}@${place}\``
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
  if (usesOf(view, name, volume).some(wantsTasks))
    return [updateVolume(volume, adoptedVolume(volume, home, 'empty'))]
  if (!hasRemainingData) return [deleteVolume(volume)]
  // Without this object, the next service would find the remaining data and start on it.
  const fresh = { Name: name, Home: null, Epoch: 1, Services: [], Setup: 'empty' } as const
  return [deleteVolume(volume), createVolume(generateId(deps.random), fresh)]
}

const deleteVolume = ({ id, version }: VolumeView): Change => ({
  kind: 'delete',
  ref: { kind: 'volume', id },
  ifVersion: version,
})

/** Removes copies that are no home. With the last one, an unused object without a home goes too. */
async function removeCopies(
  context: ApiContext,
  view: ClusterView,
  name: string,
  nodes: readonly NodeId[],
): Promise<void> {
  requireNoTransfer(volumesNamed(view.catalog, name))
  for (const node of nodes) await removeCopy(context, name, node)
  if (copiesOf(view, name).some(({ node, record }) => record.hasData && !nodes.includes(node.id)))
    return
  await retryOnContention(context, async (current) => {
    const unused = volumesNamed(current.catalog, name).filter(
      (volume) => volume.home === null && !usesOf(current, name, volume).some(wantsTasks),
    )
    if (unused.length > 0) await context.write(unused.map(deleteVolume))
  })
}

const isReachable = ({ observed }: ClusterView, node: NodeId): boolean =>
  isPresent(presenceOf(observed, node))

/**
 * Removes one node's copy of a volume.
 *
 * @throws ApiError 409 if a container uses the copy, or 503 if its node does not remove it.
 */
async function removeCopy(context: ApiContext, name: string, node: NodeId): Promise<true> {
  if (node === context.deps.node.self) return removeEngineVolume(context, name).then(() => true)
  const view = context.localView()
  const what = `volume ${name} was not removed from ${nameOfNode(view, node)}`
  if (!isReachable(view, node)) {
    const hint = `start the node; \`meshctl volume rm --force ${name}\` ends a home without removing its data`
    throw unavailable(what, 'the node is down', hint)
  }
  const { status, message } = await context.fanOut.call(node, {
    method: 'DELETE',
    path: `/mesh/volumes/self/${name}`,
    timeoutMs: removalTimeoutMs,
    isSlow: true,
  })
  if (status === 204) return true
  throw status === 409 ? conflict(what, message) : unavailable(what, message)
}
