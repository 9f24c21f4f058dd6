// The last 15 minutes of a route's requests.
import type { JSX } from 'preact'
import type { RouteStats } from '#model/stats/stats-api.ts'
import { countOf, formatLatency, formatNumber, formatPercent } from '../../logic/format.ts'
import { usePolled } from '../../polling.ts'
import { Chart } from '../chart.tsx'
import { Loaded } from '../elements.tsx'

const statusClasses = [
  { key: '2xx', name: '2xx', color: '--good' },
  { key: '3xx', name: '3xx', color: '--accent' },
  { key: '4xx', name: '4xx', color: '--warn' },
  { key: '5xx', name: '5xx', color: '--bad' },
  { key: 'None', name: 'left', color: '--teal' },
] as const

/** The charts of a route's statuses, latency and errors. */
export function RouteCharts({
  name,
  current,
}: {
  name: string
  current: RouteStats | undefined
}): JSX.Element {
  const polled = usePolled(5000, 'GET /mesh/stats/route', { query: { name } })
  return (
    <Loaded from={polled} what="the traffic history">
      {(history) => {
        const { Total, Statuses } = history
        const series = (key: 'RequestsPerSecond' | 'P95Ms' | 'ErrorRate') => ({
          current: current?.[key],
          values: history[key],
          stepSeconds: history.StepSeconds,
          marks: [],
        })
        const statuses = statusClasses.map(({ key, name: label, color }) => ({
          key,
          label,
          color,
          // A class has a line only around its responses. At zero, it would cover the other lines.
          values: Statuses[key].map((rate, at, all) =>
            rate || all[at - 1] || all[at + 1] ? rate : null,
          ),
        }))
        const median = { color: '--accent', values: history.P50Ms }
        const errors = `${formatNumber(Total.Errors)} of ${countOf(Total.Requests, 'request')} failed`

        return (
          <div class="charts">
            <Chart
              {...series('RequestsPerSecond')}
              label="Requests per second"
              format={formatNumber}
              color="--muted"
              minTop={1}
              lines={statuses}
              legend={(step) =>
                statuses.map(({ key, label, color }) => ({
                  label: `${label}: ${step === null ? formatNumber(Total.Statuses[key]) : `${formatNumber(Statuses[key][step])}/s`}`,
                  color,
                }))
              }
            />
            <Chart
              {...series('P95Ms')}
              label="p95 latency"
              format={formatLatency}
              color="--teal"
              minTop={1}
              lines={[median]}
              legend={(step) => [
                { label: 'p95', color: '--teal' },
                {
                  ...median,
                  label: step === null ? 'median' : `median: ${formatLatency(median.values[step])}`,
                },
              ]}
            />
            <Chart
              {...series('ErrorRate')}
              label="Error rate"
              format={formatPercent}
              color="--bad"
              minTop={0.01}
              legend={() => [{ label: errors, color: '--bad' }]}
            />
          </div>
        )
      }}
    </Loaded>
  )
}
