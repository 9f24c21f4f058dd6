// Resolves what an operator writes for a volume: `NAME`, `NAME@NODE`, or the id of a home. The name of a
// kept folder is its path.
import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { cleanPath } from '#model/formats/posix-path.ts'
import { nodeById, nodesOf } from '#model/node.ts'
import type { ClusterView } from '#model/observed.ts'
import { isNodeLost } from '#model/volumes/copies.ts'
import { isKeptFolder } from '#model/volumes/kept-folders.ts'
import { volumeById, volumesNamed, type VolumeView } from '#model/volumes/volume.ts'
import { nodeNameOf } from '../cluster/node-role.ts'
import { badRequest, missing, notFound } from '../server/api-error.ts'
import { findObject } from '../server/lookup.ts'

/**
 * The volumes that an operator's reference selects. A name without a home selects no catalog
 * object.
 */
export interface VolumeSelection {
  readonly name: string
  /** The node after the `@`. */
  readonly node: NodeId | null
  readonly homes: readonly VolumeView[]
}

/**
 * Resolves `NAME`, `NAME@NODE` or an id to the matching volumes of the catalog.
 *
 * @throws ApiError 400 if the name is malformed, or 404 if the node is unknown.
 */
export function selectVolumes(view: ClusterView, reference: string): VolumeSelection {
  const { catalog } = view
  const [name, place] = splitReference(catalog, reference)
  if (name === undefined) {
    const hint = 'write NAME, or NAME@NODE for the volume of one node'
    throw badRequest(`${JSON.stringify(reference)} is not the name of a volume`, undefined, hint)
  }
  const named = volumesNamed(catalog, name)
  if (place === undefined) {
    const byId = named.length === 0 ? volumeById(catalog, name) : undefined
    return { name: byId?.name ?? name, node: null, homes: byId ? [byId] : named }
  }
  // A removed node has only its id.
  const node = named.find(({ home }) => home === place)?.home ?? findPlace(view, place)
  return { name, node, homes: named.filter(({ home }) => home === node) }
}

/** Splits a reference into a name and a node. The path of a kept folder may itself contain `@`. */
function splitReference(catalog: CatalogReader, reference: string): (string | undefined)[] {
  if (!isKeptFolder(reference)) return /^(\w[\w.-]*)(?:@(.+))?$/.exec(reference)?.slice(1) ?? []
  const [, path, place] = /^(.+)@([^/@]+)$/.exec(reference) ?? []
  const whole = cleanPath(reference)
  return path === undefined || volumesNamed(catalog, whole).length > 0
    ? [whole]
    : [cleanPath(path), place]
}

/**
 * Resolves the reference to a node. Of a machine that has joined again, its name selects the entry that is up.
 *
 * @param self - The node that `self` means.
 * @throws ApiError 404 if there is none, or 400 if there are several.
 */
export function findPlace(view: ClusterView, reference: string, self?: NodeId): NodeId {
  if (reference === 'self' && self !== undefined) return self
  const [up, ...more] = nodesOf(view.catalog).filter(
    ({ id, name }) => name === reference && !isNodeLost(view, id),
  )
  if (up !== undefined && more.length === 0 && nodeById(view.catalog, reference) === undefined) {
    return up.id
  }
  return nodeId(findObject(view.catalog, 'node', reference, nodeNameOf).id)
}

/**
 * Returns the single selected volume, or undefined if there is none.
 *
 * @throws ApiError 400 if several homes are selected.
 */
export function onlyHome(view: ClusterView, selection: VolumeSelection): VolumeView | undefined {
  const { name, homes } = selection
  if (homes.length < 2) return homes[0]
  const choices = homes.map(({ id, home }) =>
    home === null ? id : `${name}@${nameOfNode(view, home)}`,
  )
  throw badRequest(
    `volume ${name} is ambiguous`,
    `it has ${homes.length} homes, each with data of its own`,
    `write ${choices.join(' or ')}`,
  )
}

/**
 * Resolves a reference to one catalog object. Its `home` may be null.
 *
 * @throws ApiError 404 if there is none, or 400 if there are several.
 */
export function findVolume(view: ClusterView, reference: string): VolumeView {
  const selection = selectVolumes(view, reference)
  const volume = onlyHome(view, selection)
  if (volume !== undefined) return volume
  const records = [...view.observed.volumes.values()]
  if (!records.some((ofNode) => ofNode.has(selection.name))) throw notFound('volume', reference)
  throw missing(
    `volume ${selection.name} has no home${selection.node === null ? '' : ' on that node'}`,
    undefined,
    'see `meshctl volume ls`; `meshctl volume restore --from NODE` gives a volume a home',
  )
}

/** The name of a node, or its id if it was removed. */
export const nameOfNode = ({ catalog }: ClusterView, id: string): string =>
  nodeById(catalog, id)?.name ?? id
