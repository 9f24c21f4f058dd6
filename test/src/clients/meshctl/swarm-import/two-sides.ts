// A Swarm and a meshd cluster as far as the import sees them. Tasks take several requests to stop, and
// a scheduler picks the worst node that it may.
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { ClientError } from '#clients/api-client/client-error.ts'
import { HttpClient, type ApiCall } from '#clients/api-client/http-client.ts'
import type { SiteAnswer } from '#model/diagnosis/site-answer.ts'
import type { ApiSwarmHostFacts, SwarmHostFacts } from '#model/cluster/swarm-import.ts'
import { prober } from '#wire/site-probe/prober.ts'
import type { Site } from '#clients/meshctl/migration/sites.ts'
import type { PortConfig, ServiceSpec } from '#model/docker.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import type { EdgeChange } from '#model/responses/endpoints/requests.ts'
import { ownNetworkId } from '#platform/runtime/own-network.ts'
import { meshctl, type MeshctlResult } from '#test/support/fakes/fake-io.ts'

const hosts = ['n1', 'n2']
const stopRequests = 9

const ipamOf = (Subnet: string) => ({ Config: [{ Subnet }] })

interface SideTask {
  readonly ID: string
  readonly ServiceID: string
  readonly ServiceName: string
  NodeID: string
  Slot: number
  DesiredState: string
  readonly Spec: ServiceSpec['TaskTemplate']
  readonly Status: {
    State: string
    readonly ContainerStatus: { ContainerID: string }
    readonly PortStatus: { Ports: readonly PortConfig[] }
  }
  /** All its published ports. `PortStatus` has only those in host mode. */
  readonly ports: readonly PortConfig[]
  stopsIn: number
}

/** One cluster. Ids are names, and a service has at most one replica. */
class Side {
  readonly services = new Map<
    string,
    { ID: string; Version: { Index: number }; Spec: ServiceSpec }
  >()
  readonly tasks: SideTask[] = []
  /** Further tasks, which stay as they are until their template is updated. */
  fixedTasks: { readonly ServiceID: string }[] = []
  readonly nodes = hosts.map((ID) => ({
    ID,
    Spec: { Availability: 'active' },
    Description: { Hostname: ID },
    Status: { State: 'ready', Addr: `192.0.2.${ID.slice(1)}` },
  }))
  /** The nodes no longer report that a task has ended. */
  isSilent = false
  /** The names of the services that get no task. */
  readonly broken = new Set<string>()

  get running(): string[] {
    return this.tasks
      .flatMap((it) => (it.Status.State === 'running' ? `${it.ServiceID}@${it.NodeID}` : []))
      .sort()
  }

  put(Spec: ServiceSpec): object {
    if (!isDeepStrictEqual(this.services.get(Spec.Name)?.Spec.TaskTemplate, Spec.TaskTemplate)) {
      this.fixedTasks = this.fixedTasks.filter((it) => it.ServiceID !== Spec.Name)
    }
    const Index = (this.services.get(Spec.Name)?.Version.Index ?? 0) + 1
    this.services.set(Spec.Name, { ID: Spec.Name, Version: { Index }, Spec })
    return {}
  }

  reconcile(homeOf: (name: string) => string | undefined): void {
    const wanted = new Map<string, string>()
    for (const { ID, Spec } of this.services.values()) {
      const constraints = Spec.TaskTemplate.Placement?.Constraints?.join() ?? ''
      if (
        Spec.Labels?.['mesh.stopped'] ||
        constraints.includes('node.id==moved') ||
        Spec.Mode?.Replicated?.Replicas === 0 ||
        this.broken.has(ID)
      ) {
        continue
      }
      wanted.set(ID, /hostname==(\w+)/.exec(constraints)?.[1] ?? homeOf(ID) ?? 'n1')
    }
    for (const task of this.tasks) {
      if (this.#isCurrent(task) && wanted.delete(task.ServiceID)) continue
      task.DesiredState = 'shutdown'
      if (!this.isSilent && --task.stopsIn <= 0) task.Status.State = 'shutdown'
    }
    for (const [ServiceID, NodeID] of wanted) {
      const { Spec } = this.services.get(ServiceID) ?? assert.fail()
      if (Spec.UpdateConfig?.Order === 'stop-first' && this.runs(ServiceID)) continue
      const ports = Spec.EndpointSpec?.Ports ?? []
      const PortStatus = { Ports: ports.filter((it) => it.PublishMode === 'host') }
      this.tasks.push({
        ID: `t${this.tasks.length}`,
        ServiceID,
        ServiceName: ServiceID,
        NodeID,
        Slot: 1,
        DesiredState: 'running',
        Spec: Spec.TaskTemplate,
        Status: { State: 'running', PortStatus, ContainerStatus: { ContainerID: ServiceID } },
        ports,
        stopsIn: stopRequests,
      })
    }
  }

  /** Whether a task of this service runs. */
  runs(name: string): boolean {
    return this.running.some((it) => it.startsWith(`${name}@`))
  }

  /** Whether a running task has this published port. */
  publishes(port: number): boolean {
    return this.tasks.some(
      (it) => it.Status.State === 'running' && it.ports.some((to) => to.PublishedPort === port),
    )
  }

  /** Whether a task is meant to run, and has the ports and the options of its service. */
  #isCurrent({ DesiredState, ServiceID, Spec, ports }: SideTask): boolean {
    const wanted = this.services.get(ServiceID)?.Spec
    const optionsOf = ({ ContainerSpec: { Args, Configs } }: typeof Spec) => [Args, Configs]
    return (
      DesiredState === 'running' &&
      wanted !== undefined &&
      isDeepStrictEqual(ports, wanted.EndpointSpec?.Ports ?? []) &&
      isDeepStrictEqual(optionsOf(Spec), optionsOf(wanted.TaskTemplate))
    )
  }

