// The last day of the CPU and memory of a node or a service.
import type { JSX } from 'preact'
import { nameOfUser, type UsageSeries, type UsageStats } from '#model/stats/stats-api.ts'
import { formatCpus, formatSize } from '../logic/format.ts'
import { usePolled } from '../polling.ts'
import { Chart } from './chart.tsx'
import { Legend, Loaded, Notice } from './elements.tsx'

const refreshMs = 30_000
const totalColor = '--accent'
const userColors = ['--warn', '--teal', '--violet']

const figures = [
  { name: 'Cpus', label: 'CPU', format: formatCpus, minTop: 0.1 },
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
      {({ StepSeconds, Missing, ...usage }) => (
        <>
          {Missing.length > 0 && (
            <Notice tone="warn" title="The charts lack the history of some nodes:">
              {Missing.map(({ Name }) => Name).join(', ')}.
            </Notice>
          )}
          <div class="charts">
            {figures.map(({ name, ...figure }) => (
              <Chart
                {...figure}
                // The number of lines of a chart cannot change.
                key={`${name} ${usage[name].Largest.length}`}
                span="24-hour"
                stepSeconds={StepSeconds}
                marks={[]}
                current={current?.[name]}
                color={totalColor}
                values={usage[name].Total}
                lines={linesOf(usage[name])}
              >
                {of === 'nodes' && (
                  <Legend
                    entries={[{ label: 'all', color: totalColor }, ...linesOf(usage[name])]}
                  />
                )}
              </Chart>
            ))}
          </div>
        </>
      )}
    </Loaded>
  )
}

/** Returns a line for each user. It is at 0 while the user did not run, so that a short build shows as a spike. */
const linesOf = ({ Total, Largest }: UsageSeries) =>
  Largest.map((user, rank) => ({
    label: nameOfUser(user),
    color: userColors[rank] ?? totalColor,
    values: Total.map((total, step) => user.Peaks[step] ?? (total === null ? null : 0)),
  }))
