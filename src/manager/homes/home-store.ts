// What the rules of this folder read, and the questions that several of them ask.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { NodeView } from '#model/node.ts'
import type { Observed, VolumeRecord } from '#model/observed.ts'
import { serviceByName, type ServiceView } from '#model/service.ts'
import { classifyMounts } from '#model/volumes/mounts.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
import { findUnsatisfied } from '#model/cluster/constraint.ts'
import type { VolumeEdits } from './volume-edits.ts'

/** The cluster as a pass sees it, with its edits. */
export interface HomeReader {
  readonly catalog: CatalogReader
  readonly observed: Observed
  readonly volumes: VolumeEdits
  nodes(): readonly NodeView[]
  node(id: NodeId): NodeView | undefined
}

/** What a node last reported about its volume of this name. */
export const volumeRecordOf = (
  { observed }: HomeReader,
  node: NodeId,
  name: string,
): VolumeRecord | undefined => observed.volumes.get(node)?.get(name)

/** The services of a volume that exist and still mount it. */
export function usersOf({ catalog }: HomeReader, { name, body }: VolumeView): ServiceView[] {
  const mountsIt = ({ id, body: { Spec } }: ServiceView): boolean =>
    classifyMounts(Spec, 1, id).some(({ source, isPerSlot }) => source === name || isPerSlot)
  return body.Services.flatMap((service) => serviceByName(catalog, service) ?? []).filter(mountsIt)
}

/** Whether a node could run all of these services, whatever its health and load. */
export const suitsAll = (node: NodeView, services: readonly ServiceView[]): boolean =>
  node.runtime === 'docker' &&
  services.every(({ template }) => findUnsatisfied(node, template.constraints) === undefined)

/** The name of a node for a message. */
export const nameOf = (reader: HomeReader, node: NodeId): string => reader.node(node)?.name ?? node
