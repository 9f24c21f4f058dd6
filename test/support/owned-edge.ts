// An edge with stacks and Compose projects, which answers requests with the ingress's own matching.
import assert from 'node:assert/strict'
import { routeWarnings } from '#api/edge/route-list.ts'
import { ConnectionRoutes } from '#ingress/entry-point/connection-routes.ts'
import { EdgeRequest } from '#ingress/http/message/edge-request.ts'
import { compileMatcher } from '#ingress/router/matcher.ts'
import { requiredCertificateOfHost } from '#ingress/tls/tls-requirements.ts'
import { memoize } from '#model/catalog-object.ts'
import { servedEdgeOf } from '#model/cluster/edge-containers.ts'
import { edgeId, edgeObject, storedEdgeSettings } from '#model/cluster/edge.ts'
import type { CompiledEdge } from '#model/edge/compile.ts'
import type { EdgeContainerRecord } from '#model/edge/container-record.ts'
import { isGuard } from '#model/edge/middleware.ts'
import type { EdgeRoutes, HandshakeOptions, HttpRoute, TcpRoute } from '#model/edge/route-model.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { serviceByName } from '#model/service.ts'
import { renderWarnings } from '#model/warnings.ts'
import { createService, updateService } from './api-writes.ts'
import { FakeCluster, idOf } from './fakes/fake-cluster.ts'

/** Labels in which `r.`, `s.` and `m.` stand for Traefik's HTTP routers, services and middlewares. */
export type ShortLabels = Record<string, string>

/** Where a request leads. */
export interface RequestFate {
  readonly route: HttpRoute | undefined
  /** The TCP route that takes the connection instead. */
  readonly relay?: TcpRoute
  /** The names of the services, containers or servers, or a status. */
  readonly target: string
  /** The CA of a required certificate, the ranges of each allow list, and the target of each login. */
  readonly guards: readonly string[]
}

const sections: ShortLabels = { r: 'routers', s: 'services', m: 'middlewares' }

function expand(short: ShortLabels): ShortLabels {
  const entries = Object.entries(short).map(([label, value]) => [
    label.replace(/^[rsm](?=\.)/, (key) => `traefik.http.${sections[key]}`),
    value,
  ])
  return entries.length === 0 ? {} : { 'traefik.enable': 'true', ...Object.fromEntries(entries) }
}

const predicateOf = memoize(({ matcher }: HttpRoute) => compileMatcher(matcher))
const request = new EdgeRequest()
const connectionsOf = memoize((routes: EdgeRoutes) => new ConnectionRoutes(routes, 'websecure'))

const certificatesOf = (clientAuth: HandshakeOptions['clientAuth']): string[] =>
  clientAuth?.isRequired ? [`certificate(${clientAuth.caPem.split('-').at(-1)?.trim()})`] : []

