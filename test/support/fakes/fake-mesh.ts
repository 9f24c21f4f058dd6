import assert from 'node:assert/strict'
import type { Clock } from '#mesh/base/clock.ts'
import { generateId, nodeId, type NodeId } from '#mesh/base/ids.ts'
import { MeshError } from '#mesh/base/mesh-error.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { applyTransaction } from '#mesh/catalog/apply-transaction.ts'
import { Catalog } from '#mesh/catalog/catalog.ts'
import type { JoiningNode } from '#mesh/catalog/policy.ts'
import type {
  ApplyResult,
  CatalogDelta,
  Change,
  NewObject,
  StoredObject,
} from '#mesh/catalog/types.ts'
import { createRootCa } from '#mesh/identity/certificate-authority.ts'
import type { Member, MemberState } from '#mesh/membership/types.ts'
import type { LeaderView, NodeRole, ProposeOptions } from '#mesh/node/mesh-node.ts'
import { stackDeployKind } from '#model/cluster/stack-ticket.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import type { Node, ServiceSpec, Task, TaskCause } from '#model/docker.ts'
import type { ContainerListing } from '#model/edge/container-record.ts'
import { nodeById, nodesOf, type NodeView } from '#model/node.ts'
import type {
  ClusterView,
  ContainerRecord,
  TaskRecord,
  NodeContact,
  NodeRecord,
  VolumeRecord,
} from '#model/observed.ts'
import { formatRfc3339 } from '#model/formats/rfc3339.ts'
import { activeReleasesOf } from '#model/releases/release.ts'
import { releaseNumberOf, serviceById, servicesOf, type ServiceView } from '#model/service.ts'
import { isProofValid } from '#wire/marker-proof.ts'
import {
  deleteChange,
  newObject,
  putChange,
  typedBody,
  updateChange,
} from '#model/catalog-object.ts'
import { isGlobal } from '#model/service-mode.ts'
import { addressClaims } from '#model/network.ts'
import { tasksOf, tasksOfService, type TaskView } from '#model/task.ts'
import { ChangeSet } from '#manager/orchestrator/change-set.ts'
import { deleteRemovedStacks } from '#manager/orchestrator/releases/advance.ts'
import { createTask } from '#manager/orchestrator/task-lifecycle.ts'
import { ClusterLoad } from '#manager/scheduler/cluster-load.ts'
import { createService, updateService } from '#test/support/api-writes.ts'
import { passOverReleases } from './fake-leader.ts'
import { joiningNode, memberOf } from './fake-node.ts'

const isTicket = (it: Change): boolean => it.kind !== 'delete' && it.object.kind === stackDeployKind

/** More passes than any release of a test takes. */
const maxPasses = 500

