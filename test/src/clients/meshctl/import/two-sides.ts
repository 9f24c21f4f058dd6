// A Swarm and a meshd cluster as far as the import sees them. Tasks take several requests to stop, and
// a scheduler picks the worst node that it may.
import assert from 'node:assert/strict'
import type { TestContext } from 'node:test'
import { isDeepStrictEqual } from 'node:util'
import { ClientError } from '#clients/api-client/client-error.ts'
import { HttpClient, type ApiCall } from '#clients/api-client/http-client.ts'
import type { ApiSwarmHostFacts, SwarmHostFacts } from '#model/cluster/swarm-import.ts'
import type { PortConfig, ServiceSpec } from '#model/docker.ts'
import { defaultEdgeSettings, type EdgeSettings } from '#model/edge/settings.ts'
import { meshctl, type MeshctlResult } from '#test/support/fakes/fake-io.ts'

const hosts = ['n1', 'n2']
const stopRequests = 9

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
  swarmId: string | undefined
  /** The labels of meshd's cluster. */
  clusterLabels: Record<string, string> = {}
  /** The mount points of each machine that reports its facts. */
  mountPoints: Record<string, SwarmHostFacts['MountPoints']> = { n1: [], n2: [] }
  /** The content of the Swarm's config `static`. */
  staticFile = ''
  /** Every request that has changed something. */
  readonly writes: string[] = []
  /** The states in which a service ran twice, or without its data. */
  readonly violations: Set<string> = new Set()
  /** Called before each request. */
  onRequest: (call: ApiCall) => void = () => {}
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

  /** Runs `meshctl import`. After `maxWrites`, none of its requests arrives, as if it was killed. */
  async run(line: string, maxWrites: number = Infinity): Promise<MeshctlResult> {
    const limit = this.writes.length + maxWrites
    const { mock } = this.#context.mock.method(
      HttpClient.prototype,
      'call',
      async (call: ApiCall) => {
        assert.ok(this.writes.length < limit, 'killed')
        this.onRequest(call)
        if (call.method !== 'GET' && !/\/(?:validate|stop)$/.test(call.path)) {
          this.writes.push(call.path)
        }
        const response = structuredClone(this.#respond(call))
        this.#advance()
        return response
      },
    )
    const args = ['import', '--yes', '--timeout=20s', ...line.split(' ').filter(Boolean)]
    return meshctl('/missing.sock', args, { hasVirtualTime: true }).finally(() => mock.restore())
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
    if (!Enabled) return null
    if (!Fallback || (this.meshd.services.has(name) && !Fallback.Services.includes(name))) {
      return 'meshd'
    }
    return this.swarm.publishes(Fallback.Ports['web'] ?? 0) ? 'swarm' : null
  }

  /** Returns the side whose task answers for a service's host, or null if the site is down. */
  serverOf(name: string): 'swarm' | 'meshd' | null {
    const side = this.sideOf(name)
    return side !== null && this[side].runs(name) ? side : null
  }

  #changeEdge({ RemovesFallback, ...change }: { RemovesFallback?: boolean }): object {
    this.edge = { ...this.edge, ...change, ...(RemovesFallback && { Fallback: null }) }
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
      return { NodeID, MountPoints, Containers }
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
  }

  #respond(call: ApiCall): unknown {
    const { path, body, isUnversioned } = call
    if (isUnversioned && path === '/networks') {
      return [{ Id: 'net', Name: 'back', Driver: this.networkDriver, Scope: 'swarm', IPAM: {} }]
    }
    if (isUnversioned && path === '/secrets') return [{ ID: 's', Spec: { Name: 'token' } }]
    if (path === '/mesh/import') return this.#machineFacts()
    if (path === '/info') {
      return {
        Swarm: {
          Cluster: { ID: isUnversioned ? this.swarmId : this.clusterLabels['mesh.swarm-id'] },
        },
      }
    }
    if (path === '/swarm') return { Version: { Index: 1 }, Spec: { Labels: this.clusterLabels } }
    if (path === '/swarm/update') this.clusterLabels = { ...(body as ServiceSpec).Labels }
    if (path === '/configs/static') return { Spec: { Data: btoa(this.staticFile) } }
    if (/^\/containers\/.+\/json/.test(path)) return null
    if (isUnversioned) return this.swarm.respond(call)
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
