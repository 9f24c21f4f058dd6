// Finds the services that cannot be on different sides. It is pure.
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import { declaresRoutes } from '#model/cluster/edge.ts'
import { noDeclarations, type Declarations } from '#model/edge/declarations.ts'
import { splitReference } from '#model/edge/read/reference.ts'
import { entryPointsFor, withDefaults } from '#model/edge/read/router-defaults.ts'
import { isBuiltInEntryPoint, type EdgeSettings } from '#model/edge/settings.ts'
import { hostMatchersOf } from '#model/edge/tls-requirement.ts'
import { dynamicFileOf } from '#model/edge/read/traefik/dynamic-file.ts'
import { readTraefikLabels } from '#model/edge/read/traefik/labels.ts'
import { attachmentsOf, networksOf } from './swarm.ts'
import { localDataOf } from './volumes.ts'

/** The name by which the command selects a service: that of its stack, or its own. */
export const stackOf = ({ Name, Labels }: ServiceSpec): string => Labels?.[namespaceLabel] ?? Name

function declarationsOf(
  { Name: name, Labels: labels = {} }: ServiceSpec,
  edge: EdgeSettings,
): Declarations {
  if (!declaresRoutes(labels)) return noDeclarations
  const ports = [{ protocol: 'tcp', targetPort: 80 }]
  const { declarations } = readTraefikLabels({ name, labels, ports })
  const routers = declarations.routers.flatMap((it) =>
    withDefaults(it, edge, declarations.ruleFields),
  )
  return { ...declarations, routers }
}

/** Lists the routers of the dynamic file that lead to a service, by its name or by a backend in its labels. */
function fileRoutersOf(spec: ServiceSpec, edge: EdgeSettings): Declarations['routers'] {
  const { routers, backends } = dynamicFileOf(edge)
  const names = referencesTo(spec, edge).map((it) => it.toLowerCase())
  const named = backends.filter((it) =>
    it.servers?.some((to) => names.includes(serviceAt(to.host))),
  )
  const own = describeAll('backend', [...named, ...declarationsOf(spec, edge).backends])
  return routers
    .filter(({ backend }) => describeAll('backend', [backend]).some((it) => own.includes(it)))
    .flatMap((router) => withDefaults(router, edge))
}

/** Stands for the traffic of a router that the edge cannot tell from Traefik's by a host name. */
export const anyHost = '*'

/** Lists the hosts of a service's routers, possibly with `anyHost`. */
export function routedHostsOf(spec: ServiceSpec, edge: EdgeSettings): string[] {
  const routers = [...declarationsOf(spec, edge).routers, ...fileRoutersOf(spec, edge)]
  const hosts = routers.flatMap((router) => {
    const named = router.entryPoints.length > 0 ? entryPointsFor(router, edge) : []
    const matchers = router.matcher === null ? [] : hostMatchersOf(router.matcher)
    return [
      ...matchers.map((it) => (it.kind === 'host' && !it.name.includes('*') ? it.name : anyHost)),
      ...(named.every(isBuiltInEntryPoint) ? [] : [anyHost]),
    ]
  })
  return [...new Set(hosts)]
}

/** Names Traefik's objects, or the references to them, in one form. */
const describeAll = (kind: string, objects: readonly (string | { name: string })[]): string[] =>
  objects
    .map((it) => splitReference(typeof it === 'string' ? it : it.name))
    .map((it) => `${kind} ${it.name}@${it.provider}`)

const serviceAt = (host: string): string => `service ${host.replace(/^tasks\./, '')}`

/** Lists what a configuration refers to: the hosts of its URLs, and the middlewares in the Swarm's labels. */
export function referencesIn(configuration: unknown): string[] {
  const text = JSON.stringify(configuration)
  const hosts = text.match(/(?<=:\/\/)[\w.-]+/g) ?? []
  return [
    ...hosts.map(serviceAt),
    ...describeAll('middleware', text.match(/[\w-]+@(?:swarm|docker)\b/g) ?? []),
  ]
}

/** Lists the references that lead to a service. */
export const referencesTo = (spec: ServiceSpec, edge: EdgeSettings): string[] => [
  ...attachmentsOf(spec)
    .flatMap(({ Aliases = [] }) => Aliases)
    .concat(spec.Name)
    .map((name) => `service ${name}`),
  ...describeAll('middleware', declarationsOf(spec, edge).middlewares),
]

/** What a service provides, and what it only refers to, as phrases such as `network back`. */
function resourcesOf(spec: ServiceSpec, networks: ReadonlyMap<string, string>, edge: EdgeSettings) {
  const { routers, middlewares, backends } = declarationsOf(spec, edge)
  const shared = [
    ...networksOf(spec).flatMap((id) => (networks.has(id) ? `network ${networks.get(id)}` : [])),
    ...localDataOf(spec).flatMap((it) => (it.class === 'bind' ? [] : `volume ${it.source}`)),
    ...routedHostsOf(spec, edge).flatMap((host) => (host === anyHost ? [] : `host ${host}`)),
  ]
  const defined = [...referencesTo(spec, edge), ...describeAll("Traefik's service", backends)]
  const chained = middlewares.flatMap(({ definition: it }) =>
    it.kind === 'chain' ? it.references : [],
  )
  const routed = [...routers, ...fileRoutersOf(spec, edge)].flatMap((it) => it.middlewares)
  const used = [
    ...referencesIn(middlewares),
    ...describeAll('middleware', [...routed, ...chained]),
    ...describeAll(
      "Traefik's service",
      routers.map(({ backend }) => backend),
    ),
  ].filter((it) => !defined.includes(it))
  return { stack: stackOf(spec), provides: [...shared, ...defined], needs: [...shared, ...used] }
}

/**
 * Returns the other stacks that must move with `stacks`, directly or through each other, each with its reason.
 *
 * @param specs - The services of the side that `stacks` leave.
 * @param networks - The names of the networks that link services, by id.
 */
export function findLinkedStacks(
  stacks: ReadonlySet<string>,
  specs: readonly ServiceSpec[],
  networks: ReadonlyMap<string, string>,
  edge: EdgeSettings,
): Map<string, string> {
  const all = specs.map((spec) => resourcesOf(spec, networks, edge))
  const linked = new Map<string, string>()
  const reached = all.filter(({ stack }) => stacks.has(stack))
  for (const one of reached) {
    for (const { stack, needs, provides } of all) {
      if (stacks.has(stack) || linked.has(stack)) continue
      const link =
        needs.find((it) => one.provides.includes(it)) ??
        provides.find((it) => one.needs.includes(it))
      if (link === undefined) continue
      linked.set(stack, `it shares ${link} with ${one.stack}`)
      reached.push(...all.filter((it) => it.stack === stack))
    }
  }
  return linked
}
