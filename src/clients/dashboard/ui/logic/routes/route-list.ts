// The state of each route, and the search of the list.
import type { ApiRouter, EdgeSummary } from '#model/responses/extensions.ts'
import type { RouteStats } from '#model/stats/stats-api.ts'
import { healthOfOutliers, healthOfServing, isProblem, type HealthLabel } from '../health.ts'
import { slowMs } from '../latency.ts'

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
 * @param isAsleep - Its service has no tasks until a request wakes it.
 */
export function healthOfRoute(
  router: ApiRouter,
  traffic?: RouteStats,
  isAsleep = false,
): HealthLabel {
  const { State, ShadowedBy, Targets = [], Tasks, IsRedirect } = router
  if (State === 'inactive') return { tone: 'warn', text: 'Inactive' }
  if (State === 'off') return { tone: 'warn', text: 'Off' }
  if (State === 'closed') return { tone: 'bad', text: 'Closed' }
  if (ShadowedBy?.IsPartial === false) return { tone: 'warn', text: 'Shadowed' }
  if (Tasks === 0 && Targets.length > 0 && !IsRedirect) {
    return isAsleep ? { tone: 'idle', text: 'Asleep' } : { tone: 'bad', text: 'No ready task' }
  }

  const complaint = healthOfServing(traffic?.Serving) ?? healthOfOutliers(traffic?.Outliers)
  if (complaint !== null) return complaint
  if (ShadowedBy) return { tone: 'warn', text: 'Partly shadowed' }
  if ((traffic?.P95Ms ?? 0) >= slowMs) return { tone: 'warn', text: 'Slow' }
  return { tone: traffic?.Serving ? 'good' : 'idle', text: 'Active' }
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

/**
 * Returns the URL that a search asks about, or null if it is plain text. Without a scheme it means HTTPS.
 * Without a port it means the usual entry point of its scheme, unless the scheme's own port is an entry point.
 */
export function urlOfSearch(search: string, edge: EdgeSummary | undefined): string | null {
  const match = /^(?:(https?):\/\/)?([\w.-]*\w|\[[\da-f:]+\])(:\d+)?([/?]\S*)?$/i.exec(
    search.trim(),
  )
  const [, givenScheme, host = '', givenPort, path = '/'] = match ?? []
  if (givenScheme === undefined && !host.includes('.') && host !== 'localhost') return null

  const scheme = givenScheme?.toLowerCase() ?? 'https'
  const [usualName, usualPort] = scheme === 'https' ? ['websecure', 443] : ['web', 80]
  const entryPoints = edge?.EntryPoints ?? []
  const usual = entryPoints.find(({ Name }) => Name === usualName)
  const isMoved = usual !== undefined && entryPoints.every(({ Port }) => Port !== usualPort)
  return `${scheme}://${host}${givenPort ?? (isMoved ? `:${usual.Port}` : '')}${path}`
}
