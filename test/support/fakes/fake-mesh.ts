import type { Clock } from '#mesh/base/clock.ts'
import { generateId, nodeId, type NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import type { JoiningNode } from '#mesh/catalog/policy.ts'
import type { ApplyResult, CatalogDelta, Change, StoredObject } from '#mesh/catalog/types.ts'
import { createRootCa } from '#mesh/identity/certificate-authority.ts'
import type { Member, MemberState } from '#mesh/membership/types.ts'
import { raftIdOf } from '#mesh/node/consensus/raft-incarnation.ts'
import type { LeaderView, NodeRole, ProposeOptions } from '#mesh/node/mesh-node.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { routePortsOf } from '#model/cluster/edge.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import type { Node, Service, Task, TaskCause } from '#model/docker.ts'
import type { ContainerListing } from '#model/edge/container-record.ts'
import { nodesOf, type NodeView } from '#model/node.ts'
import type {
  ClusterView,
  ContainerRecord,
  TaskRecord,
  NodeContact,
  NodeRecord,
  VolumeRecord,
} from '#model/observed.ts'
import { serviceById } from '#model/service.ts'
import { isProofValid } from '#wire/marker-proof.ts'

/**
 * An in-memory cluster for API tests, seen from its first node. It uses the real catalog and model,
 * without Raft. Each proposal creates a service's tasks at once, already assigned and running.
 */
export class FakeMesh {
  readonly dataPath = new Map<NodeId, boolean>()
  readonly self: NodeId
  readonly clusterId: string
  role: NodeRole = 'manager'
  /** If set, `propose` and `barrier` reject with it. */
  fault: MeshError | null = null
  leaderId: NodeId | null
  /** Demoted managers that are still Raft members. */
  readonly raftMembers = new Set<NodeId>()
  /** The services whose tasks stay pending, by name, with the reason. */
  readonly pendingServices = new Map<string, string>()
  /** The cause that pending tasks get beside their reason. */
  pendingCause: TaskCause | null = null
  /** Ports that the first node could not bind, with the reason. */
  readonly portConflicts: Record<string, string> = {}
  readonly volumes = new Map<NodeId, Map<string, VolumeRecord>>()
  readonly taskRecords = new Map<NodeId, Map<string, TaskRecord>>()
  readonly listings = new Map<NodeId, ContainerListing>()
  readonly containers = new Map<NodeId, Map<string, ContainerRecord>>()
  /** What every node reports as `localSubnets`. */
  localSubnets: readonly string[] = []
  /** What every node reports as `networkError`. */
  networkError: string | null = null
  readonly contacts = new Map<NodeId, NodeContact>()
  voters: ReadonlySet<NodeId> | undefined
  readonly #random = new SeededRandom(7)
  readonly #clock: Clock
  readonly #members = new Map<NodeId, Member>()
  readonly #watchers = new Set<(delta: CatalogDelta) => void>()
  #catalog = Catalog.empty

  constructor(clock: Clock, nodeNames: readonly string[] = ['n1', 'n2', 'n3']) {
    this.#clock = clock
    this.clusterId = generateId(this.#random)
    const nodes = nodeNames.map((name, at) => this.#joiningNode(name, at))
    const [bootstrapNode, ...joiners] = nodes
    if (bootstrapNode === undefined) throw new Error('a cluster needs a node')
    this.self = bootstrapNode.node
    this.leaderId = bootstrapNode.node
    // Listings are in the order of creation, which must not depend on how fast this code runs.
    const nowMs = clock.nowMs()
    let atMs = nowMs - joiners.length
    this.apply(
      meshPolicy.bootstrap(this.#bootstrapSecrets(), bootstrapNode, nowMs),
      undefined,
      atMs,
    )
    for (const joiner of joiners) this.apply(meshPolicy.admit(joiner, nowMs), undefined, ++atMs)
    for (const joining of nodes) this.setMember(joining.node, 'alive')
    this.apply(this.#catalog.list('node').map(markReady))
  }

  get nodeIds(): NodeId[] {
    return [...this.#members.keys()]
  }

  readonly view = (): ClusterView => ({
    catalog: this.#catalog,
    observed: {
      members: this.#members,
      tasks: this.taskRecords,
      containers: this.containers,
      listings: this.listings,
      volumes: this.volumes,
      nodes: new Map(nodesOf(this.#catalog).map((node) => [node.id, this.#recordOf(node)])),
      dataPath: this.dataPath,
      contacts: this.contacts,
      voters: this.voters,
      isProofValid,
    },
  })

  leader(): LeaderView {
    return { leader: this.leaderId, isSelf: this.leaderId === this.self, term: 1 }
  }

  isRaftMember(node: NodeId): boolean {
    return this.raftMembers.has(node)
  }

  async barrier(): Promise<void> {
    if (this.fault !== null) throw this.fault
  }

  async propose(
    changes: readonly Change[],
    { request }: ProposeOptions = {},
  ): Promise<ApplyResult> {
    if (this.fault !== null) throw this.fault
    const result = this.apply(changes, request)
    this.#reconcile()
    return result
  }

  apply(
    changes: readonly Change[],
    request: string = generateId(this.#random),
    atMs = this.#clock.nowMs(),
  ): ApplyResult {
    const transaction = { request, atMs, changes }
    const applied = applyTransaction(this.#catalog, transaction, this.#catalog.index + 1)
    this.#catalog = applied.catalog
    for (const listener of this.#watchers) listener(applied.delta)
    return applied.result
  }

  watchCatalog(listener: (delta: CatalogDelta) => void): () => void {
    const { index } = this.#catalog
    listener({ index, reset: true, upserts: this.#catalog.all(), removals: [] })
    this.#watchers.add(listener)
    return () => void this.#watchers.delete(listener)
  }

  get watcherCount(): number {
    return this.#watchers.size
  }

  setMember(id: NodeId, state: MemberState, isUdpBlocked = false): void {
    const stored = this.#catalog.get('node', id)
    const body = stored?.body as unknown as { Mesh: { GossipAddress: string } } | undefined
    const address = body?.Mesh.GossipAddress ?? ''
    const meta = {
      name: id,
      gossipAddress: address,
      controlAddress: address,
      dataPathAddress: address,
    }
    this.#members.set(id, { id, state, incarnation: 1, sinceMs: 0, meta, isUdpBlocked })
  }

  #recordOf({ id, body }: NodeView): NodeRecord {
    return {
      description: body.Description,
      engineReady: true,
      message: '',
      secretsError: '',
      ingressReady: true,
      ingressEngine: 'node (requested)',
      localSubnets: this.localSubnets,
      ...(this.networkError !== null && { networkError: this.networkError }),
      portConflicts: id === this.self ? this.portConflicts : {},
    }
  }

  #joiningNode(name: string, at: number): JoiningNode {
    const host = `127.0.0.${at + 1}`
    const node = nodeId(generateId(this.#random))
    return {
      node,
      role: 'manager',
      name,
      peerId: `peer-${name}`,
      keyDigest: '00',
      raftId: raftIdOf(node),
      gossipAddress: `${host}:7946`,
      controlAddress: `${host}:2377`,
      dataPathAddress: `${host}:4789`,
      availability: 'active',
      description: {
        Hostname: name,
        Platform: { Architecture: 'x86_64', OS: 'linux' },
        Resources: { NanoCPUs: 2e9, MemoryBytes: 4 * 1024 ** 3 },
        Engine: { EngineVersion: '0.1.0', Labels: {} },
        Runtime: 'process',
      },
    }
  }

  #bootstrapSecrets(): Parameters<typeof meshPolicy.bootstrap>[0] {
    return {
      clusterId: this.clusterId,
      ...createRootCa(this.clusterId, this.#clock.nowMs()),

      joinSecrets: { manager: generateId(this.#random), worker: generateId(this.#random) },
      gossipKeys: ['GOSSIP KEY OF THE TEST'],
    }
  }

  /** Does the work of the leader and the agents synchronously: one task per slot or node. */
  #reconcile(): void {
    const services = this.#catalog.list('service')
    const tasks = this.#catalog.list('task')
    const orphaned = tasks.filter((task) => !services.some(({ id }) => id === serviceIdOf(task)))
    const changes = [
      ...orphaned.map((task): Change => ({ kind: 'delete', ref: task, ifVersion: null })),
      ...services.flatMap((service) => this.#reconcileService(service, tasks)),
    ]
    if (changes.length > 0) this.apply(changes)
  }

  #reconcileService(service: StoredObject, tasks: readonly StoredObject[]): Change[] {
    const body = service.body as unknown as Service
    const existing = tasks.filter((task) => serviceIdOf(task) === service.id)
    const isGlobal = body.Spec.Mode?.Global !== undefined
    const desired = isGlobal ? this.nodeIds.length : (body.Spec.Mode?.Replicated?.Replicas ?? 1)
    const surplus = existing.slice(desired)
    const missing = Math.max(0, desired - existing.length)
    const slots = Array.from({ length: missing }, (_, at) => existing.length + at)
    return [
      ...surplus.map((task): Change => ({ kind: 'delete', ref: task, ifVersion: null })),
      ...slots.map((slot): Change => this.#newTask(service.id, body, isGlobal ? null : slot)),
    ]
  }

  #newTask(serviceId: string, service: Service, slot: number | null): Change {
    const pendingReason = this.pendingServices.get(service.Spec.Name)
    const nodes = this.nodeIds
    const node = nodes[(slot ?? 0) % nodes.length] ?? this.self
    const Timestamp = formatRfc3339(this.#clock.nowMs())
    const view = serviceById(this.#catalog, serviceId)
    const RoutePorts = view === undefined ? [] : routePortsOf(this.#catalog, view)
    const task: Task = {
      ServiceID: serviceId,
      ServiceName: service.Spec.Name,
      ...(slot === null ? {} : { Slot: slot + 1 }),
      ...(pendingReason === undefined ? { NodeID: node } : {}),
      Spec: service.Spec.TaskTemplate,
      Status:
        pendingReason === undefined
          ? { Timestamp, State: 'running', Message: 'started' }
          : {
              Timestamp,
              State: 'pending',
              Message: 'pending task scheduling',
              Err: pendingReason,
              ...(this.pendingCause && { Cause: this.pendingCause }),
            },
      DesiredState: 'running',
      SpecVersion: service.SpecVersion,
      Generation: 1,
      ...(RoutePorts.length > 0 && { RoutePorts }),
    }
    const id = generateId(this.#random)
    const object = { kind: 'task', id, claims: [], body: task as unknown as Json }
    return { kind: 'create', object }
  }
}

function markReady({ kind, id, claims, body }: StoredObject): Change {
  const node = body as unknown as Node
  const ready = { ...node, Status: { ...node.Status, State: 'ready' } } as unknown as Json
  return { kind: 'update', object: { kind, id, claims, body: ready }, ifVersion: null }
}

const serviceIdOf = (task: StoredObject): string => (task.body as unknown as Task).ServiceID
