// The traffic and the state that the map shows for a vertex.
import type { ServiceSummary } from '#model/cluster/watch.ts'
import type { ClusterStats, HttpRates, TrafficRates } from '#model/stats/stats-api.ts'
import { countOf, formatLatency, formatNumber, formatPercent } from '../format.ts'
import { bySeverity, healthOfServing, isProblem, type HealthLabel } from '../health.ts'
import type { RouteRow } from '../routes/route-list.ts'
import type { MapVertex } from './diagrams.ts'
import { routeIdOf, type EntryVertex, type WorkloadVertex } from './graph.ts'

export interface VertexFigures {
  /** The line below the vertex's name. */
  readonly text: string
  /** Requests per second, or open connections. */
  readonly activity: number
  /** Absent if nothing is known about its state. */
  readonly health?: HealthLabel | undefined
}

/** The error rate from which it takes the place of the latency. */
const minShownErrorRate = 0.01

/** Looks up the figures of vertices in one response of `GET /mesh/stats`. */
export class MapFigures {
  readonly #healthOf: (service: ServiceSummary) => HealthLabel
  readonly #hasRoutes: boolean
  readonly #services
  readonly #routes
  readonly #routeRows
  readonly #ports
  /** The traffic of containers and outside servers, by their names. */
  readonly #backends

  constructor(
    stats: ClusterStats | null,
    healthOf: (service: ServiceSummary) => HealthLabel,
    routes: readonly RouteRow[],
  ) {
    this.#routeRows = new Map(routes.map((row) => [routeIdOf(row.router), row]))
    this.#healthOf = healthOf
    this.#hasRoutes = stats?.Routes !== undefined
    this.#services = new Map(stats?.Services.map((it) => [it.ServiceID, it]))
    this.#routes = new Map(stats?.Routes?.map((it) => [it.Name, it]))
    this.#ports = new Map(stats?.Ports?.map((it) => [`${it.Port}/${it.Protocol}`, it]))
    const targets = stats?.Backends?.flatMap((it) => it.Targets) ?? []
    this.#backends = Map.groupBy(targets, ({ Name }) => Name.replace(/:\d+$/, ''))
  }

  of(vertex: MapVertex): VertexFigures {
    if (vertex.kind === 'entry') return this.#ofEntry(vertex)
    if (vertex.kind === 'workload') return this.#ofWorkload(vertex)
    if (vertex.kind === 'outside') return plain('')

    // Folded entries lend their state to their box. Unfolding them would move the map.
    const [worst] = this.problemsOf(vertex.entries ?? [])
    if (worst === undefined) return plain(vertex.note)
    return { ...plain(`${worst.vertex.title}: ${worst.health.text}`), health: worst.health }
  }

  /** Returns the red vertices, and then the amber vertices. */
  problemsOf<Vertex extends MapVertex>(
    vertices: readonly Vertex[],
  ): { vertex: Vertex; health: HealthLabel }[] {
    const problems = vertices.flatMap((vertex) => {
      const { health } = this.of(vertex)
      return health && isProblem(health) ? { vertex, health } : []
    })
    return problems.sort((a, b) => bySeverity(a.health, b.health))
  }

  /** Returns an entry's traffic, or for a route with a problem, its state as in the list of routes. */
  #ofEntry(entry: EntryVertex): VertexFigures {
    const traffic = this.#trafficOf(entry)
    const route = this.#routeRows.get(entry.id)
    const health = route?.health
    // The errors that visitors get from a stopped service are no outage.
    const isIdle = health?.tone === 'idle' && route?.router.Tasks === 0 && !route.router.IsRedirect
    const idleState = isIdle ? health : entry.idleState
    if (idleState) return { ...plain(idleState.text), health: idleState }

    if (health === undefined || !isProblem(health)) return traffic
    const errorRate = this.#routes.get(entry.router?.Name ?? '')?.ErrorRate ?? 0
    return { ...traffic, health, ...(errorRate < minShownErrorRate && { text: health.text }) }
  }

  #trafficOf({ router, port, isPublic }: EntryVertex): VertexFigures {
    const isHttpRoute = router?.Protocol === 'http'
    const traffic = port && this.#ports.get(`${port.PublishedPort}/${port.Protocol}`)
    const requests = isHttpRoute ? this.#routes.get(router.Name) : traffic?.Http
    if (requests) {
      return { ...ofRequests(requests), health: healthOfServing(requests.Serving) ?? undefined }
    }
    if (traffic) return ofConnections(traffic)

    if (!isPublic) return plain('only from its node')
    const isCounted = this.#hasRoutes && (isHttpRoute || port !== undefined)
    return plain(isCounted ? 'no traffic' : 'not measured')
  }

  #ofWorkload({ service, type, name }: WorkloadVertex): VertexFigures {
    if (service === undefined) {
      // The figures name no node, so they are shown only if the name is unique. Its routes always have figures.
      const [target, ...others] = this.#backends.get(name.split(' ')[0] ?? '') ?? []
      const requests = others.length === 0 && target?.Traffic?.Http
      return requests
        ? ofRequests(requests)
        : plain(type === 'server' ? 'outside server' : 'container')
    }

    const health = this.#healthOf(service)
    const { Traffic, OverlayConnections = 0 } = this.#services.get(service.ID) ?? {}
    const Connections = (Traffic?.Connections ?? 0) + OverlayConnections

    let figures = plain(countOf(service.RunningTasks, 'task'))
    if (Traffic?.Http?.RequestsPerSecond) figures = ofRequests(Traffic.Http)
    else if (Connections > 0) figures = ofConnections({ Connections })
    return { ...figures, health, ...(health.tone !== 'good' && { text: health.text }) }
  }
}

const plain = (text: string): VertexFigures => ({ text, activity: 0 })

const ofConnections = ({ Connections }: Pick<TrafficRates, 'Connections'>): VertexFigures => ({
  text: countOf(Connections, 'connection'),
  activity: Connections,
})

function ofRequests({ RequestsPerSecond, ErrorRate, P95Ms }: HttpRates): VertexFigures {
  const parts = [`${formatNumber(RequestsPerSecond)} req/s`]
  if ((ErrorRate ?? 0) >= minShownErrorRate) parts.push(`${formatPercent(ErrorRate)} errors`)
  else if (P95Ms !== null) parts.push(formatLatency(P95Ms))
  return { text: parts.join(' · '), activity: RequestsPerSecond }
}

/** Returns the width of an arrow in pixels. It grows by one for ten times the traffic. */
export const arrowWidthOf = (activity: number): number =>
  Math.min(1.25 + Math.log10(1 + activity), 4.5)
