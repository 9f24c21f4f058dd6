// The state of each route, and the search of the list.
import type { ServiceSummary } from '#model/cluster/watch.ts'
import type { ApiRouter, EdgeSummary } from '#model/responses/extensions.ts'
import type { RouteStats } from '#model/stats/stats-api.ts'
import {
  healthOfOutliers,
  healthOfServing,
  idleStateOf,
  isProblem,
  labelOf,
  type HealthLabel,
} from '../health.ts'
import { slowMs } from '../latency.ts'
import { withoutCredentials } from '../location.ts'

/** A router with its traffic and its state. */
export interface RouteRow {
  readonly name: string
  readonly router: ApiRouter
  /** Undefined without recent requests, and for TCP and UDP. */
  readonly traffic: RouteStats | undefined
  readonly health: HealthLabel
}

/**
 * Returns the state of a route as `route ls` names it, or the problem of an active route.
 * It is green only if its recent clients were served.
 *
 * @param idleState - The state of its targets, if they are starting or have no tasks on purpose.
 */
export function healthOfRoute(
  router: ApiRouter,
  traffic?: RouteStats,
  idleState: HealthLabel | null = null,
): HealthLabel {
  const { State, ShadowedBy, Targets = [], Tasks, IsRedirect } = router
  if (State === 'inactive') return { tone: 'warn', text: 'Inactive' }
  if (State === 'off') return { tone: 'warn', text: 'Off' }
  if (State === 'closed') return { tone: 'bad', text: 'Closed' }
  if (ShadowedBy?.IsPartial === false) return { tone: 'warn', text: 'Shadowed' }
  if (Tasks === 0 && Targets.length > 0 && !IsRedirect) {
    return idleState ?? { tone: 'bad', text: 'No ready task' }
  }

  const complaint = healthOfServing(traffic?.Serving) ?? healthOfOutliers(traffic?.Outliers)
  if (complaint !== null) return complaint
  if (ShadowedBy) return { tone: 'warn', text: 'Partly shadowed' }
  if ((traffic?.P95Ms ?? 0) >= slowMs) return { tone: 'warn', text: 'Slow' }
  return { tone: traffic?.Serving ? 'good' : 'idle', text: 'Active' }
}

/** Returns the state of a route's targets if all are services that are starting or have no tasks on purpose, or else null. */
export function idleStateOfTargets(
  { Targets = [] }: ApiRouter,
  servicesByName: ReadonlyMap<string, ServiceSummary>,
): HealthLabel | null {
  const states = Targets.map((target) => {
    const service = servicesByName.get(target.replace(/:\d+$/, ''))
    if (service === undefined) return null
    const isStarting = service.Health.Level === 'changing' && service.RunningTasks === 0
    return isStarting ? labelOf(service.Health) : idleStateOf(service)
  })
  return states.includes(null) ? null : (states[0] ?? null)
}

/** Whether anyone who reaches the edge gets through a route to its targets. */
export const isUnguarded = ({ Guards, Targets = [], IsRedirect, State }: ApiRouter): boolean =>
  State === 'active' && Guards?.length === 0 && Targets.length > 0 && !IsRedirect

/** Whether a route is amber or red, or has a problem in its labels. */
export const needsAttention = ({ health, router }: RouteRow): boolean =>
  isProblem(health) || router.Problems.length > 0

/** Whether each word of a search occurs in the route's name, rule, owner, middlewares, guards, targets or state. */
export function matchesSearch({ name, router, health }: RouteRow, search: string): boolean {
  const { Rule, ServiceName, EntryPoints, Middlewares, Guards, Targets } = router
  const text = [name, Rule, ServiceName, EntryPoints, Middlewares, Guards, Targets, health.text]
    .join(' ')
    .toLowerCase()
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((word) => text.includes(word))
}

/** Captures the scheme, the host in any script, the port, and the path with the query. */
const urlPattern =
  /^(?:((?:http|ws)s?):\/\/)?([\p{L}\p{M}\p{N}_.-]+|\[[\da-f:]+\])(:\d+)?([/?].*)?$/iu

/**
 * Returns the URL that a search asks about, or null if it is plain text. Without a scheme it means HTTPS.
 * Without a port it means the usual entry point of its scheme, unless the scheme's own port is an entry point.
 */
export function urlOfSearch(search: string, edge: EdgeSummary | undefined): string | null {
  // Neither the credentials nor the fragment take part in routing.
  const [address = ''] = withoutCredentials(search.trim()).split('#')
  const [, givenScheme, host = '', givenPort, path = '/'] = urlPattern.exec(address) ?? []
  if (givenScheme === undefined && !host.includes('.') && host !== 'localhost') return null

  // A WebSocket begins as a request of HTTP.
  const scheme = givenScheme?.toLowerCase().replace('ws', 'http') ?? 'https'
  const [usualName, usualPort] = scheme === 'https' ? ['websecure', 443] : ['web', 80]
  const entryPoints = edge?.EntryPoints ?? []
  const usual = entryPoints.find(({ Name }) => Name === usualName)
  const isMoved = usual !== undefined && entryPoints.every(({ Port }) => Port !== usualPort)
  return `${scheme}://${host}${givenPort ?? (isMoved ? `:${usual.Port}` : '')}${path}`
}
