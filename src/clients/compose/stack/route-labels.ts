// Traefik reads a Compose project's labels from its containers, and the edge reads a stack's from its
// services. This file gives a service the labels and the port that Traefik's Docker provider would use.
import { declaresRoutes } from '#model/cluster/edge.ts'
import { namespaceLabel, type ServiceSpec } from '#model/docker.ts'
import type { Declarations } from '#model/edge/declarations.ts'
import { isTraefikLabel, readTraefikLabels } from '#model/edge/read/traefik/labels.ts'
import type { ComposeService } from '../schema/compose-file.ts'
import { positionOf } from '../schema/shape.ts'
import type { Diagnostics } from '../syntax/diagnostics.ts'

/** Returns the `traefik.*` entries of `labels` that `deploy.labels` lacks. Traefik ignores their case. */
export function routeLabelsOf(
  service: ComposeService,
  isSwarmCompatible: boolean,
  diagnostics: Diagnostics,
): Record<string, string> {
  const at = positionOf(service, 'labels')
  const ofDeploy = new Map(
    Object.entries(service.deploy?.labels ?? {}).map(([key, value]) => [key.toLowerCase(), value]),
  )
  const entries = Object.entries(service.labels ?? {}).filter(([label, value]) => {
    if (!isTraefikLabel(label)) return false
    const other = ofDeploy.get(label.toLowerCase())
    if (other !== undefined && other !== value) {
      diagnostics.warn(at, `${label} has another value under deploy.labels, which counts`)
    }
    return other === undefined
  })

  if (entries.length === 0) return {}
  if (isSwarmCompatible) {
    diagnostics.warn(at, 'as with docker stack, traefik.* has an effect only under deploy.labels')
    return {}
  }

  const own = Object.fromEntries(entries)
  const labels = { ...own, ...service.deploy?.labels }
  if (declaresRoutes(labels) && read('a', labels).routers.some((it) => it.hasDefaultRule)) {
    diagnostics.warn(
      at,
      'a router without a rule gets another host than under Compose: the default rule reads the name STACK-SERVICE, and only deploy.labels; give it a rule',
    )
  }
  return own
}

/** Reads labels, with the port 0 for each Traefik service that names none. */
function read(name: string, labels: Readonly<Record<string, string>>): Declarations {
  const ports = ['tcp', 'udp'].map((protocol) => ({ protocol, targetPort: 0 }))
  return readTraefikLabels({ name, labels, ports }).declarations
}

/** A `server.port` label that a service lacks. */
export interface MissingPort {
  readonly label: string
  readonly transport: 'tcp' | 'udp'
  /** Whether a router in the service's labels needs the port. */
  readonly isRouted: boolean
}

/**
 * Lists the Traefik services without a port. A Traefik service that no label declares is named
 * `SERVICE-PROJECT`, as under Compose. Labels that are all under `deploy` keep the edge's own
 * default, the only published port.
 */
export function missingPortsOf(written: ComposeService, spec: ServiceSpec): MissingPort[] {
  const { Name, Labels: labels = {} } = spec
  if (!declaresRoutes(labels)) return []

  const stack = labels[namespaceLabel] ?? ''
  const { routers, backends } = read(`${Name.slice(stack.length + 1)}-${stack}`, labels)
  const hasRouters = Object.keys(labels).some((label) => /^traefik\.\w+\.routers\./i.test(label))
  const missing = backends
    .filter(({ port }) => port === 0)
    .map((backend): MissingPort => ({
      label: `traefik.${backend.protocol}.services.${backend.name}.loadbalancer.server.port`,
      transport: backend.protocol === 'udp' ? 'udp' : 'tcp',
      isRouted:
        hasRouters &&
        routers.some(
          (it) => it.protocol === backend.protocol && it.backend.split('@')[0] === backend.name,
        ),
    }))

  if (Object.keys(written.labels ?? {}).some(isTraefikLabel)) return missing
  return written.ports?.length ? [] : missing.filter(({ isRouted }) => isRouted)
}

/**
 * Returns the lowest container port of `transport` that the image or the file exposes or publishes.
 * Traefik 3.7 takes a port of either transport, which cannot work.
 *
 * @param exposed - The ports that the image exposes, such as `80/tcp`.
 */
export function lowestPortOf(
  { expose = [], ports = [] }: ComposeService,
  exposed: readonly string[],
  transport: MissingPort['transport'],
): number | undefined {
  const published = ports.map(({ target, protocol }) => `${target}/${protocol || 'tcp'}`)
  const numbers = [...exposed, ...expose, ...published]
    .filter((port) => (port.split('/')[1] ?? 'tcp').toLowerCase() === transport)
    .map((port) => Number.parseInt(port, 10))
  return numbers.filter((port) => port > 0 && port < 65_536).sort((a, b) => a - b)[0]
}
