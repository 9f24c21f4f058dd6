// The graph of the map: hosts and ports, what they lead to, and who calls whom. It holds no rates.
import type { PortSummary, ServiceSummary } from '#model/cluster/watch.ts'
import type { ApiWay } from '#model/responses/access.ts'
import type { ApiServiceCall, CallReport } from '#model/responses/calls.ts'
import type { ApiRouter } from '#model/responses/extensions.ts'
import { idleStateOf, type HealthLabel } from '../health.ts'
import { routeLink } from '../links.ts'

/** A service, a stand-alone container, or a server outside the cluster. */
export interface WorkloadVertex {
  readonly kind: 'workload'
  readonly id: string
  readonly type: ApiWay['TargetKind']
  readonly name: string
  /** The name within its stack. */
  readonly title: string
  /** Its stack or Compose project, or an empty string. */
  readonly stack: string
  readonly service?: ServiceSummary
}

/** A route or a port, with all its addresses. */
export interface EntryVertex {
  readonly kind: 'entry'
  readonly id: string
  readonly title: string
  readonly ways: readonly ApiWay[]
  readonly router: ApiWay['Router']
  /** For a port of a service. */
  readonly port: PortSummary | undefined
  /** Whether clients outside the nodes can connect. */
  readonly isPublic: boolean
  /** Whether each of its ways has a guard. */
  readonly isGuarded: boolean
  /** The ids of the services that it asks for a login. */
  readonly logins: readonly string[]
  /** For a port: the state of its service, if that has no tasks on purpose. */
  readonly idleState?: HealthLabel | null
}

/** An arrow between two vertices, with the calls that it stands for. */
export interface MapArrow {
  readonly from: string
  readonly to: string
  readonly calls: readonly ApiServiceCall[]
  /** It leads from a route to its login server. */
  readonly isLogin?: true
}

export interface MapGraph {
  /** By id, in the order of stacks and names. */
  readonly workloads: ReadonlyMap<string, WorkloadVertex>
  /** The routes and ports that lead to each workload, by its id. */
  readonly entries: ReadonlyMap<string, readonly EntryVertex[]>
  /** The calls between workloads, in a fixed order. */
  readonly calls: readonly MapArrow[]
}

/** A refusal is shown for as long as the doctor reports it. */
const refusalShownMs = 3_600_000

const idOf = (type: WorkloadVertex['type'], name: string): string => `${type}/${name}`
const callerIdOf = ({ From, FromServiceID }: ApiServiceCall): string =>
  idOf(FromServiceID === null ? 'container' : 'service', From)

/** Returns the id of a route's vertex. */
export const routeIdOf = ({ Protocol, Name }: Pick<ApiRouter, 'Protocol' | 'Name'>): string =>
  `route/${Protocol}/${Name}`

/** Returns the id of an arrow. */
export const arrowIdOf = ({ from, to }: MapArrow): string => `${from}\n${to}`

/** Whether an arrow stands for a refused call. */
export const hasRefusal = ({ calls }: MapArrow): boolean => calls.some((it) => it.WasRefused)

/** Builds the graph. The order of its input has no effect on the order of the result. */
export function buildGraph(
  services: readonly ServiceSummary[],
  ways: readonly ApiWay[],
  report: CallReport | undefined,
  routers: readonly ApiRouter[],
): MapGraph {
  const calls = report === undefined ? [] : currentCalls(report)
  const routersById = new Map(
    routers.filter((it) => !it.IsDuplicate).map((it) => [routeIdOf(it), it]),
  )
  const usable = ways.filter(
    ({ ClientKind }) => ClientKind !== 'nobody' && ClientKind !== 'network',
  )

  const all = [
    ...services.map((service) => ({
      ...workloadOf('service', service.Name, service.Stack),
      title: nameInStack(service),
      service,
    })),
    ...usable
      .filter(({ TargetKind }) => TargetKind !== 'service')
      .map((way) => workloadOf(way.TargetKind, way.Target, way.Stack)),
    ...calls
      .filter(({ FromServiceID }) => FromServiceID === null)
      .map(({ From }) => workloadOf('container', From)),
  ]
  const workloads = new Map(all.sort(byStackThenId).map((it) => [it.id, it]))

  const waysByTarget = Map.groupBy(usable, (way) => idOf(way.TargetKind, way.Target))
  const entries = new Map(
    all.map((it) => [it.id, entriesOf(it, waysByTarget.get(it.id) ?? [], routersById)]),
  )
  // A shadowed or closed route has no way, but its owner will look for it. A container is named with its node.
  const idsByName = new Map(all.map(({ id, name }) => [name.split(' ')[0], id]))
  for (const [id, router] of routersById) {
    if (router.ShadowedBy?.IsPartial !== false && router.State !== 'closed') continue
    const names = router.Targets?.map((target) => target.replace(/:\d+$/, '')) ?? []
    for (const name of names.length > 0 ? names : [router.ServiceName]) {
      const own = entries.get(idsByName.get(name) ?? '')
      if (own?.every((entry) => entry.id !== id)) own.push(unservedEntryOf(router))
    }
  }

  const arrows = calls
    .map((call) => ({ from: callerIdOf(call), to: idOf('service', call.To), calls: [call] }))
    .filter(({ from, to }) => from !== to && workloads.has(from) && workloads.has(to))
  return { workloads, entries, calls: joinArrows(arrows) }
}

