// Random histories, in which every result that is kept up by changes must equal a full recomputation.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { NodeId } from '#mesh/base/ids.ts'
import type { Json } from '#mesh/base/json.ts'
import { SeededRandom } from '#mesh/base/random.ts'
import { CatalogView } from '#mesh/catalog/catalog-view.ts'
import { Projection } from '#mesh/catalog/projection.ts'
import type { CatalogDelta, StoredObject } from '#mesh/catalog/types.ts'
import type { DiscoveryRecord } from '#mesh/discovery/types.ts'
import type { Member } from '#mesh/membership/types.ts'
import { defaultEdgeSettings } from '#model/edge/settings.ts'
import { edgeObject } from '#model/cluster/edge.ts'
import { meshPolicy } from '#model/cluster/mesh-policy.ts'
import type { ServiceSpec } from '#model/docker.ts'
import { servicesOf } from '#model/service.ts'
import { NetworkDeriver } from '#node/routing/derive-networks.ts'
import { RouteDeriver } from '#node/routing/derive-routes.ts'
import { deriveNetworks, deriveRoutes } from '#test/support/derive-tables.ts'
import { applyNetworkDelta, diffNetworks } from '#wire/tables/network-delta.ts'
import type { NetworkTable } from '#wire/tables/network-table.ts'
import { FlapDamper } from '#node/routing/node-health.ts'
import { applyRouteDelta, diffRoutes } from '#wire/tables/route-delta.ts'
import type { RouteTable } from '#wire/tables/route-table.ts'
import { ClusterStore } from '#node/state/cluster-store.ts'
import { toIngressSchema } from '#wire/ingress-message.ts'
import { FakeCluster, idOf } from '#test/support/fakes/fake-cluster.ts'
import type { SecretReference } from '#model/container-spec.ts'

const nodeNames = ['n1', 'n2', 'n3']
const self = idOf('n1')

/** Changes a cluster at random. */
class History {
  readonly cluster: FakeCluster
  readonly #random: SeededRandom
  readonly #networks: readonly string[]
  readonly #secrets = new Map<string, SecretReference>()
  #created = 0

