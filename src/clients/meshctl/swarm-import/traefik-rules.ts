// What the operator must know before the edge takes the place of the Swarm's Traefik. It is pure.
import { X509Certificate } from 'node:crypto'
import { resolve } from 'node:path/posix'
import type { PortConfig, ServiceSpec } from '#model/docker.ts'
import { hasImportedTraefik, type EdgeSettings } from '#model/edge/settings.ts'
import { withoutKeys } from '#model/edge/read/traefik/dynamic-file.ts'
import { jsonEqual } from '#model/json-equal.ts'
import { describeSource, storedFormOf } from '../edge-import/import-plan.ts'
import { note, obstacle, risk, type Concern } from '../migration/plan.ts'
import { referencesIn, referencesTo } from './links.ts'
import type { BothSides } from './plan.ts'
import {
  limitsConnectionAge,
  needsEdit,
  type TraefikFacts,
  type TraefikPlan,
} from './traefik-plan.ts'
import { hostsIn } from './volumes.ts'

/**
 * The note about the outage while Traefik restarts. The engine binds a port while it starts a
 * container, and Traefik listens before it has read its routes.
 */
export const restartNote: Concern = note(
  'while Traefik restarts, its sites refuse connections and then answer 404, for a few seconds in all',
)

/** Returns a test for the services that Traefik's configuration names, such as a socket proxy or a login. */
export function neededBy(
  traefik: ServiceSpec,
  facts: TraefikFacts | null,
  edge: EdgeSettings,
): (spec: ServiceSpec) => boolean {
  const http = facts?.imported.settings.Dynamic?.['http'] as { middlewares?: object } | undefined
  const needed = referencesIn([traefik, facts?.entries, http?.middlewares, edge.EntryPointDefaults])
  return (spec) => referencesTo(spec, edge).some((it) => needed.includes(it))
}

/** Checks that the edge has Traefik's settings, files and ports. */
export function checkSettings(
  { spec: { Name }, imported, ports, phase, isBehindEdge }: TraefikPlan,
  edge: EdgeSettings,
): Concern[] {
  const command = `\`meshctl edge import ${Name}\``
  if (!hasImportedTraefik(edge)) {
    return [obstacle(`the edge must first get Traefik's settings: ${command}`)]
  }

  const unread = phase === 'moved' ? [] : imported.unreadFiles
  const concerns = unread.map((text) => risk('unread-file', Name, `${Name}: ${text}`))
  if (ports.length === 0 && !isBehindEdge) {
    concerns.push(
      obstacle(`${Name} must publish the edge's ports; repeat ${command} without --entrypoint-add`),
    )
  }
  return concerns
}

/** Finds differences from the edge's copy of Traefik's guards. A move can take weeks. */
export function checkGuards({ spec, imported }: TraefikPlan, edge: EdgeSettings): Concern[] {
  if (!hasImportedTraefik(edge)) return []
  const own = storedFormOf(imported.settings)
  const pairs = {
    'dynamic files': own.Dynamic ? [withoutKeys(own.Dynamic), edge.Dynamic] : [],
    labels: [own.TraefikLabels, edge.TraefikLabels],
    'entry points': [own.EntryPointDefaults, edge.EntryPointDefaults],
  }
  return Object.entries(pairs).flatMap(([name, [there = {}, here = {}]]) => {
    const text = `Traefik's ${name} differ from the edge's, so a site may lose a guard; repeat \`meshctl edge import ${spec.Name}\``
    return jsonEqual(there, here) ? [] : risk('settings', name.replace(' ', '-'), text)
  })
}

/** Checks that Traefik can run behind the edge. */
export function checkBehindEdge(traefik: TraefikPlan): Concern[] {
  const { spec, places, imported, fallback } = traefik
  const concerns: Concern[] = []
  const hasSharedCertificate = imported.certificates.some(({ ChainPem }) =>
    /[*,]/.test(new X509Certificate(ChainPem).subjectAltName ?? ''),
  )
  if (hasSharedCertificate) {
    concerns.push(
      note(
        'if hosts on both sides share a certificate, a browser that goes from one to the other may get 404 for some seconds',
      ),
    )
  }
  if (!limitsConnectionAge(spec)) {
    concerns.push(
      note('before 2.11, Traefik keeps a busy connection open, which gets 404 after the move'),
    )
  }
  if (traefik.isBehindEdge || traefik.ports.length === 0) return concerns

  const hosts = hostsIn(places)
  if (hosts.length === 0 || hosts.length < places.length) {
    return [obstacle(`${spec.Name} must run, with at most one task on a node`)]
  }
  if (needsEdit(traefik)) {
    concerns.push(
      obstacle(
        `${spec.Name} would see the edge in place of its clients, or keep their connections; add the options above to ${describeSource(imported.source)}`,
      ),
    )
  }

  const ports = Object.values(fallback.Ports).join(', ')
  const firewall = `ports ${ports} of ${hosts.join(', ')} must be open to the nodes; meshd refuses everyone else`
  return [...concerns, note(firewall), restartNote]
}

/** Lists Traefik's published TCP ports for which the edge has no entry point, such as its dashboard's. */
export const closingPortsOf = ({ EndpointSpec }: ServiceSpec, edge: EdgeSettings): PortConfig[] =>
  (EndpointSpec?.Ports ?? []).filter(
    ({ PublishedPort, Protocol }) =>
      PublishedPort &&
      Protocol !== 'udp' &&
      !edge.EntryPoints.some(({ Port }) => Port === PublishedPort),
  )

/** Finds what ends when Traefik stops: its other ports, and the renewals in its `acme.json`. */
export function checkRetirement(
  { spec, imported }: TraefikPlan,
  { there, here }: BothSides,
): Concern[] {
  const notes = closingPortsOf(spec, here.edge).map(({ PublishedPort }) =>
    note(`port ${PublishedPort} closes with Traefik, because the edge has no entry point for it`),
  )

  const { Mounts = [], Dir = '/' } = spec.TaskTemplate.ContainerSpec
  const files = [...imported.storages].map(([, path]) => resolve('/', Dir, path))
  const sources = Mounts.filter(({ Target }) =>
    files.some((file) => `${file}/`.startsWith(`${resolve('/', Target)}/`)),
  ).flatMap(({ Source }) => Source ?? [])
  const risks = [...there.services, ...here.services].flatMap(
    ({ Spec: { Name, TaskTemplate } }) => {
      const mount = TaskTemplate.ContainerSpec.Mounts?.find(({ Source = '' }) =>
        sources.includes(Source),
      )
      if (mount === undefined || Name === spec.Name) return []
      const text = `${Name} mounts ${mount.Source}, whose certificates are no longer renewed; use \`meshctl cert export\``
      return risk('link', `${Name}:${spec.Name}`, text)
    },
  )
  return [...notes, ...risks]
}