  respond({ method, path, query, body }: ApiCall): unknown {
    const [, kind, id] = path.split('/')
    if (kind === 'nodes') return this.nodes
    const filters = query?.['filters'] && JSON.stringify(query['filters'])
    if (kind === 'tasks') {
      return [...this.tasks, ...this.fixedTasks].filter(
        (it) => !filters || filters.includes(it.ServiceID),
      )
    }
    if (kind !== 'services') return []
    if (id === undefined) return [...this.services.values()]
    if (method === 'POST') return this.put(body as ServiceSpec)
    if (method === 'DELETE') return this.services.delete(id)
    if (this.services.has(id)) return this.services.get(id)
    throw new ClientError({
      kind: 'refused',
      status: 404,
      code: 'api/not-found',
      what: 'not found',
      why: '',
      hint: '',
    })
  }
}

/** Builds the spec of a service of the stack that its name begins with. */
export const specOf = (
  Name: string,
  container: object = {},
  task: object = {},
  labels = {},
): ServiceSpec => ({
  Name,
  Labels: { 'com.docker.stack.namespace': Name.split('_')[0] ?? '', ...labels },
  Mode: { Replicated: { Replicas: 1 } },
  TaskTemplate: { ContainerSpec: { Image: 'a:1', ...container }, ...task },
})

/** The stack `shop` runs in the Swarm on n2, with a volume and a folder. */
export class TwoSides {
  readonly swarm: Side = new Side()
  readonly meshd: Side = new Side()
  /** The home of the volume `data`. */
  home: string | undefined
  edge: EdgeSettings = defaultEdgeSettings
  /** The driver of the Swarm's network `back`. */
  networkDriver = 'overlay'
  /** The daemon's network namespace. From another namespace, a stranger answers at its address. */
  networkId: string | null = ownNetworkId()
  /** The stand-alone containers of each machine. */
  standAlone: SwarmHostFacts['StandAlone']
  swarmId: string | undefined
  /** The labels of meshd's cluster. */
  clusterLabels: Record<string, string> = {}
  /** The mount points of each machine that reports its facts. */
  mountPoints: Record<string, SwarmHostFacts['MountPoints']> = { n1: [], n2: [] }
  /** The content of the config `static`. The Swarm does not list it, so the import cannot copy it. */
  staticFile = ''
  /** The contents of the Swarm's other configs, by name. */
  readonly configs: Map<string, string> = new Map()
  /** What the machines report as their address on `docker_gwbridge`. */
  gatewayBridge: string | undefined
  /** The routers on whose port no task of meshd listens. */
  readonly closedRouters: Set<string> = new Set()
  /** Overrides the status with which a side answers for a service. */
  statusOf: (name: string, side: string | null) => number | undefined = () => undefined
  /** Every request that has changed something. */
  readonly writes: string[] = []
  /** The states in which a service ran twice or without its data, or Traefik's ports were in danger. */
  readonly violations: Set<string> = new Set()
  /** Called before each request. */
  onRequest: (call: ApiCall) => void = () => {}
  readonly #networks: object[] = []
  readonly #context: TestContext

  constructor(context: TestContext, ...more: readonly ServiceSpec[]) {
    this.#context = context
    this.swarm.put(
      specOf('shop_db', { Mounts: [{ Type: 'volume', Source: 'data', Target: '/d' }] }),
    )
    this.swarm.put(
      specOf('shop_files', { Mounts: [{ Type: 'bind', Source: '/srv', Target: '/d' }] }),
    )
    for (const spec of more) this.swarm.put(spec)
    this.swarm.reconcile(() => 'n2')
  }

