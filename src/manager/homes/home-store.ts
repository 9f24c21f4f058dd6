// What the rules of this folder read, and the questions that several of them ask.
import type { NodeId } from '#mesh/base/ids.ts'
import type { CatalogReader } from '#mesh/catalog/types.ts'
import type { NodeView } from '#model/node.ts'
import type { Observed, VolumeRecord } from '#model/observed.ts'
import type { ServiceView } from '#model/service.ts'
import { candidatesFor, type HomeCandidate } from '#model/volumes/evidence.ts'
import { servicesOfVolume } from '#model/volumes/users.ts'
import type { VolumeView } from '#model/volumes/volume.ts'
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
export const usersOf = ({ catalog }: HomeReader, { body }: VolumeView): ServiceView[] =>
  servicesOfVolume(catalog, body)

/** The candidates for the home of a volume whose home was removed. */
export const candidatesOf = (reader: HomeReader, volume: VolumeView): HomeCandidate[] =>
  candidatesFor(reader.observed, reader.nodes(), { ...volume, users: usersOf(reader, volume) })

/** The name of a node for a message. */
export const nameOf = (reader: HomeReader, node: NodeId): string => reader.node(node)?.name ?? node
