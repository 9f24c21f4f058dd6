// `GET /mesh/access`: who can reach what.
import { setImmediate } from 'node:timers/promises'
import { accessStateOf } from '#model/access/access-state.ts'
import { findBypasses, isOpenOnPurpose, bypassWarnings } from '#model/access/bypasses.ts'
import { listWays } from '#model/access/list-ways.ts'
import { findSharedNetworks } from '#model/access/neighbours.ts'
import { describeClients, restrictedPartsOf, withoutRepeats } from '#model/access/way.ts'
import type { AccessDestination, AccessWay } from '#model/access/way.ts'
import type { ApiWay } from '#model/responses/access.ts'
import { servicesNamed } from '#model/service.ts'
import { mapInSlices } from '#platform/runtime/slices.ts'
import type { ApiHandler } from '../server/api-context.ts'
import { notFound } from '../server/api-error.ts'
import { sendJson } from '../server/request-context.ts'

/**
 * `GET /mesh/access`: every way, or with `name` the ways to one service, container, stack or
 * Compose project.
 *
 * @throws ApiError 404 if nothing has that name.
 */
export const listAccess: ApiHandler<'GET /mesh/access'> = async (context, request) => {
  context.requireManager()
  const view = await context.requestedView(request)
  const state = accessStateOf(view)
  const wanted = request.query.get('name') ?? ''
  const isWanted = ({ name, stack }: AccessDestination): boolean =>
    ['', name, stack].includes(wanted) || name.startsWith(`${wanted} on `)

  const all = listWays(state)
  const ways = all.filter(({ destination }) => isWanted(destination))
  const isService = servicesNamed(view.catalog, wanted).length > 0
  if (wanted !== '' && ways.length === 0 && !isService) {
    throw notFound('service, stack or routed container', wanted)
  }

  // Each step visits all services, so other work runs between the steps.
  await setImmediate()
  const bypasses = findBypasses(all, state.edge).filter(({ destination }) => isWanted(destination))
  await setImmediate()
  const distinct = withoutRepeats(ways, (way) => way)
  const Ways = await mapInSlices(distinct, renderWay)
  const shared = findSharedNetworks(ways).map(({ what, hint }) => `${what}; ${hint}`)
  sendJson(request, 200, { Ways, Warnings: [...bypassWarnings(bypasses), ...shared] })
}

const renderWay = (way: AccessWay): ApiWay => ({
  Target: way.destination.name,
  TargetKind: way.destination.kind,
  Stack: way.destination.stack,
  Port: way.port,
  Kind: way.kind,
  Name: way.name,
  ...(way.route && {
    Router: { Name: way.route.linked.name, Protocol: way.route.linked.router.protocol },
  }),
  Address: way.address,
  Except: restrictedPartsOf(way),
  ClientKind: way.clients.kind,
  Clients: describeClients(way),
  Guards: way.guards.map(({ text }) => text),
  IsOpenOnPurpose: isOpenOnPurpose(way),
})
