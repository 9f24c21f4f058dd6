// The last day of the CPU and memory of a node or a service.
import type { JSX } from 'preact'
import type { DailyUsage, UsageStats } from '#model/stats/stats-api.ts'
import { formatCpus, formatMinute, formatSize } from '../logic/format.ts'
import {
  countRecordedSteps,
  listLateNodes,
  peakOf,
  recordedSinceMs,
  stepTimesOf,
  usageLinesOf,
} from '../logic/usage.ts'
import { usePolled } from '../polling.ts'
import { Chart } from './chart.tsx'
import { Loaded, Notice } from './elements.tsx'

const refreshMs = 30_000
const totalColor = '--accent'

const figures = [
  { name: 'Cpus', label: 'CPU', format: formatCpus, minTop: 0.01 },
  { name: 'MemoryBytes', label: 'Memory', format: formatSize, minTop: 2 ** 20 },
] as const

interface UsageChartsProps {
  readonly of: 'nodes' | 'services'
  readonly id: string
  readonly current: UsageStats | null | undefined
}

/** Charts the five-minute peaks. A node's charts also have a line for each of its largest users. */
export function UsageCharts({ of, id, current }: UsageChartsProps): JSX.Element {
  const polled = usePolled(refreshMs, `GET /mesh/stats/${of}/{}/usage`, id)
  return (
    <Loaded from={polled} what="the history of CPU and memory">
      {(usage) => (
        <>
          <HistoryGaps usage={usage} />
          <div class="charts">
            {figures.map(({ name, ...figure }) => {
              const { total, users } = usageLinesOf(usage, name)
              const legend = (step: number | null) =>
                [{ label: 'all', color: totalColor, values: total }, ...users].map(
                  ({ label, color, values }) => ({
                    label: `${label}: ${figure.format(step === null ? peakOf(values) : values[step])}`,
                    color,
                  }),
                )
              return (
                <Chart
                  {...figure}
                  // The number and the colours of a chart's lines cannot change.
                  key={[name, ...users.map(({ color }) => color)].join()}
                  peakLabel={peakLabelOf(usage)}
                  stepSeconds={usage.StepSeconds}
                  timesMs={stepTimesOf(usage, total.length)}
                  marks={[]}
                  current={current?.[name]}
                  color={totalColor}
                  values={total}
                  lines={users}
                  {...(of === 'nodes' && { legend })}
                />
              )
            })}
          </div>
        </>
      )}
    </Loaded>
  )
}

/** Says since when the charts have data, unless that is a whole day. */
function peakLabelOf(usage: DailyUsage): string {
  const steps = countRecordedSteps(usage)
  if (steps === usage.MemoryBytes.Total.length) return '24-hour peak'
  return steps === 0
    ? 'No history yet. Peak'
    : `Peak since about ${formatMinute(recordedSinceMs(usage), usage.AtMs)}`
}

function HistoryGaps({ usage }: { usage: DailyUsage }): JSX.Element | null {
  const gaps = [
    ...usage.Missing.map(({ Name }) => Name),
    ...listLateNodes(usage).map(
      ({ Name, RecordedSeconds }) =>
        `${Name} before its start at ${formatMinute(usage.AtMs - RecordedSeconds * 1000, usage.AtMs)}`,
    ),
  ]
  if (gaps.length === 0) return null
  return (
    <Notice tone="warn" title="The charts lack the history of some nodes:">
      {gaps.join(', ')}.
    </Notice>
  )
}
