// Gives the services with Traefik's labels the update settings of a site, if the edge serves those labels.
import { isTraefikLabel } from '#model/edge/read/traefik/labels.ts'
import type { Stack } from '../../compose/stack/stack.ts'
import { isTraefikSite, withSiteDefaults } from '../../compose/stack/update-config.ts'
import type { Session } from '../session/session.ts'

/** While the edge is off, the labels belong to another proxy, and the services keep Swarm's defaults. */
export async function withTraefikSiteDefaults({ client }: Session, stack: Stack): Promise<Stack> {
  const labels = stack.services.flatMap(({ spec }) => Object.keys(spec.Labels ?? {}))
  if (stack.isSwarmCompatible || !labels.some(isTraefikLabel)) return stack

  const edge = await client.call('GET /mesh/edge', { query: { brief: true } })
  const services = stack.services.map((service) => {
    const { spec, written } = service
    return isTraefikSite(spec, edge)
      ? { ...service, spec: withSiteDefaults(spec, written) }
      : service
  })
  return { ...stack, services }
}
