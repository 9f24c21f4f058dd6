import { nodeId, type NodeId } from '#mesh/base/ids.ts'
import { formatIpv4, parseIpv4Block } from '#mesh/base/ipv4.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import type { Change } from '#mesh/catalog/types.ts'
import type { Member, MemberState } from '#mesh/membership/types.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { toJson, typedBody } from '#model/catalog-object.ts'
import type { Network, NetworkSpec, Node, Service, ServiceSpec, TaskState } from '#model/docker.ts'
import { isJob, jobStatusAfterChange } from '#model/jobs/job.ts'
import { nodeById } from '#model/node.ts'
import type {
  ClusterView,
  ContainerRecord,
  VolumeRecord,
  DiskFault,
  DiskPressure,
  NodeContact,
  NodeRecord,
  TaskRecord,
  TaskErrorCode,
} from '#model/observed.ts'
import type { ContainerListing } from '#model/edge/container-record.ts'
import { serviceByName, serviceClaims, type ServiceView } from '#model/service.ts'
import { compareTaskStates, taskById, tasksOf, type TaskView } from '#model/task.ts'
import { continueUpdate } from '#api/services/continue-update.ts'
import { initialLeaderState, type LeaderState } from '#manager/orchestrator/lost-nodes.ts'
import { reconcile, type FullPassResult } from '#test/support/full-pass.ts'
import { isProofValid } from '#wire/marker-proof.ts'

/** The properties of a node that tests vary. */
export interface FakeNodeOptions {
  readonly labels?: Readonly<Record<string, string>>
  readonly role?: 'manager' | 'worker'
  readonly runtime?: 'docker' | 'process'
  readonly memoryBytes?: number
  readonly nanoCpus?: number
}

/** Pads a readable name to an id of 25 characters. */
export const idOf = (name: string): NodeId => nodeId(name.toLowerCase().padEnd(25, '0'))

/**
 * An in-memory cluster for testing pure logic: a real catalog, the observed state, and a manual
 * clock. `runAgents` stands in for the agents, and moves every task to its desired state at once.
 */
export class FakeCluster {
  catalog: Catalog = Catalog.empty
  nowMs = 1_700_000_000_000
  leaderState: LeaderState = initialLeaderState
  lastPass: FullPassResult | null = null
  readonly members = new Map<NodeId, Member>()
  readonly records = new Map<string, { readonly node: NodeId; readonly record: TaskRecord }>()
  readonly listings = new Map<NodeId, ContainerListing>()
  readonly volumes = new Map<NodeId, Map<string, VolumeRecord>>()
  readonly containers = new Map<NodeId, Map<string, ContainerRecord>>()
  readonly nodeRecords = new Map<NodeId, NodeRecord>()
  readonly dataPath = new Map<NodeId, boolean>()
  readonly contacts = new Map<NodeId, NodeContact>()
  /** Tasks with one of these images fail instead of running. */
  readonly failingImages = new Set<string>()
  readonly #random: SeededRandom
  #requests = 0

  constructor(seed = 1) {
    this.#random = new SeededRandom(seed)
  }

  get view(): ClusterView {
    const { catalog, members, containers, volumes, nodeRecords: nodes, dataPath, contacts } = this
    const tasks = new Map<NodeId, Map<string, TaskRecord>>()
    for (const [id, { node, record }] of this.records) {
      tasks.set(node, (tasks.get(node) ?? new Map<string, TaskRecord>()).set(id, record))
    }
    const observed = { members, tasks, containers, volumes, nodes, dataPath, contacts }
    return { catalog, observed: { ...observed, listings: this.listings, isProofValid } }
  }

  get tasks(): TaskView[] {
    return tasksOf(this.catalog)
  }

  task(id: string): TaskView | undefined {
    return taskById(this.catalog, id)
  }

  get runnable(): TaskView[] {
    return this.tasks.filter((task) => task.isRunnable)
  }

  get running(): TaskView[] {
    return this.runnable.filter((task) => task.desired === 'running' && task.state === 'running')
  }

  addNode(name: string, options: FakeNodeOptions = {}): NodeId {
    const id = idOf(name)
    const node = nodeBody(name, options)
    this.apply([create('node', id, node)])
    this.nodeRecords.set(id, {
      description: node.Description,
      engineReady: true,
      message: '',
      secretsError: '',
      ingressReady: true,
      portConflicts: {},
      unreachablePeers: [],
      localSubnets: [],
    })
    this.setMember(name, 'alive')
    return id
  }

  /** Creates the cluster object with only these fields. */
  addCluster(body: object): void {
    const object = { kind: 'cluster', id: idOf('cluster'), claims: [], body: toJson(body) }
    this.apply([{ kind: 'create', object }])
  }