  /** Runs `meshctl swarm import`. After `maxWrites`, none of its requests arrives, as if it was killed. */
  async run(line: string, maxWrites: number = Infinity): Promise<MeshctlResult> {
    const limit = this.writes.length + maxWrites
    const respond = async (call: ApiCall): Promise<unknown> => {
      assert.ok(this.writes.length < limit, 'killed')
      this.onRequest(call)
      if (call.method !== 'GET' && !/\/(?:validate|stop)$/.test(call.path)) {
        this.writes.push(call.path)
      }
      const response = structuredClone(this.#respond(call))
      this.#advance()
      return response
    }

    // A mock would record each of the many polls with its stack.
    const originals = Object.getOwnPropertyDescriptors(HttpClient.prototype)
    Object.assign(HttpClient.prototype, { call: respond, address: async () => ({ kind: 'unix' }) })
    const isOnNode = this.networkId === ownNetworkId()
    const { mock } = this.#context.mock.method(prober, 'ask', async (site: Site) =>
      isOnNode ? this.#answer(site) : { kind: 'response', status: 404 },
    )
    const args = ['swarm', 'import', '--yes', '--timeout=20s', ...line.split(' ').filter(Boolean)]
    try {
      return await meshctl('/missing.sock', args, { hasVirtualTime: true })
    } finally {
      Object.defineProperties(HttpClient.prototype, originals)
      mock.restore()
    }
  }

