// What a removal may take from the list of copies. The newest copy goes only if an operator says so.
import type { Cause } from '#mesh/base/mesh-error.ts'
import type { ClusterView } from '../observed.ts'
import { describeCopy, restoreCommand } from './advice.ts'
import { listCopies, type VolumeCopy } from './copies.ts'
import { dataFolder, isExpiring } from './folders.ts'
import { volumesNamed, type VolumeView } from './volume.ts'

/**
 * Returns why the removal of some copies would lose more than the operator has named, or null.
 *
 * @param isRemoved - Selects one folder, or all copies of one node.
 */
export function findRemovalRisk(
  view: ClusterView,
  volume: VolumeView,
  isRemoved: (copy: VolumeCopy) => boolean,
): Required<Cause> | null {
  const copies = listCopies(view, volume).filter(({ HasData }) => HasData)
  const newest = copies.find(
    ({ Kind, Unavailable, IsShrunken, IsOfEarlierVolume }) =>
      Kind !== 'stray' && !Unavailable && !IsShrunken && !IsOfEarlierVolume,
  )
  const hasEnded = volume.home === null && (volume.version === 0 || volume.body.Setup === 'empty')
  if (newest !== undefined && isRemoved(newest) && !hasEnded) {
    return {
      why: `${describeCopy(newest)} is the newest that can be read`,
      hint: `\`${restoreCommand(view, volume)} --from ${newest.ID}\` returns to it`,
    }
  }

  const removed = copies.filter(isRemoved)
  const lasting = removed.find(({ Folder }) => Folder !== dataFolder && !isExpiring(Folder))
  if (lasting === undefined || removed.length === 1) return null
  return {
    why: `that node has different data in ${removed.map(({ ID }) => ID).join(', ')}`,
    hint: `\`meshctl volume rm ${volume.name}@${lasting.ID}\` removes one folder`,
  }
}

/**
 * Lists the copies on other nodes that stay when a volume ends. Only what a move has left goes with it, and
 * only if the live copy is removed too.
 */
export function copiesThatStay(
  view: ClusterView,
  volume: VolumeView,
  isHomeRemoved: boolean,
): VolumeCopy[] {
  const copies = listCopies(view, volume)
  const [first] = copies
  // With several homes, a folder does not show whose it was.
  const isSuperseded =
    isHomeRemoved &&
    first?.Kind === 'live' &&
    first.Unavailable === '' &&
    volumesNamed(view.catalog, volume.name).length === 1
  const isLeftByMove = ({ Kind, Folder, Epoch, NodeID }: VolumeCopy): boolean =>
    isExpiring(Folder) || (Kind === 'former' && Epoch === volume.body.OldCopies?.[NodeID])
  return copies
    .filter(({ Kind, HasData, NodeID }) => Kind !== 'backup' && HasData && NodeID !== volume.home)
    .filter((copy) => !isSuperseded || !isLeftByMove(copy))
}