/** Joins the arrows that have the same ends, and sorts the result. */
export function joinArrows(arrows: readonly MapArrow[]): MapArrow[] {
  return [...Map.groupBy(arrows, arrowIdOf)]
    .sort(([a], [b]) => collator.compare(a, b))
    .map(([, same]) => same.reduce((sum, it) => ({ ...sum, calls: [...sum.calls, ...it.calls] })))
}

/** Returns the calls whose verdict the present rules would repeat, without old refusals. */
export function currentCalls({ At, Calls }: CallReport): ApiServiceCall[] {
  return Calls.filter(({ WasRefused, IsAllowed, LastAt }) =>
    WasRefused ? !IsAllowed && Date.parse(At) - Date.parse(LastAt) < refusalShownMs : IsAllowed,
  )
}

const workloadOf = (type: WorkloadVertex['type'], name: string, stack = ''): WorkloadVertex => ({
  kind: 'workload',
  id: idOf(type, name),
  type,
  name,
  title: name,
  stack,
})

/** Returns a service's name without the prefix of its stack. */
const nameInStack = ({ Name, Stack }: ServiceSummary): string =>
  Stack !== undefined && Name.startsWith(`${Stack}_`) ? Name.slice(Stack.length + 1) : Name

const collator = new Intl.Collator('en', { numeric: true })

const byStackThenId = (a: WorkloadVertex, b: WorkloadVertex): number =>
  Number(a.stack === '') - Number(b.stack === '') ||
  collator.compare(a.stack, b.stack) ||
  collator.compare(a.id, b.id)

function entriesOf(
  { id: target, service }: WorkloadVertex,
  all: readonly ApiWay[],
  routersById: ReadonlyMap<string, ApiRouter>,
): EntryVertex[] {
  const byId = Map.groupBy(all, ({ Router, Address }) =>
    Router ? routeIdOf(Router) : `port/${target}/${Address}`,
  )
  const entries = [...byId].map(([id, ways]): EntryVertex => {
    const [first] = ways as [ApiWay]
    const [address = '', ...others] = new Set(ways.map(shortAddressOf))
    return {
      kind: 'entry',
      id,
      title: others.length === 0 ? address : `${address} +${others.length}`,
      ways,
      router: first.Router,
      port: first.Kind === 'published-port' ? portOf(first, service?.Ports ?? []) : undefined,
      idleState: service && first.Router === undefined ? idleStateOf(service) : null,
      isPublic: ways.some(({ ClientKind }) => ClientKind !== 'node'),
      isGuarded: ways.every(({ Guards }) => Guards.length > 0),
      logins: routersById.get(id)?.LoginServices?.map((name) => idOf('service', name)) ?? [],
    }
  })
  return entries.sort((a, b) => collator.compare(a.id, b.id))
}

function unservedEntryOf(router: ApiRouter): EntryVertex {
  const { Name = '', Protocol = 'http' } = router
  return {
    kind: 'entry',
    id: routeIdOf(router),
    title: routeLink(router, undefined).text,
    ways: [],
    router: { Name, Protocol },
    port: undefined,
    isPublic: false,
    isGuarded: false,
    logins: [],
  }
}

/** Leaves out the scheme and the port of a site, so that HTTP and HTTPS read as one address. */
const shortAddressOf = ({ Address }: ApiWay): string =>
  Address.replace(/^https?:\/\/([^/:\s]+)(?::\d+)?/, '$1')

/** Finds the port of a way. The way has the published port as its name, unless the cluster chose that number. */
function portOf({ Name, Port }: ApiWay, ports: readonly PortSummary[]): PortSummary | undefined {
  const candidates = ports.filter((it) => `${it.TargetPort}/${it.Protocol}` === Port)
  return candidates.find((it) => String(it.PublishedPort) === Name) ?? candidates[0]
}
