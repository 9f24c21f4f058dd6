// The last 15 minutes of a service's traffic.
import type { ServiceStats } from '#model/stats/stats-api.ts'
import { formatLatency, formatNumber, formatPercent, formatThroughput } from '../logic/format.ts'
import { usePolled } from '../polling.ts'
import { Chart, type ChartMark } from './chart.tsx'
import { Empty, Loaded } from './elements.tsx'

export interface ServiceChartsProps {
  readonly id: string
  readonly current: ServiceStats | undefined
  readonly marks?: readonly ChartMark[]
}

/**
 * The charts of a service's traffic: requests, latency and errors for HTTP, or connections and
 * bytes for TCP and UDP.
 */
export function ServiceCharts(props: ServiceChartsProps) {
  if (props.current?.Traffic !== null) return <TrafficCharts {...props} />
  return (
    <div class="card">
      <Empty title="No traffic through the ingress">
        This service has no route and no port that the ingress publishes. Traffic on overlay
        networks and host-mode ports is not measured.
      </Empty>
    </div>
  )
}

function TrafficCharts({ id, current, marks = [] }: ServiceChartsProps) {
  const polled = usePolled(5000, 'GET /mesh/stats/services/{}', id)
  const now = current?.Traffic
  return (
    <Loaded from={polled} what="the traffic history">
      {({ Http, StepSeconds: stepSeconds, ...history }) => {
        const shared = { stepSeconds, marks }
        const count = { ...shared, format: formatNumber, color: '--accent', minTop: 1 }
        const bytes = { ...shared, format: formatThroughput, color: '--teal', minTop: 1024 }
        const latency = { ...shared, format: formatLatency, color: '--teal', minTop: 1 }
        const share = { ...shared, format: formatPercent, color: '--bad', minTop: 0.01 }

        if (Http === null) {
          const series = (key: 'Connections' | `${'Received' | 'Sent'}BytesPerSecond`) => ({
            current: now?.[key],
            values: history[key],
          })
          return (
            <div class="charts" key="connections">
              <Chart {...count} {...series('Connections')} label="Open connections" />
              <Chart {...bytes} {...series('ReceivedBytesPerSecond')} label="Received" />
              <Chart {...bytes} {...series('SentBytesPerSecond')} label="Sent" />
            </div>
          )
        }

        const series = (key: keyof typeof Http) => ({
          current: now?.Http?.[key],
          values: Http[key],
        })
        return (
          <div class="charts" key="requests">
            <Chart {...count} {...series('RequestsPerSecond')} label="Requests per second" />
            <Chart {...latency} {...series('P95Ms')} label="p95 latency" />
            <Chart {...share} {...series('ErrorRate')} label="Error rate" />
          </div>
        )
      }}
    </Loaded>
  )
}
