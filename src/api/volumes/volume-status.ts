// The volumes as operators see them, with the reasons that only the scheduler's rules know.
import { gapOf, type DoctorCheck } from '#manager/health/check.ts'
import { findVolumeProblem } from '#manager/homes/locate.ts'
import { countOf, namesOf } from '#model/diagnosis/report.ts'
import { checkTransfers } from '#model/diagnosis/transfer-rules.ts'
import type { ClusterView } from '#model/observed.ts'
import { reportVolumes, type VolumeReport } from '#model/volumes/report.ts'
import type { Metric } from '../server/exposition.ts'

/** Lists all volumes with their problems. It needs a manager's view. */
export const describeVolumes = (view: ClusterView): VolumeReport[] =>
  reportVolumes(view, findVolumeProblem)

const keptVolumes = (view: ClusterView): VolumeReport[] =>
  describeVolumes(view).filter(({ Kind }) => Kind === 'kept')

/** Reports the problems of the kept volumes, and of their moves and restores, to the doctor. */
export const volumesCheck: DoctorCheck = {
  name: 'volumes',
  needsManager: true,
  findings({ view, nowMs }) {
    const kept = keptVolumes(view)
    return [...kept.flatMap(({ Problems }) => Problems), ...checkTransfers(kept, nowMs)].map(
      (finding) => ({ ...finding, followsOutage: finding.Severity === 'error' }),
    )
  },
  gaps({ view, nodes }) {
    const silent = namesOf(nodes.filter(({ result }) => result.kind !== 'observed'))
    const away = keptVolumes(view).flatMap(({ Name, Home }) => (silent.includes(Home) ? Name : []))
    return gapOf('', away, 'its home does not respond')
  },
  summary({ view }) {
    const { length } = keptVolumes(view)
    return length > 0 ? countOf(length, 'kept volume') : { skipped: 'there is no kept volume' }
  },
}

/** Returns the metrics of the state and the size of each kept volume. */
export function volumeMetrics(view: ClusterView): Metric[] {
  const kept = keptVolumes(view)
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