  setMember(name: string, state: MemberState): void {
    const id = idOf(name)
    const node = nodeById(this.catalog, id)
    if (node === undefined) throw new Error(`no node ${name}`)
    const { GossipAddress, ControlAddress, DataPathAddress } = node.mesh
    const meta = {
      name,
      gossipAddress: GossipAddress,
      controlAddress: ControlAddress,
      dataPathAddress: DataPathAddress,
    }
    this.members.set(id, { id, state, incarnation: 1, sinceMs: 0, meta })
  }

  setDiskFault(name: string, kind: DiskFault['kind'] | null): void {
    const former = this.nodeRecords.get(idOf(name))
    if (former === undefined) throw new Error(`no node ${name}`)
    const { diskFault: _former, ...record } = former
    const fault = kind && { diskFault: { kind, path: '/data' } }
    this.nodeRecords.set(idOf(name), { ...record, ...fault })
  }

  setDiskPressure(name: string, level: DiskPressure['level']): void {
    const record = this.nodeRecords.get(idOf(name))
    if (record === undefined) throw new Error(`no node ${name}`)
    const diskPressure = { level, resource: 'space', path: '/data' } as const
    this.nodeRecords.set(idOf(name), { ...record, diskPressure })
  }

  patchNode(name: string, patch: (node: Node) => Node): void {
    const object = this.catalog.get('node', idOf(name))
    if (object === undefined) throw new Error(`no node ${name}`)
    const body = toJson(patch(typedBody('node', object)))
    this.apply([{ kind: 'update', object: { ...object, body }, ifVersion: null }])
  }

  setAvailability(name: string, availability: Node['Spec']['Availability']): void {
    this.patchNode(name, (node) => ({
      ...node,
      Spec: { ...node.Spec, Availability: availability },
    }))
  }

  /** Creates an overlay network whose gateway is the first address of its subnet. */
  addNetwork(name: string, Subnet: string, spec: Partial<NetworkSpec> = {}): string {
    const id = `network${name}`.padEnd(25, '0')
    const Gateway = formatIpv4((parseIpv4Block(Subnet)?.first ?? 0) + 1)
    this.apply([create('network', id, { Spec: { Name: name, ...spec }, Subnet, Gateway })])
    return id
  }

  addService(name: string, spec: Partial<ServiceSpec> = {}): string {
    const id = `service${name}`.padEnd(25, '0')
    const body: Service = {
      Spec: { Name: name, TaskTemplate: { ContainerSpec: { Image: 'nginx' } }, ...spec },
      Endpoint: { Ports: spec.EndpointSpec?.Ports ?? [] },
      SpecVersion: { Index: this.catalog.index + 1 },
    }
    this.apply([
      {
        kind: 'create',
        object: { kind: 'service', id, claims: serviceClaims(body), body: toJson(body) },
      },
    ])
    return id
  }

  service(name: string): ServiceView {
    const service = serviceByName(this.catalog, name)
    if (service === undefined) throw new Error(`no service ${name}`)
    return service
  }

  /** Updates a service as the API does: see `continueUpdate`. */
  patchSpec(name: string, patch: Partial<ServiceSpec>): void {
    const { id, body } = this.service(name)
    const { UpdateStatus: _a, Amendment: _b, Stable: _c, ...rest } = body
    const Spec = { ...body.Spec, ...patch }
    const Ports = Spec.EndpointSpec?.Ports ?? []
    const SpecVersion = { Index: this.catalog.index + 1 }
    const next: Service = {
      ...rest,
      Spec,
      PreviousSpec: body.Spec,
      Endpoint: { ...body.Endpoint, Ports },
      SpecVersion,
      ...(isJob(Spec.Mode) && { JobStatus: jobStatusAfterChange(Spec, body, this) }),
    }
    this.#replaceService(id, continueUpdate(this.catalog, id, next, this.nowMs))
  }

