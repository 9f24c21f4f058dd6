// Asks the Traefik behind the edge whether it has read the routes of a service that has returned.
import type { SiteAnswer } from '#model/diagnosis/site-answer.ts'
import type { Site } from '../migration/sites.ts'
import type { Vantage } from '../migration/vantage.ts'
import { isSiteOf, type MoveRoute } from './routes.ts'
import type { TraefikPlan } from './traefik-plan.ts'

/** What a probe of Traefik works with. */
export interface TraefikProbeDeps {
  readonly vantage: Vantage
  readonly routes: readonly MoveRoute[]
  /** What the sites answered before the move. */
  readonly answersBefore: ReadonlyMap<Site, SiteAnswer>
}

/**
 * Whether a Traefik says that it has no route for a site of a service. A Traefik that is out of
 * reach says nothing, so `false` does not prove that it has the routes.
 */
export async function lacksRoute(
  { servers, ports }: TraefikPlan,
  serviceName: string,
  { vantage, routes, answersBefore }: TraefikProbeDeps,
): Promise<boolean> {
  const ownRoutes = routes.filter(({ services }) => services.includes(serviceName))
  const sites = [...answersBefore].flatMap(([site, before]) => {
    const isOfService = ownRoutes.some((route) => isSiteOf(site, route))
    const connectPort = ports.find(({ from }) => from === site.port)?.to.PublishedPort
    return isOfService && before.kind === 'response' && connectPort ? { ...site, connectPort } : []
  })

  const lacksRouteAt = async (address: string): Promise<boolean> => {
    for (const site of sites) {
      // Only nodes may reach Traefik's ports behind the edge.
      const { kind } = await vantage.askFromNode({ ...site, address })
      if (kind !== 'response') return kind === 'no-route'
    }
    return false
  }
  const results = await Promise.all(servers.map(({ Status }) => lacksRouteAt(Status.Addr)))
  return results.includes(true)
}