  /** The host `STACK.test` belongs to the service `STACK_web`. */
  #answer(site: Site): SiteAnswer {
    const isOpen = this.holdersOf(site.port).length > 0 || this.meshd.publishes(site.port)
    if (!isOpen) return { kind: 'failed', code: 'ECONNREFUSED' }
    if (site.kind === 'tcp') return { kind: 'open' }
    const name = site.host.replace('.test', '_web')
    const isPastEdge = site.connectPort !== undefined
    const side = isPastEdge ? 'swarm' : this.serverOf(name)
    const status = this.statusOf(name, side) ?? (side ? 200 : 503)
    return status === 404 ? { kind: 'no-route' } : { kind: 'response', status }
  }

  #routes(): object[] {
    return [...this.meshd.services.values()].flatMap(({ ID, Spec }) =>
      Object.keys(Spec.Labels ?? {}).flatMap((label) => {
        const [, router] = /routers\.(\w+)\.rule/.exec(label) ?? []
        if (router === undefined) return []
        const Tasks = Number(this.meshd.runs(ID) && !this.closedRouters.has(router))
        return {
          Name: router,
          ServiceName: ID,
          State: 'active',
          Targets: [ID],
          Tasks,
          Problems: [],
        }
      }),
    )
  }

  #respondForConfigs({ method, path, body }: ApiCall): unknown {
    const { Name = '', Data = '' } = (body ?? {}) as { Name?: string; Data?: string }
    if (method === 'POST') this.configs.set(Name, atob(Data))
    if (method === 'DELETE') this.configs.delete(path.replace('/configs/', ''))
    if (method !== 'GET') return { ID: Name }
    const all = [...this.configs].map(([ID, text]) => ({
      ID,
      Spec: { Name: ID, Data: btoa(text) },
    }))
    return all.find(({ ID }) => path === `/configs/${ID}`) ?? all
  }

  /** Lists the proxies that want this port. */
  holdersOf(port: number): string[] {
    const isEdge = this.edge.Enabled && this.edge.EntryPoints.some(({ Port }) => Port === port)
    return [...(isEdge ? ['edge'] : []), ...(this.swarm.publishes(port) ? ['traefik'] : [])]
  }

  /** Returns the side that gets the requests for a service's host, or null if no proxy answers. */
  sideOf(name: string): 'swarm' | 'meshd' | null {
    const { Enabled, Fallback } = this.edge
    if (this.swarm.publishes(80)) return 'swarm'
    if (!Enabled) return this.meshd.publishes(80) ? 'meshd' : null
    if (
      !Fallback ||
      Fallback.IsDraining ||
      (this.meshd.services.has(name) && !Fallback.Services.includes(name))
    ) {
      return 'meshd'
    }
    return this.swarm.publishes(Fallback.Ports['web'] ?? 0) ? 'swarm' : null
  }

  /** Returns the side whose task answers for a service's host, or null if the site is down. */
  serverOf(name: string): 'swarm' | 'meshd' | null {
    const side = this.sideOf(name)
    return side !== null && this[side].runs(name) ? side : null
  }

  #changeEdge({
    RemovesFallback,
    RemovedAliases,
    ...change
  }: Pick<EdgeChange, 'RemovesFallback' | 'RemovedAliases'>): object {
    const Aliases = (this.edge.Aliases ?? []).filter(
      ({ Network }) => !RemovedAliases?.some((it) => it.Network === Network),
    )
    this.edge = { ...this.edge, Aliases, ...change, ...(RemovesFallback && { Fallback: null }) }
    return { Settings: this.edge, Nodes: hosts, Warnings: [] }
  }

  /** Each machine knows only its own containers. The image `redis` declares a volume. */
  #machineFacts(): ApiSwarmHostFacts {
    return Object.entries(this.mountPoints).map(([NodeID, MountPoints]) => {
      const tasks = this.swarm.tasks.filter((it) => it.NodeID === NodeID)
      const Containers = tasks.map(
        ({
          ServiceID,
          Spec: {
            ContainerSpec: { Image, Mounts = [] },
          },
        }) => ({
          ID: ServiceID,
          VolumeTargets: [
            ...Mounts.flatMap((it) => (it.Type === 'volume' ? it.Target : [])),
            ...(Image === 'redis' ? ['/data'] : []),
          ],
        }),
      )
      return {
        NodeID,
        MountPoints,
        Containers,
        StandAlone: this.standAlone,
        GatewayBridge: this.gatewayBridge,
      }
    })
  }

  #advance(): void {
    this.swarm.reconcile(() => undefined)
    this.meshd.reconcile((name) => (name === 'shop_db' ? this.home : undefined))
    const running = [...this.swarm.running, ...this.meshd.running].filter((it) =>
      /^shop_(db|files)/.test(it),
    )
    if (new Set(running).size < running.length || running.some((it) => !it.endsWith('@n2'))) {
      this.violations.add(running.join())
    }

    const inRoutingMesh = this.swarm.tasks.filter(
      ({ ServiceID, Status, ports }) =>
        ServiceID === 'proxy_traefik' &&
        Status.State === 'running' &&
        ports.some((it) => it.PublishMode !== 'host'),
    )
    if (inRoutingMesh.length > 1) this.violations.add('two Traefiks are in the routing mesh')
    if (this.swarm.publishes(18_080) && !this.edge.Fallback) {
      this.violations.add('port 18080 is open to outsiders')
    }
  }

  #respondForImport({ path, query }: ApiCall): unknown {
    if (path.endsWith('/self')) return { Network: { ID: this.networkId, Addresses: ['192.0.2.1'] } }
    if (path.endsWith('/probe')) return this.#answer(JSON.parse(query?.['site'] as string) as Site)
    return this.#machineFacts()
  }

  #respond(call: ApiCall): unknown {
    const { path, body, isUnversioned } = call
    if (isUnversioned && path === '/networks') {
      return [
        {
          Id: 'net',
          Name: 'back',
          Driver: this.networkDriver,
          Scope: 'swarm',
          IPAM: ipamOf('10.0.1.0/24'),
        },
      ]
    }
    if (isUnversioned && path === '/secrets') return [{ ID: 's', Spec: { Name: 'token' } }]
    if (path.startsWith('/mesh/import')) return this.#respondForImport(call)
    if (path === '/info') {
      return {
        Swarm: {
          NodeID: 'n1',
          NodeAddr: '192.0.2.1',
          Cluster: { ID: isUnversioned ? this.swarmId : this.clusterLabels['mesh.swarm-id'] },
        },
      }
    }
    if (path === '/swarm') return { Version: { Index: 1 }, Spec: { Labels: this.clusterLabels } }
    if (path === '/swarm/update') this.clusterLabels = { ...(body as ServiceSpec).Labels }
    if (path === '/configs/static') return { Spec: { Data: btoa(this.staticFile) } }
    if (/^\/containers\/.+\/json/.test(path)) return null
    if (isUnversioned && path.startsWith('/configs')) return this.#respondForConfigs(call)
    if (isUnversioned && path === '/networks/net') {
      return { Name: 'back', Driver: this.networkDriver }
    }
    if (isUnversioned) return this.swarm.respond(call)
    if (path === '/networks/create') {
      this.#networks.push({ ...(body as object), Id: 'back', IPAM: ipamOf('10.9.0.0/24') })
    }
    if (path === '/networks') return this.#networks
    if (path === '/mesh/routes') return this.#routes()
    if (path === '/mesh/edge') return body ? this.#changeEdge(body) : this.edge
    if (path === '/nodes') {
      return this.meshd.nodes.map((it) => ({ ...it, Mesh: { BridgeSubnets: ['172.18.0.0/16'] } }))
    }
    if (path === '/mesh/volumes/data/import') this.home ??= (body as { Hostname: string }).Hostname
    if (path !== '/mesh/volumes') return this.meshd.respond(call)
    const Copies = [{ Kind: this.home ? 'live' : 'stray', Unavailable: '' }]
    return [
      {
        Name: 'data',
        Reference: 'data',
        Kind: 'kept',
        Home: this.home ?? '',
        HomeID: this.home ?? '',
        Services: [],
        Copies,
      },
    ]
  }
}
