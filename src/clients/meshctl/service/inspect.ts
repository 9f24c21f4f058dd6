// `service inspect`.
import type { ApiService } from '#model/responses/objects.ts'
import { printObjects } from '../output/listing.ts'
import { inspectEach, type Session } from '../session/session.ts'
import { findService } from './find-service.ts'

/** `service inspect`: prints the services that exist, even if others are not found. */
export async function inspectServices(
  session: Session,
  names: readonly string[],
  flags: { readonly pretty?: boolean; readonly format?: string },
): Promise<void> {
  const find = (name: string) => findService(session, name, flags.pretty === true)
  await inspectEach(names, session, find, async (services) => {
    if (flags.pretty === true) await printPretty(session, services)
    else {
      printObjects(session.io, services, { ...flags, optional: ['UpdateStatus', 'PreviousSpec'] })
    }
  })
}

async function printPretty(session: Session, services: readonly ApiService[]): Promise<void> {
  const { prettyService } = await import('../output/service-pretty.ts')
  const { unboundPortLines } = await import('../output/service-urls.ts')
  const { trafficOf } = await import('./tasks.ts')

  const nodes = services.length === 0 ? [] : await session.client.call('GET /nodes')
  const hasNetworks = services.some(({ Spec }) => Spec.TaskTemplate.Networks?.length)
  const networks = hasNetworks
    ? await session.client.call('GET /networks', { query: { filters: { scope: ['swarm'] } } })
    : []
  for (const service of services) {
    const explanation = await session.client.call('GET /services/{}/explanation', service.ID)
    const closed = unboundPortLines(service, nodes)
    const traffic = await trafficOf(session, service)
    session.io.out(prettyService(service, { explanation, closed, networks, traffic }))
  }
}