  #replaceService(id: string, body: Service): void {
    const object = this.catalog.get('service', id)
    if (object === undefined) throw new Error(`no service ${id}`)
    const changed = { ...object, claims: serviceClaims(body), body: toJson(body) }
    this.apply([{ kind: 'update', object: changed, ifVersion: null }])
  }

  setImage(name: string, image: string): void {
    const { TaskTemplate } = this.service(name).body.Spec
    this.patchSpec(name, { TaskTemplate: { ...TaskTemplate, ContainerSpec: { Image: image } } })
  }

  setLabels(name: string, labels: Readonly<Record<string, string>>): void {
    this.patchNode(name, (node) => ({ ...node, Spec: { ...node.Spec, Labels: labels } }))
  }

  scale(name: string, replicas: number): void {
    this.patchSpec(name, { Mode: { Replicated: { Replicas: replicas } } })
  }

  remove(kind: string, id: string): void {
    this.apply([{ kind: 'delete', ref: { kind, id }, ifVersion: null }])
  }

  apply(changes: readonly Change[]): void {
    const request = `request ${this.#requests++}`
    const transaction = { request, atMs: this.nowMs, changes }
    const applied = applyTransaction(this.catalog, transaction, this.catalog.index + 1)
    if (applied.result.kind === 'refused') {
      throw new Error(`refused: ${JSON.stringify(applied.result.refusal)}`)
    }
    this.catalog = applied.catalog
  }

  /** Runs one reconciliation pass and applies its changes. */
  pass(): FullPassResult {
    const { view, nowMs, leaderState } = this
    const result = reconcile({ view, nowMs, random: this.#random, state: leaderState })
    this.leaderState = result.state
    this.lastPass = result
    if (result.changes.length > 0) this.apply(result.changes)
    return result
  }

  /** Alternates passes and agents until nothing changes. The clock does not move. */
  converge(maxRounds = 30): void {
    for (let round = 0; round < maxRounds; round++) {
      const { changes } = this.pass()
      const before = this.records.size
      const hasProgressed = this.runAgents()
      if (changes.length === 0 && !hasProgressed && before === this.records.size) return
    }
    throw new Error('the cluster does not converge')
  }

  advance(ms: number): void {
    this.nowMs += ms
  }

  /** Lets the agent of every live node act. Returns true if any task changed its state. */
  runAgents(): boolean {
    let hasProgressed = false
    for (const task of this.tasks) {
      if (task.node === null || this.members.get(task.node)?.state !== 'alive') continue
      const nextState = nextStateOf(task)
      if (nextState === null) continue
      const isRunning = this.records.get(task.id)?.record.state === 'running'
      const fails = nextState === 'running' && !isRunning && this.failingImages.has(task.spec.image)
      const state = fails ? 'failed' : nextState
      hasProgressed = this.report(task, state) || hasProgressed
    }
    for (const id of this.records.keys()) {
      if (this.catalog.get('task', id) === undefined) this.records.delete(id)
    }
    return hasProgressed
  }

  /**
   * Publishes a task record. Returns false if the state would not advance or the task has ended.
   */
  report(
    task: TaskView,
    state: TaskState,
    err = 'task: non-zero exit (1)',
    errCode: TaskErrorCode = 'exited',
  ): boolean {
    if (task.node === null) throw new Error('an unassigned task cannot have a record')
    const reported = this.records.get(task.id)?.record.state
    if (reported !== undefined && compareTaskStates(state, reported) <= 0) return false
    if (reported !== undefined && compareTaskStates(reported, 'running') > 0) return false
    const record: TaskRecord = {
      service: task.serviceId,
      generation: task.generation,
      state,
      at: formatRfc3339(this.nowMs),
      message: state,
      err: state === 'failed' ? err : '',
      ...(state === 'failed' && { errCode }),
      containerId: `container of ${task.id}`,
      exitCode: state === 'failed' ? 1 : null,
      pid: 42,
      serving: state === 'running',
      draining: false,
      targets: { 80: '127.0.0.1:32001' },
    }
    this.records.set(task.id, { node: task.node, record })
    return true
  }
}

function nextStateOf(task: TaskView): TaskState | null {
  if (task.hasEnded) return null
  if (task.desired === 'running') return 'running'
  return task.desired === 'ready' ? 'ready' : 'shutdown'
}

function nodeBody(name: string, options: FakeNodeOptions): Node {
  const address = `10.0.0.${name.length}`
  return {
    Spec: {
      Role: options.role ?? 'worker',
      Availability: 'active',
      Labels: options.labels ?? {},
    },
    Description: {
      Hostname: name,
      Platform: { Architecture: 'x86_64', OS: 'linux' },
      Resources: {
        NanoCPUs: options.nanoCpus ?? 4e9,
        MemoryBytes: options.memoryBytes ?? 8 * 2 ** 30,
      },
      Engine: { EngineVersion: '28.2.2' },
      Runtime: options.runtime ?? 'docker',
    },
    Status: { State: 'unknown', Addr: address },
    Mesh: {
      PeerId: `peer of ${name}`,
      RaftId: 1,
      KeyDigest: 'digest',
      GossipAddress: `${address}:7946`,
      ControlAddress: `${address}:2377`,
      DataPathAddress: `${address}:4789`,
    },
  }
}

const create = (kind: string, id: string, body: Node | Network): Change => ({
  kind: 'create',
  object: { kind, id, claims: [], body: toJson(body) },
})
