// The volumes as operators see them, with the reasons that only the scheduler's rules know.
import { findVolumeProblem } from '#manager/homes/locate.ts'
import type { ClusterView } from '#model/observed.ts'
import { reportVolumes, type VolumeReport } from '#model/volumes/report.ts'
import type { Metric } from '../server/exposition.ts'

/** Lists all volumes with their problems. It needs a manager's view. */
export const describeVolumes = (view: ClusterView): VolumeReport[] =>
  reportVolumes(view, findVolumeProblem)

/** Returns the metrics of the state and the size of each kept volume. */
export function volumeMetrics(view: ClusterView): Metric[] {
  const kept = describeVolumes(view).filter(({ Kind }) => Kind === 'kept')
  return [
    {
      name: 'meshd_volume_waiting',
      help: 'Whether the tasks of a kept volume cannot start on it.',
      type: 'gauge',
      samples: kept.map(({ Reference, State }) => ({
        labels: { volume: Reference },
        value: Number(State === 'waiting'),
      })),
    },
    {
      name: 'meshd_volume_size_bytes',
      help: 'Space that a kept volume takes on the disk of its home.',
      type: 'gauge',
      samples: kept.flatMap(({ Reference, Home, SizeBytes }) =>
        SizeBytes === undefined
          ? []
          : { labels: { volume: Reference, node: Home }, value: SizeBytes },
      ),
    },
  ]
}