/**
 * An in-memory cluster for API tests, seen from its first node. It uses the real catalog and model,
 * without Raft. Each proposal creates a service's tasks at once, already assigned and running.
 * Each proposal and each barrier carries the releases out as far as they can go.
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
  /** The images whose updates and runs fail in a release. */
  readonly failingImages = new Set<string>()
  /** If it is false, a test arranges the tasks and the status of each update of a release. */
  runsUpdates = true
  /** While it is false, releases stay where they are. */
  isLeading = true
  /** How far the leader's clock is ahead, so that the deadlines of releases pass. */
  leaderAheadMs = 0
  /** The cause that pending tasks get beside their reason. */
  pendingCause: TaskCause | null = null
  /** Ports that the first node could not bind, with the reason. */
  readonly portConflicts: Record<string, string> = {}
  /** Replaces fields of every node's record. */
  recordFields: Partial<NodeRecord> = {}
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
      nodes: new Map(
        nodesOf(this.#catalog).map((node) => [
          node.id,
          { ...this.#recordOf(node), ...this.recordFields },
        ]),
      ),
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
    this.#carryOutReleases()
  }

  async propose(
    changes: readonly Change[],
    { request }: ProposeOptions = {},
  ): Promise<ApplyResult> {
    if (this.fault !== null) throw this.fault
    const result = this.apply(changes, request)
    // A deploy's ticket changes no service, so the tasks that a test has arranged stay.
    if (changes.length === 0 || !changes.every(isTicket)) this.#reconcile()
    this.#carryOutReleases()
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

  /** Gives every node a Docker engine. Nodes start with the `process` runtime, which has no volumes. */
  useDocker(): void {
    const changes = this.#catalog.list('node').map((object) => {
      const node = typedBody('node', object)
      return updateChange(object, {
        ...node,
        Description: { ...node.Description, Runtime: 'docker' },
      })
    })
    this.apply(changes)
  }

  /** Creates or updates a service as the API does, but starts no task. */
  putService(id: string, spec: ServiceSpec): void {
    const state = { view: this.view(), nowMs: this.#clock.nowMs(), random: this.#random }
    const old = serviceById(this.#catalog, id)
    const changes = old ? updateService(state, old, spec) : createService(state, id, spec)
    assert.equal(this.apply(changes).kind, 'applied')
  }

  /** Creates or replaces a task of a service. By default, it runs in slot 1 on the first node. */
  putTask(id: string, serviceId: string, fields: Partial<Task> = {}): void {
    const service = serviceById(this.#catalog, serviceId) ?? assert.fail(`no service ${serviceId}`)
    const changeSet = this.#newChangeSet()
    changeSet.include([serviceId])
    const body = { ...typedBody('task', this.#newTask(changeSet, service, 0)), ...fields }
    const object = newObject('task', id, body, addressClaims(body.Addresses))
    const change = putChange(object, this.#catalog.get('task', id)?.version)
    assert.equal(this.apply([change]).kind, 'applied')
  }

  /** Changes the stored body of every node. */
  patchNodes(patch: (node: Node) => Node): void {
    const nodes = this.#catalog.list('node')
    this.apply(nodes.map((object) => updateChange(object, patch(typedBody('node', object)))))
  }

  get watcherCount(): number {
    return this.#watchers.size
  }

  setMember(id: NodeId, state: MemberState, isUdpBlocked = false): void {
    const node = nodeById(this.#catalog, id)
    if (node === undefined) throw new Error(`no node ${id}`)
    this.#members.set(id, { ...memberOf(node, state), isUdpBlocked })
  }

  #recordOf({ id, body }: NodeView): NodeRecord {
    return {
      description: body.Description,
      engineReady: true,
      message: '',
      secretsError: '',
      ingressReady: true,
      ingressEngine: 'epoll (requested)',
      localSubnets: this.localSubnets,
      ...(this.networkError !== null && { networkError: this.networkError }),
      portConflicts: id === this.self ? this.portConflicts : {},
    }
  }

  #joiningNode(name: string, at: number): JoiningNode {
    return joiningNode(nodeId(generateId(this.#random)), name, `127.0.0.${at + 1}`, {
      role: 'manager',
      runtime: 'process',
      nanoCpus: 2e9,
      memoryBytes: 4 * 1024 ** 3,
    })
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
    const tasks = tasksOf(this.#catalog)
    const orphaned = tasks.filter(({ serviceId }) => !serviceById(this.#catalog, serviceId))
    const changeSet = this.#newChangeSet()
    const changes = [
      ...orphaned.map(deleteTask),
      ...deleteRemovedStacks(this.#catalog, changeSet.nowMs),
      ...servicesOf(this.#catalog).flatMap((service) => this.#reconcileService(changeSet, service)),
    ]
    if (changes.length > 0) this.apply(changes)
  }

  #carryOutReleases(): void {
    for (let pass = 0; this.isLeading && activeReleasesOf(this.#catalog).length > 0; pass++) {
      assert.ok(pass < maxPasses, 'the releases come to rest')
      const changeSet = this.#newChangeSet(this.leaderAheadMs)
      passOverReleases(changeSet, this)

      const changes = changeSet.changes()
      if (changes.length === 0) return
      const result = this.apply(changes)
      assert.equal(result.kind, 'applied', JSON.stringify(result))
      if (this.runsUpdates || changeSet.hasNewSpecs) this.#reconcile()
    }
  }

  #newChangeSet(aheadMs = 0): ChangeSet {
    const load = new ClusterLoad()
    const nowMs = this.#clock.nowMs() + aheadMs
    return new ChangeSet(this.view(), { nowMs, leadsSinceMs: 0, random: this.#random, load })
  }

  #reconcileService(changeSet: ChangeSet, service: ServiceView): Change[] {
    const { Spec, Inactive, JobStatus } = service.body
    const { Mode } = Spec
    const existing = tasksOfService(this.#catalog, service.id)
    const count = isGlobal(Mode) ? this.nodeIds.length : (Mode?.Replicated?.Replicas ?? 1)
    // The run of a release's job ends at once.
    const isReleasedJob = JobStatus !== undefined && releaseNumberOf(Spec) > 0
    const hasEnded = isReleasedJob && !this.pendingServices.has(service.name)
    const desired = Inactive !== undefined || hasEnded ? 0 : count
    const missing = Array.from({ length: desired }, (_, at) => at).slice(existing.length)
    changeSet.include([service.id])
    return [
      ...existing.slice(desired).map(deleteTask),
      ...missing.map((at): Change => ({
        kind: 'create',
        object: this.#newTask(changeSet, service, at),
      })),
    ]
  }

  /** Creates the orchestrator's task. The nodes take turns, so that tests know where it runs. */
  #newTask(changeSet: ChangeSet, service: ServiceView, at: number): NewObject {
    const slot = isGlobal(service.body.Spec.Mode) ? 0 : at + 1
    const { id, body, spec } = createTask(changeSet, service, { slot, start: { kind: 'now' } })
    const { timestamp: Timestamp, allocator } = changeSet

    const Err = this.pendingServices.get(service.name)
    if (Err !== undefined) {
      const reason = { Err, ...(this.pendingCause && { Cause: this.pendingCause }) }
      const Status = { Timestamp, State: 'pending', Message: 'pending task scheduling', ...reason }
      return newObject('task', id, { ...body, Status, DesiredState: 'running' })
    }

    const Addresses = spec.overlayIds.map((network) => allocator.allocateTaskAddress(network))
    // A release need not wait for `monitor`.
    const provenAt = formatRfc3339(changeSet.nowMs - service.rollout.monitorMs - 1)
    const running: Task = {
      ...body,
      NodeID: this.nodeIds[at % this.nodeIds.length] ?? this.self,
      ...(Addresses.length > 0 && { Addresses }),
      Status: { Timestamp, State: 'running', Message: 'started' },
      ...(service.body.Deploy && this.runsUpdates && { RunningAt: provenAt }),
      DesiredState: 'running',
      Generation: 1,
    }
    return newObject('task', id, running, addressClaims(Addresses))
  }
}

function markReady(object: StoredObject): Change {
  const node = typedBody('node', object)
  return updateChange(object, { ...node, Status: { ...node.Status, State: 'ready' } })
}

const deleteTask = ({ id }: TaskView): Change => deleteChange('task', id, null)
