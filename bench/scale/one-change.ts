// The CPU time of one change, from the API to the route table, in one process. The API, the catalog,
// the event log, the leader and the feeds are real. Raft, gossip and the agents are not.
import assert from 'node:assert/strict'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { silentLog } from '#mesh/base/log.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import type { ApplyResult, CatalogDelta, Change } from '#mesh/catalog/types.ts'
import type { DiscoveryRecord } from '#mesh/discovery/types.ts'
import type { LeaderView, ProposeOptions } from '#mesh/node/mesh-node.ts'
import { EventLog } from '#api/recorders/event-log.ts'
import { manageTasks } from '#manager/leader/leader-loop.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { taskView } from '#model/task.ts'
import { diffRoutes } from '#wire/tables/route-delta.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { TableFeed } from '#node/state/table-feed.ts'
import { startApi } from '#test/support/api-server.ts'
import { FakeClock } from '#test/support/fakes/fake-clock.ts'
import { FakeCluster } from '#test/support/fakes/fake-cluster.ts'
import { FakeMesh } from '#test/support/fakes/fake-mesh.ts'
import { quantile } from '../result.ts'

const replicas = 10
const tasksPerNode = 100
const firstPort = 10_000
const changesPerRound = 40
const warmUpRounds = 3
const rounds = 7
const startTimeoutMs = 600_000

/** A mesh of one manager, on which every assigned task reaches its desired state at once. */
class InstantMesh extends FakeMesh {
  #publish: (records: readonly DiscoveryRecord[]) => void = () => {}
  readonly #nodeOfTask = new Map<string, NodeId>()

  override async propose(
    changes: readonly Change[],
    { request }: ProposeOptions = {},
  ): Promise<ApplyResult> {
    return this.apply(changes, request)
  }

  watchLeader(listener: (view: LeaderView) => void): () => void {
    listener(this.leader())
    return () => {}
  }

  /** Adds the nodes and services of `cluster`, and returns a store that follows this mesh. */
  openStore(cluster: FakeCluster): ClusterStore {
    const members = [...this.view().observed.members.values(), ...cluster.members.values()]
    const statuses = [...cluster.nodeRecords].map(([node, it]) => record(node, 'node/status', it))
    const objects = [...cluster.catalog.list('node'), ...cluster.catalog.list('service')]
    this.apply(objects.map((object) => ({ kind: 'create', object })))
    const store = new ClusterStore({
      watchCatalog: (listener) => this.watchCatalog(listener),
      watchMembers: (listener) => {
        listener(members)
        return () => {}
      },
      watchRecords: (listener) => {
        this.#publish = listener
        return () => {}
      },
    })
    this.#publish(statuses)
    this.watchCatalog((delta) => this.#runAgents(delta))
    return store
  }

  #runAgents({ upserts, removals }: CatalogDelta): void {
    const tasks = upserts.filter(({ kind }) => kind === 'task').map(taskView)
    const reports = tasks.flatMap(({ id, node, serviceId, generation, isRunnable }) => {
      if (node === null) return []
      this.#nodeOfTask.set(id, node)
      const state = isRunnable ? 'running' : 'shutdown'
      return record(node, `task/${id}`, {
        service: serviceId,
        generation,
        state,
        at: '2026-01-01T00:00:00Z',
        message: state,
        err: '',
        containerId: id,
        exitCode: null,
        pid: 42,
        serving: isRunnable,
        draining: false,
        targets: { 80: '127.0.0.1:32001' },
      })
    })
    const withdrawals = removals.flatMap(({ id }) => {
      const node = this.#nodeOfTask.get(id)
      return node === undefined ? [] : record(node, `task/${id}`, null)
    })
    this.#publish([...reports, ...withdrawals])
  }
}

const record = (node: NodeId, key: string, value: object | null): DiscoveryRecord => ({
  node,
  key,
  epoch: 1,
  version: 1,
  value: value as Json,
})

const specOf = (at: number, Replicas: number): ServiceSpec => ({
  Name: `s${at}x`,
  Mode: { Replicated: { Replicas } },
  TaskTemplate: { ContainerSpec: { Image: 'nginx' } },
  EndpointSpec: { Ports: [{ TargetPort: 80, PublishedPort: firstPort + at }] },
})

/**
 * Runs `tasks` tasks, ten for each service with a published port and a hundred on each node. It then
 * scales services up and down by one, and waits each time until the route table shows it.
 *
 * @returns The CPU time of one change in ms: the median of the means of several rounds.
 */
export async function measureOneChange(tasks: number): Promise<number> {
  const services = tasks / replicas
  const cluster = new FakeCluster()
  for (let at = 0; at < tasks / tasksPerNode; at++) cluster.addNode(`w${at}x`)
  const ids = Array.from({ length: services }, (_, at) =>
    cluster.addService(`s${at}x`, specOf(at, replicas)),
  )
  await using scope = new AsyncDisposableStack()
  const clock = new FakeClock()
  const mesh = new InstantMesh(clock, ['manager'])
  const store = scope.use(mesh.openStore(cluster))
  const view = () => store.view
  const watchView = (listener: () => void) => store.onChange(listener)
  const common = { view, watchView, clock }
  const events = scope.use(new EventLog([], { ...common, node: mesh, store: { append() {} } }))
  const api = scope.use(await startApi({ node: mesh, view, watchView, events }))
  const feed = scope.use(
    new TableFeed({
      self: mesh.self,
      store,
      clock,
      initialDelayMs: 0,
      inheritedNetworks: null,
      isCurrent: () => true,
      isConfirmed: () => true,
    }),
  )
  let table: RouteTable | undefined
  feed.onRoutes((next) => {
    // This is what the daemon does to send a table to its ingress.
    if (table !== undefined) JSON.stringify(diffRoutes(table, next))
    table = next
  })
  const endpointsOf = (at: number) => table?.listeners[at]?.endpoints.length
  scope.use(manageTasks({ ...common, node: mesh, random: new SeededRandom(1), log: silentLog }))
  feed.start()
  const isRouted = () => ids.every((_, at) => endpointsOf(at) === replicas)
  assert.ok(await clock.runUntil(isRouted, startTimeoutMs, 100), 'every task is routed')
  await clock.run(1000)

  const scale = async (at: number, count: number): Promise<void> => {
    const { id, version } = store.view.catalog.get('service', ids[at] ?? '') ?? assert.fail()
    const reply = await api.call(
      'POST',
      `/services/${id}/update?version=${version}`,
      specOf(at, count),
    )
    assert.equal(reply.status, 200, reply.text)
    assert.ok(await clock.runUntil(() => endpointsOf(at) === count, 10_000, 50), 'it is routed')
  }
  const random = new SeededRandom(2)
  const samples: number[] = []
  for (let round = -warmUpRounds; round < rounds; round++) {
    const before = process.cpuUsage()
    for (let done = 0; done < changesPerRound; done += 2) {
      const at = random.below(services)
      await scale(at, replicas + 1)
      await scale(at, replicas)
    }
    const { user, system } = process.cpuUsage(before)
    if (round >= 0) samples.push((user + system) / 1000 / changesPerRound)
  }
  return quantile(samples, 0.5)
}