  constructor(seed: number) {
    this.cluster = new FakeCluster(seed)
    this.#random = new SeededRandom(seed)
    for (const name of nodeNames) this.cluster.addNode(name)
    this.#networks = [
      this.cluster.addNetwork('a', '10.1.0.0/24'),
      this.cluster.addNetwork('b', '10.2.0.0/24', { Attachable: true }),
    ]
    this.#putSecret('s0')
  }

  step(): void {
    const { cluster } = this
    const node = this.#pick(nodeNames) ?? 'n1'
    const service = this.#pick(servicesOf(cluster.catalog))
    const task = this.#pick(cluster.running)
    const reported = cluster.records.get(task?.id ?? '')
    const nodeRecord = cluster.nodeRecords.get(idOf(node))
    const progress = (): unknown => [cluster.pass(), cluster.runAgents()]
    const actions: (() => unknown)[] = [
      ...[progress, progress, progress, progress, progress],
      () => cluster.advance(this.#random.below(6000)),
      () => cluster.addService(`web${++this.#created}x`, this.#spec()),
      () => service && cluster.patchSpec(service.name, this.#spec()),
      () => service && cluster.scale(service.name, this.#random.below(4)),
      () => service && this.#isOneIn(3) && cluster.remove('service', service.id),
      () => task && cluster.report(task, 'failed'),
      () => task && this.#isOneIn(2) && cluster.remove('task', task.id),
      () => task && cluster.records.delete(task.id),
      () => {
        if (task === undefined || reported === undefined) return
        const record = { ...reported.record, draining: this.#isOneIn(3), subnets: ['10.9.0.0/24'] }
        cluster.records.set(task.id, { ...reported, record })
      },
      () =>
        cluster.setMember(
          node,
          this.#pick(['alive', 'alive', 'suspect', 'dead'] as const) ?? 'alive',
        ),
      () => cluster.dataPath.set(idOf(node), this.#isOneIn(2)),
      () =>
        nodeRecord &&
        cluster.nodeRecords.set(idOf(node), {
          ...nodeRecord,
          keepsClientAddresses: this.#isOneIn(2),
        }),
      () =>
        cluster.patchNode(node, (body) => ({
          ...body,
          Description: { ...body.Description, Runtime: this.#isOneIn(5) ? 'process' : 'docker' },
          Mesh: { ...body.Mesh, GossipAddress: `10.0.0.2:${8000 + this.#random.below(20)}` },
        })),
      () => this.#putEdge(),
      () => this.#putSecret(`s${this.#random.below(3)}`),
      () => this.#putContainer(idOf(node)),
    ]
    this.#pick(actions)?.()
  }

  #spec(): Partial<ServiceSpec> {
    const number = ++this.#created
    const Secrets = [this.#pick([...this.#secrets.values()]) ?? assert.fail()]
    const Networks = this.#networks.filter(() => this.#isOneIn(2)).map((Target) => ({ Target }))
    const Ports = (['udp', 'tcp'] as const)
      .filter(() => this.#isOneIn(2))
      .map((Protocol) => ({ Protocol, TargetPort: 80, PublishedPort: 8000 + ((number * 7) % 997) }))
    return {
      Labels: this.#isOneIn(2) ? { 'mesh.route': `h${number}.test:80` } : {},
      Mode: { Replicated: { Replicas: 2 } },
      TaskTemplate: { ContainerSpec: { Image: 'nginx', Secrets }, Networks },
      EndpointSpec: { Ports },
    }
  }

  #putEdge(): void {
    this.#put(edgeObject({ ...defaultEdgeSettings, Enabled: !this.#isOneIn(4) }))
  }

  #putSecret(name: string): void {
    this.#secrets.set(name, this.cluster.putSecret(name))
  }

  #putContainer(node: NodeId): void {
    const address = `10.2.0.${2 + this.#random.below(6)}`
    const attachments = [{ networkId: this.#networks[1] ?? '', address, aliases: [] }]
    const record = { name: 'tool', hostname: 'tool', attachments }
    const id = node.slice(1, 2).repeat(64)
    this.cluster.containers.set(node, new Map(this.#isOneIn(3) ? [] : [[id, record]]))
  }

  #put(object: Pick<StoredObject, 'kind' | 'id' | 'claims' | 'body'>): void {
    const isNew = this.cluster.catalog.get(object.kind, object.id) === undefined
    this.cluster.apply([
      isNew ? { kind: 'create', object } : { kind: 'update', object, ifVersion: null },
    ])
  }

  #pick<Item>(items: readonly Item[]): Item | undefined {
    return items.length === 0 ? undefined : items[this.#random.below(items.length)]
  }

  #isOneIn(count: number): boolean {
    return this.#random.below(count) === 0
  }
}

const noop = (): void => {}

/** A real store, which is told only what changed in a fake cluster. */
class Mirror {
  readonly store: ClusterStore
  #emitDelta: (delta: CatalogDelta) => void = () => {}
  #emitMembers: (members: readonly Member[]) => void = () => {}
  #emitRecords: (records: readonly DiscoveryRecord[]) => void = () => {}
  #records = new Map<string, DiscoveryRecord>()

  constructor() {
    this.store = new ClusterStore({
      watchCatalog: (listener) => {
        this.#emitDelta = listener
        return noop
      },
      watchMembers: (listener) => {
        this.#emitMembers = listener
        return noop
      },
      watchRecords: (listener) => {
        this.#emitRecords = listener
        return noop
      },
    })
  }

  follow(cluster: FakeCluster, delta: CatalogDelta): void {
    this.#emitDelta(delta)
    const { members } = this.store.view.observed
    this.#emitMembers([...cluster.members.values()].filter((it) => members.get(it.id) !== it))
    for (const [node, isReachable] of cluster.dataPath) this.store.setDataPath(node, isReachable)
    const records = new Map<string, DiscoveryRecord>()
    const add = (node: NodeId, key: string, value: object): unknown =>
      records.set(node + key, { node, key, value: value as Json, epoch: 1, version: 1 })
    for (const [id, { node, record }] of cluster.records) add(node, `task/${id}`, record)
    for (const [node, record] of cluster.nodeRecords) add(node, 'node/status', record)
    for (const [node, ofNode] of cluster.containers) {
      for (const [id, record] of ofNode) add(node, `container/${id}`, record)
    }
    const changed = [...records].filter(([key, it]) => this.#records.get(key)?.value !== it.value)
    const gone = [...this.#records].filter(([key]) => !records.has(key))
    this.#emitRecords([
      ...changed.map(([, it]) => it),
      ...gone.map(([, it]) => ({ ...it, value: null })),
    ])
    this.#records = records
  }
}

const overWire = (message: object) => toIngressSchema.parse(JSON.parse(JSON.stringify(message)))
const asJson = (value: unknown): unknown => JSON.parse(JSON.stringify(value))

/** The ingress is sent no fields for diagnosis, and keeps listeners and upstreams in any order. */
function unordered(table: RouteTable): unknown {
  const message = overWire({ kind: 'routes', table })
  assert.ok(message.kind === 'routes')
  const { listeners, edgeUpstreams = [], ...others } = message.table
  return {
    ...others,
    listeners: Object.fromEntries(listeners.map((it) => [`${it.port}/${it.protocol}`, it])),
    edgeUpstreams: Object.fromEntries(edgeUpstreams.map((it) => [it.key, it])),
  }
}

const byKey = (objects: readonly StoredObject[]): object =>
  Object.fromEntries(objects.map((object) => [`${object.kind}/${object.id}`, object]))

test("a worker's projection and tables, and the ingress's copies, equal a full recomputation", () => {
  const seen = new Set<string>()
  for (let seed = 1; seed <= 4; seed++) {
    const history = new History(seed)
    const { cluster } = history
    const projection = new Projection(meshPolicy, self)
    const mirror = new Mirror()
    const health = new FlapDamper()
    const fullHealth = new FlapDamper()
    const routeDeriver = new RouteDeriver()
    const networkDeriver = new NetworkDeriver()
    let last: { routes: RouteTable; networks: NetworkTable } | undefined
    let ingress: typeof last
    let lastScope: string | undefined
    for (let step = 0; step < 120; step++) {
      const where = `seed ${seed}, step ${step}`
      for (let count = step % 3; count >= 0; count--) history.step()
      const {
        reset = false,
        upserts = [],
        removals = [],
      } = projection.advance(cluster.catalog) ?? {}
      const scope = meshPolicy.scopeOf?.(cluster.catalog, self)
      assert.equal(reset, scope !== lastScope, where)
      lastScope = scope
      mirror.follow(cluster, {
        index: cluster.catalog.index,
        reset,
        upserts: [...upserts],
        removals,
      })
      const { view } = mirror.store
      const kinds = ['cluster', 'node', 'edge', 'network', 'service', 'task', 'secret']
      const projected = meshPolicy.project(cluster.catalog, self)
      assert.deepEqual(byKey(kinds.flatMap((it) => view.catalog.list(it))), byKey(projected), where)

      // The full recomputation shares no index and no revision with the incremental one.
      const catalog = new CatalogView()
      catalog.apply({ index: view.catalog.index, reset: true, upserts: projected, removals: [] })
      const { revision: _, ...observed } = view.observed
      const waitMs = health.update(view.observed, cluster.nowMs, 5000)
      assert.equal(waitMs, fullHealth.update(observed, cluster.nowMs, 5000), where)
      const input = { view, self, version: step, health }
      const full = { ...input, view: { catalog, observed }, health: fullHealth }
      const routes = routeDeriver.derive(input)
      const networks = networkDeriver.derive(input)
      assert.deepEqual(routes, deriveRoutes(full), where)
      assert.deepEqual(networks, deriveNetworks(full, last?.networks), where)

      if (last === undefined || ingress === undefined) ingress = { routes, networks }
      else {
        const first = overWire({ kind: 'routes-changed', change: diffRoutes(last.routes, routes) })
        const change = diffNetworks(last.networks, networks)
        const second = overWire({ kind: 'networks-changed', change })
        assert.ok(first.kind === 'routes-changed' && second.kind === 'networks-changed')
        ingress.routes = applyRouteDelta(ingress.routes, first.change)
        ingress.networks = applyNetworkDelta(ingress.networks, second.change)
      }
      assert.deepEqual(unordered(ingress.routes), unordered(routes), where)
      assert.deepEqual(asJson(ingress.networks), asJson(networks), where)
      last = { routes, networks }

      const endpoints = networks.networks.flatMap((network) => network.endpoints)
      if (routes.listeners.some((it) => it.endpoints.length > 0)) seen.add('port')
      if (routes.edgeUpstreams?.some((it) => it.endpoints.length > 0)) seen.add('route')
      if (routes.localTasks.some((it) => it.transparent)) seen.add('transparent task')
      for (const { serviceId } of endpoints) seen.add(serviceId ? 'task address' : 'container')
      if (removals.some(({ kind }) => kind === 'secret')) seen.add('revoked secret')
    }
  }
  const expected = [
    'port',
    'route',
    'transparent task',
    'task address',
    'container',
    'revoked secret',
  ]
  assert.deepEqual(seen, new Set(expected))
})
