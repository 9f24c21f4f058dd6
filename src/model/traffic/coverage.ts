// Says which traffic of a canary is judged. The ingress reads responses only on HTTP routes and ports.
import type { CatalogReader } from '#mesh/catalog/types.ts'
import { routePortsOf } from '../cluster/edge.ts'
import { internalPortsOf, isInternalRoute } from '../cluster/internal-ports.ts'
import { jsonEqual } from '../json-equal.ts'
import { canaryLabel } from '../labels/traffic-labels.ts'
import { servingOf, type ServiceView } from '../service.ts'

interface WayIn {
  /**
   * What the ingress counts of this traffic: requests for `http`, connections for `tcp`, and
   * nothing for `unseen`.
   */
  readonly kind: 'http' | 'tcp' | 'unseen'
  readonly name: string
  readonly isPublished: boolean
}

const list = (parts: string[]): string => parts.filter(Boolean).join(' and ')

/**
 * Says which of a service's traffic counts for the verdict on its canary, or returns null if all
 * traffic is judged by its responses.
 */
export function describeCoverage(catalog: CatalogReader, service: ServiceView): string | null {
  if (service.mesh.traffic.canary?.checks === 'none') return null
  const ways = waysInOf(catalog, servingOf(service))
  const namesOf = (kind: WayIn['kind']): string =>
    [...new Set(ways.flatMap((way) => (way.kind === kind ? way.name : [])))].join(', ')
  const http = namesOf('http')
  const tcp = namesOf('tcp')
  const unseen = namesOf('unseen')
  if (http !== '' && tcp === '' && unseen === '') return null
  const judged = [
    'failed tasks',
    http && `requests on ${http}`,
    tcp && `refused connections on ${tcp}`,
  ]
  const others = [tcp && `responses on ${tcp}`, unseen && `traffic through ${unseen}`]
  return `judged: ${list(judged)}; not judged: ${list(others) || 'any traffic'}`
}

/**
 * Warns that a canary cannot judge all of a service's traffic. It does so at each deploy of new
 * containers, and when the coverage changes.
 */
export function coverageWarnings(
  catalog: CatalogReader,
  service: ServiceView,
  before: ServiceView | undefined,
): string[] {
  if (service.mesh.traffic.canary === null) return []
  const coverage = describeCoverage(catalog, service)
  const isAllHttp = (version: ServiceView): boolean => {
    const published = waysInOf(catalog, version).filter(({ isPublished }) => isPublished)
    return published.length > 0 && published.every(({ kind }) => kind === 'http')
  }
  const isKnown =
    before?.mesh.traffic.canary &&
    describeCoverage(catalog, before) === coverage &&
    jsonEqual(before.body.Spec.TaskTemplate, service.body.Spec.TaskTemplate)
  if (coverage === null || isKnown) return []

  if (isAllHttp(servingOf(service))) {
    return [
      `${canaryLabel} does not see the requests of other services (${coverage}); for HTTP, add mesh.http=PORT`,
    ]
  }
  const hint = isAllHttp(service)
    ? 'its new ports and routes apply only from the promotion'
    : 'for HTTP, add mesh.http, mesh.route or mesh.ingress.PORT.protocol=http'
  const isBlind = waysInOf(catalog, servingOf(service)).every(({ kind }) => kind === 'unseen')
  const effect = isBlind
    ? 'sees no traffic, so its last step waits for `meshctl service promote`'
    : 'may promote a version whose responses are errors'
  return [`${canaryLabel} ${effect} (${coverage}); ${hint}`]
}

function waysInOf(catalog: CatalogReader, service: ServiceView): WayIn[] {
  const { ports, mesh, template, body } = service
  const published = (kind: WayIn['kind'], name: string): WayIn => ({
    kind,
    name,
    isPublished: true,
  })

  const ofRoutes = routePortsOf(catalog, service).map((route) => {
    const { Name, Protocol, TargetPort } = route
    if (isInternalRoute(route)) return published('http', `internal port ${TargetPort}`)
    if (Name.startsWith('http/')) return published('http', 'its HTTP routes')
    return Protocol === 'udp'
      ? published('unseen', 'its UDP routes')
      : published('tcp', 'its TCP routes')
  })
  const ofPorts = ports.map(({ protocol, publishedPort }) => {
    if (protocol !== 'tcp') return published('unseen', `port ${publishedPort}/${protocol}`)
    const isHttp = mesh.ingress.get(publishedPort)?.protocol === 'http'
    return published(isHttp ? 'http' : 'tcp', `port ${publishedPort}`)
  })
  const name = body.Spec.EndpointSpec?.Mode === 'dnsrr' ? 'its networks' : 'its virtual IP'
  const hasUnseenCalls = template.overlayIds.length > 0 && internalPortsOf(service).length === 0
  const ofNetworks: WayIn[] = hasUnseenCalls ? [{ kind: 'unseen', name, isPublished: false }] : []

  return [...ofRoutes, ...ofPorts, ...ofNetworks]
}
