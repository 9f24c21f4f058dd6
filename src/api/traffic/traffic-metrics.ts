import type { CatalogReader } from '#mesh/catalog/types.ts'
import { serviceById } from '#model/service.ts'
import { isAsleep, replicasOf, trafficKind, trafficStateOf } from '#model/traffic/state.ts'
import type { TrafficReport, VersionCount } from '#model/traffic/figures.ts'
import { gaugeOver, type Metric } from '../server/exposition.ts'

/**
 * Returns metrics of what was decided about services from their traffic, as this manager sees it.
 */
export function decisionMetrics(catalog: CatalogReader): Metric[] {
  const services = catalog.list(trafficKind).flatMap(({ id }) => {
    const view = serviceById(catalog, id)
    return view ? { labels: { service: view.name }, view, state: trafficStateOf(catalog, id) } : []
  })
  const gauge = gaugeOver(services)

  return [
    {
      name: 'meshd_traffic_decisions_total',
      help: 'Decisions about a service that followed from its traffic.',
      type: 'counter',
      samples: services.flatMap(({ labels, state }) =>
        Object.entries(state.Counts ?? {}).map(([decision, value]) => ({
          labels: { ...labels, decision },
          value,
        })),
      ),
    },
    gauge(
      'meshd_canary_share_ratio',
      'Share of the traffic that the new version of a service gets during a canary.',
      ({ state }) => state.Canary && state.Canary.Percent / 100,
    ),
    gauge('meshd_traffic_replicas', 'Replicas that a service should have now.', ({ state, view }) =>
      replicasOf(state, view),
    ),
    gauge('meshd_traffic_asleep', 'Whether a service sleeps.', ({ state, view }) =>
      state.Sleep ? Number(isAsleep(state, view)) : undefined,
    ),
  ]
}

/** Returns counters for the requests to both versions of each canary, on this node's ingress. */
export function versionMetrics(
  catalog: CatalogReader,
  { versions }: Pick<TrafficReport, 'versions'>,
): Metric[] {
  const counter = (name: string, help: string, read: (count: VersionCount) => number): Metric => {
    const samples = versions.flatMap((count) => {
      const [id = '', update, version = ''] = count.id.split('/')
      const service = serviceById(catalog, id)?.name
      const isCurrent = String(trafficStateOf(catalog, id).Canary?.Version) === update
      return service && isCurrent ? { labels: { service, version }, value: read(count) } : []
    })
    return { name, help, type: 'counter', samples }
  }

  return [
    counter(
      'meshd_canary_requests_total',
      'Requests and connections with an outcome that one version of a service got during a canary.',
      ({ requests }) => requests,
    ),
    counter('meshd_canary_errors_total', 'Those of them that failed.', ({ errors }) => errors),
    counter(
      'meshd_canary_rejected_total',
      'Those of them that got a response with 4xx.',
      ({ rejected }) => rejected,
    ),
    counter(
      'meshd_canary_no_response_total',
      'Requests to one version that their client abandoned, or that had no response in time.',
      ({ noResponse }) => noResponse,
    ),
  ]
}
