// The volumes as operators see them, with the reasons that only the scheduler's rules know.
import { findVolumeProblem } from '#manager/homes/locate.ts'
import type { ClusterView } from '#model/observed.ts'
import { releasesOf } from '#model/releases/release.ts'
import type { VolumeCopy } from '#model/volumes/copies.ts'
import { reportVolumes, type VolumeReport } from '#model/volumes/report.ts'
import { gaugeOver, type Metric } from '../server/exposition.ts'

/** Lists all volumes with their problems. It needs a manager's view. */
export const describeVolumes = (view: ClusterView): VolumeReport[] =>
  reportVolumes(view, findVolumeProblem).map((volume) => ({
    ...volume,
    Copies: volume.Copies.map((copy) => withRelease(view, copy)),
  }))

function withRelease({ catalog }: ClusterView, copy: VolumeCopy): VolumeCopy {
  if (copy.Owner === undefined) return copy
  const maker = releasesOf(catalog, copy.Owner).findLast(
    ({ RestorePoint, Rollback }) => RestorePoint === copy.RestorePoint && !Rollback,
  )
  return maker ? { ...copy, Release: maker.Number } : copy
}

/** Returns the metrics of the state and the size of each kept volume. */
export function volumeMetrics(view: ClusterView): Metric[] {
  const kept = describeVolumes(view).filter(({ Kind }) => Kind === 'kept')
  return [
    gaugeOver(kept.map((it) => ({ ...it, labels: { volume: it.Reference } })))(
      'meshd_volume_waiting',
      'Whether the tasks of a kept volume cannot start on it.',
      // The restore of a stack needs no alert while it is running.
      ({ State, StackRestore }) =>
        Number(State === 'waiting' && (StackRestore?.IsIncomplete ?? true)),
    ),
    gaugeOver(kept.map((it) => ({ ...it, labels: { volume: it.Reference, node: it.Home } })))(
      'meshd_volume_size_bytes',
      'Space that a kept volume takes on the disk of its home.',
      ({ SizeBytes }) => SizeBytes,
    ),
  ]
}
