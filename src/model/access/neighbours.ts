// What the neighbours of a service on a network may call, and which guards of the edge they get past.
import { callPolicyOf } from '../calls/call-policy.ts'
import { listOf } from '../formats/words.ts'
import type { NetworkIsolation } from '../docker.ts'
import { ignoreBypassLabel } from '../labels/service-labels.ts'
import { stackOfService, type ServiceView } from '../service.ts'
import { isOpenOnPurpose } from './bypasses.ts'
import type { AccessWay, AllowedCaller } from './way.ts'

/** Returns the callers that a service accepts on an overlay network, or undefined if it accepts all. */
export type CallerLookup = (
  name: string,
  isolation?: NetworkIsolation,
) => AllowedCaller[] | undefined

/** Builds the `CallerLookup` for services that may only be planned. A service's own tasks are left out. */
export function callerLookupOf(services: readonly ServiceView[]): CallerLookup {
  const byName = new Map(services.map((it) => [it.name, it]))
  const byId = new Map(services.map((it) => [it.id, it]))
  return (name, isolation) => {
    const service = byName.get(name)
    const guard = service && callPolicyOf((other) => byName.get(other), service, isolation)
    return guard?.flatMap(({ serviceId = '', ...grant }) => {
      const caller = byId.get(serviceId)
      if (caller === service) return []
      return caller ? { ...grant, service: caller.name, stack: stackOfService(caller) } : grant
    })
  }
}

/** Reports each network on which other stacks or projects can call a destination past the guard of its route. */
export function findSharedNetworks(ways: readonly AccessWay[]): { what: string; hint: string }[] {
  const guarded = Map.groupBy(
    ways.filter(({ guards }) => guards.length > 0),
    ({ destination }) => destination,
  )
  const shared = ways.filter(
    (way) => isOpenToOthers(way, guarded.get(way.destination)) && !isOpenOnPurpose(way),
  )

  return [...Map.groupBy(shared, ({ name }) => name)].map(([name, own]) => {
    // The names of a container's networks are data.
    const network = /^\w[\w.-]{0,127}$/.test(name) ? name : 'NETWORK'
    return {
      what: `other applications on network ${network} can call ${listOf(own.map(({ destination }) => destination.name))} directly, and bypass the edge's guards`,
      hint: `the edge needs no shared network, so ${remedyFor(network, own)}; if this is intended, add ${network} to the label ${ignoreBypassLabel}`,
    }
  })
}

function remedyFor(network: string, ways: readonly AccessWay[]): string {
  if (ways.some(({ clients }) => clients.kind === 'network' && clients.allowed)) {
    return 'replace *:PORT in mesh.callers or --allow with the names of the callers'
  }
  const canIsolate = ways.every(
    ({ destination, clients }) =>
      destination.kind === 'service' && clients.kind === 'network' && clients.canIsolate,
  )
  return canIsolate
    ? `run \`meshctl network isolate ${network}\``
    : 'give each application its own network, and after an import name that in `meshctl edge update --reach-add`'
}

/** Whether a way is a network on which other stacks or projects reach the port of a `guarded` way without being named. */
function isOpenToOthers(
  { clients, destination }: AccessWay,
  guarded?: readonly AccessWay[],
): boolean {
  if (guarded === undefined || clients.kind !== 'network') return false
  const opensGuardedPort = ({ service, stack, port }: AllowedCaller): boolean =>
    service === undefined &&
    stack === undefined &&
    guarded.some((way) => way.port.startsWith(`${port}/`))
  return (
    (clients.allowed?.some(opensGuardedPort) ?? true) &&
    clients.members.some(({ stack }) => stack !== destination.stack)
  )
}
