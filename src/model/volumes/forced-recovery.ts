// After `--force-new-cluster`, the catalog may lack a move or a restore that the lost managers completed.
// The cluster's policy then marks each volume with `ForcedRecovery`.
import { nodeById } from '../node.ts'
import type { ClusterView } from '../observed.ts'
import { listCopies } from './copies.ts'
import type { Volume, VolumeView } from './volume.ts'

/**
 * How long a volume stays marked with `ForcedRecovery` after its last change. Bounded, because the
 * mark lets any node keep a task waiting.
 */
const maxMarkedMs = 7 * 86_400_000

/**
 * Returns the node that may have later data than the home that the catalog names after a forced
 * recovery, or null.
 */
export function findLaterHome(
  view: ClusterView,
  volume: VolumeView,
): { readonly node: string; readonly hasReported: boolean } | null {
  const { name, epoch, body } = volume
  if (body.ForcedRecovery?.Epoch !== epoch || body.Transfer !== undefined) return null
  const [first] = listCopies(view, volume)
  if (first?.Kind === 'current' && (first.Epoch ?? 0) > epoch) {
    return { node: first.Node, hasReported: true }
  }
  const destination = nodeById(view.catalog, body.ForcedRecovery.Destination ?? '')
  if (destination === undefined || view.observed.volumes.get(destination.id)?.has(name)) return null
  return { node: destination.name, hasReported: false }
}

/** Returns the volume's body, without its `ForcedRecovery` mark if that is no longer needed. */
export function withoutExpiredMark(view: ClusterView, volume: VolumeView, nowMs: number): Volume {
  if (volume.body.ForcedRecovery === undefined) return volume.body
  const { ForcedRecovery, ...body } = volume.body
  const isExpired = nowMs - volume.updatedAtMs > maxMarkedMs && findLaterHome(view, volume) === null
  return isExpired || ForcedRecovery.Epoch !== volume.epoch ? body : volume.body
}
