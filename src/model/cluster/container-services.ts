// Reads the record of a stand-alone container as the edge reads a service.
import type { NodeId } from '#mesh/base/ids.ts'
import { besideGuards, declareSites } from '../labels/route-declarations.ts'
import { readLabel } from '../labels/service-labels.ts'
import type { ContainerObstacle, EdgeContainerRecord } from '../edge/container-record.ts'
import {
  fileOwner,
  noDeclarations,
  type Declarations,
  type EdgeService,
} from '../edge/declarations.ts'
import { routeLabel } from '../edge/read/mesh-route.ts'
import { sanitizePathLabel, separatorsLabel, shareLabel } from '../edge/ownership.ts'
import { hostMatchersOf } from '../edge/tls-requirement.ts'
import { readTraefikLabels } from '../edge/read/traefik/labels.ts'

const obstacleTexts: Readonly<Record<ContainerObstacle, string>> = {
  'no-network':
    'it is on no bridge network with an IPv4 address, so its node cannot reach it; connect it to one',
  'several-networks':
    'it is on several networks, so the edge does not know which to use; name one in traefik.docker.network',
  'too-large': 'its labels exceed 15 KB, so it has no routes; move some to the dynamic file',
}

/**
 * Returns the id that a stand-alone container has in place of a service's or a task's id. It ends
 * with the node's id, so no node can choose the id of another node's container.
 */
export const containerIdOf = (node: string, shortId: string): string => `${shortId}.${node}`

/** The part of a record that routes depend on. A change of health or address compiles nothing anew. */
export type ContainerInput = Omit<
  EdgeContainerRecord,
  'isReady' | 'isUnhealthy' | 'address' | 'holder'
> & {
  readonly shortId: string
  readonly node: NodeId
  readonly nodeName: string
  readonly isOnHostNetwork: boolean
}

/** Describes a stand-alone container as a service of the edge, with the routes of its labels. */
export function containerServiceOf(input: ContainerInput): EdgeService {
  const { shortId, node, nodeName, name, compose, ports, obstacle, labels = {} } = input
  const defaultName = compose === undefined ? name : `${compose.service}_${compose.project}`
  const service = input.isOneOff ? undefined : compose?.service
  const aliases = [...(service === undefined ? [] : [service]), ...(input.aliases ?? [])]

  const routes = readLabel(labels, routeLabel)
  const hasTraefikLabels = Object.keys(labels).some((key) =>
    /^traefik\.(?:http|tcp|udp)\./i.test(key),
  )
  const traefik = besideGuards(
    labels,
    readTraefikLabels({ name: defaultName, labels, ports, containerNames: [name, ...aliases] }),
  )
  const mesh = declareSites(`${defaultName}@docker`, labels)

  const isMalformed = routes === null && labels[routeLabel] !== undefined
  const problems = [
    ...mesh.problems,
    ...(obstacle === undefined ? [] : [obstacleTexts[obstacle]]),
    ...(isMalformed ? [`${routeLabel} must be HOST[/PREFIX]:PORT`] : []),
  ]

  const wantsTraefik = hasTraefikLabels || labels[routeLabel] === undefined
  return {
    ...fileOwner,
    id: containerIdOf(node, shortId),
    name: `${name} on ${nodeName}`,
    aliases,
    container: {
      node,
      shortId,
      name,
      defaultName,
      project: compose?.project,
      ...(service && { service }),
      networks: input.access.networks,
      ...(input.reach && { reach: input.reach }),
    },
    isOnHostNetwork: input.isOnHostNetwork,
    isEnabled: input.labels !== undefined && (traefik.isEnabled ?? wantsTraefik),
    hasTraefikLabels,
    sharedWith: readLabel(labels, shareLabel) ?? [],
    allowsSeparators: readLabel(labels, separatorsLabel) === 'allow',
    keepsPath: readLabel(labels, sanitizePathLabel) === false,
    mesh: { ...mesh, problems },
    traefik: withProvider(traefik.declarations, name),
  }
}

/**
 * The most routers, and the most rules without a host name, for the containers of one node.
 * Bounded, because a node's routes are compared with each other, and rules without a name are tried
 * on every request.
 */
const maxRouters = 1024
const maxWideHosts = 64

/**
 * Enforces a node's limits on routes: the last containers, which exceed the limits, lose their
 * routes.
 */
export function withinLimits(containers: readonly EdgeService[]): EdgeService[] {
  let routerCount = 0
  let wideCount = 0
  return containers.map((one) => {
    const routers = [...one.mesh.routers, ...(one.isEnabled ? one.traefik.routers : [])]
    const hosts = routers.flatMap(({ matcher }) => (matcher ? hostMatchersOf(matcher) : []))
    routerCount += routers.length
    wideCount += hosts.filter((host) => host.kind !== 'host' || host.name === '*').length
    if (routers.length === 0 || (routerCount <= maxRouters && wideCount <= maxWideHosts)) return one
    const problem = `it has no routes: the containers of a node may have ${maxRouters} routers, and ${maxWideHosts} rules without a host name`
    return { ...one, isEnabled: false, mesh: { ...noDeclarations, problems: [problem] } }
  })
}

const qualify = <Named extends { readonly name: string }>(named: Named): Named => ({
  ...named,
  name: `${named.name}@docker`,
})

/**
 * Appends `@docker` to the names of a container's routers and backends, as Traefik does. They then
 * cannot collide with the names that a service declares.
 */
function withProvider(declarations: Declarations, ContainerName: string): Declarations {
  const { routers, backends, ruleFields } = declarations
  const named = { routers: routers.map(qualify), backends: backends.map(qualify) }
  return { ...declarations, ...named, ruleFields: ruleFields && { ...ruleFields, ContainerName } }
}