/** One chosen node, and the edge's network `proxy`. */
export class OwnedEdge extends FakeCluster {
  readonly #networks = {
    proxy: this.addNetwork('proxy', '10.0.1.0/24'),
    back: this.addNetwork('back', '10.0.2.0/24'),
  }
  #containers: EdgeContainerRecord[] = []
  #seconds = 1

  constructor(base: EdgeSettings = defaultEdgeSettings) {
    super()
    this.addNode('n1')
    const Containers = [{ Node: idOf('n1'), Network: 'proxy' }]
    this.apply([{ kind: 'create', object: edgeObject({ ...base, Enabled: true, Containers }) }])
  }

  get edge(): CompiledEdge {
    return servedEdgeOf(this.view) ?? assert.fail()
  }

  configure(change: Partial<EdgeSettings>): this {
    const object = edgeObject({ ...storedEdgeSettings(this.catalog), ...change })
    const { version } = this.catalog.get('edge', edgeId) ?? assert.fail()
    this.apply([{ kind: 'update', object, ifVersion: version }])
    return this
  }

  /** Creates or updates a service, outside of a stack if `stack` is empty. Returns the API's warnings. */
  deploy(
    stack: string,
    name: string,
    labels: ShortLabels = {},
    network: 'proxy' | 'back' = 'back',
  ): string {
    const Name = stack ? `${stack}_${name}` : name
    const Labels = { ...expand(labels), ...(stack && { 'com.docker.stack.namespace': stack }) }
    const Networks = [{ Target: this.#networks[network], Aliases: [name] }]
    const Spec = { Name, Labels, TaskTemplate: { ContainerSpec: { Image: 'x' }, Networks } }
    const before = this.view
    const old = serviceByName(this.catalog, Name)
    // As in a cluster, a service that is created again gets another id.
    const id = idOf(`s${++this.#seconds}x`)
    this.apply(old ? updateService(this, old, Spec) : createService(this, id, Spec))
    const warnings = routeWarnings(before, this.service(Name))
    return renderWarnings(warnings).Warnings?.join('\n') ?? ''
  }

  /** Creates a container, or creates it anew; outside of a Compose project if `project` is empty. */
  run(
    project: string,
    service: string,
    labels: ShortLabels = {},
    fields: Partial<EdgeContainerRecord> = {},
  ): this {
    const { name = project ? `${project}-${service}` : service } = fields
    this.#containers = this.#containers.filter((one) => one.name !== name)
    this.#containers.push({
      name,
      ...(project && { compose: { project, service } }),
      createdAt: ++this.#seconds,
      isReady: true,
      access: { published: [], networks: ['proxy'], openWays: [] },
      address: '172.20.0.2',
      ports: [{ protocol: 'tcp', targetPort: 80 }],
      ...(Object.keys(labels).length > 0 && { labels: expand(labels) }),
      ...fields,
    })
    return this.#list()
  }

  removeService(name: string): this {
    this.remove('service', this.service(name).id)
    return this
  }

  removeContainer(name: string): this {
    this.#containers = this.#containers.filter((one) => one.name !== name)
    return this.#list()
  }

  fateOf(text: string): RequestFate {
    const { routes } = this.edge
    const url = new URL(text)
    const isTls = url.protocol === 'https:'
    const connections = connectionsOf(routes)
    const { requirements } = connections

    const facts = { serverName: url.host, protocols: [], clientHost: '203.0.113.1' }
    const relay = isTls ? connections.matchTls(facts)?.route : undefined
    if (relay !== undefined) {
      const guards = [
        ...certificatesOf(requirements.ofRoute(relay).clientAuth),
        ...relay.allowLists.map(String),
      ]
      return {
        route: undefined,
        relay,
        guards,
        target: relay.upstream ? this.#dial(relay.upstream) : '503',
      }
    }

    request.loadGet(url)
    const route = routes.http.find(
      (one) =>
        one.isTls === isTls &&
        one.entryPoints.includes(isTls ? 'websecure' : 'web') &&
        predicateOf(one)(request),
    )
    if (route === undefined) return { route, target: '404', guards: [] }

    const { action, middlewares } = route
    if (action.kind === 'respond' && action.status === 404) {
      return { route, target: '404', guards: [] }
    }
    const steps = middlewares.filter(isGuard).map((step) => {
      if (step.kind === 'forward-auth') return `login(${this.#dial(step.upstream)})`
      return step.kind === 'ip-allow-list' ? step.ranges.join() : step.kind
    })
    const required = isTls
      ? [requirements.ofHost(url.host).clientAuth, requirements.ofRoute(route).clientAuth]
      : [requiredCertificateOfHost(routes, url.host)]
    const certificates = new Set(required.flatMap(certificatesOf))
    const target = action.kind === 'forward' ? this.#dial(action.upstream) : '503'
    return { route, target, guards: [...certificates, ...steps] }
  }

  /** The guards and the target of a cleartext request. */
  get(hostAndPath: string): string {
    const { guards, target } = this.fateOf(`http://${hostAndPath}`)
    return [...guards, target].join(' ')
  }

  #dial(key?: string): string {
    const { members = [] } = this.edge.upstreams.find((one) => one.key === key) ?? {}
    const names = members.map((one) => one.container?.name ?? one.serviceName)
    return names.sort().join() || 'dns'
  }

  #list(): this {
    const records = new Map(this.#containers.map((one) => [String(one.createdAt), one]))
    this.listings.set(idOf('n1'), { records, omitted: 0 })
    return this
  }
}
